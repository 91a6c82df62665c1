"""Has the stored requests of removed services erased when they expire. No gateway is left to do that."""

from __future__ import annotations

import time
from collections.abc import Callable
from pathlib import Path

from quaestor_actors.adapters.connections.store_socket import locate_counts
from quaestor_actors.adapters.records.stored_files import erase_abandoned
from quaestor_actors.core.gateway import read_gateway
from quaestor_actors.daemon.launcher.callbacks import Callbacks
from quaestor_actors.daemon.launcher.changes.deploys import Deploys
from quaestor_actors.util.bounded import BackgroundCall

INTERVAL_S = 10.0
BUSY_SHARE = 0.01
"""Of the time, for the search of many files."""


class AbandonedStores:
    def __init__(
        self, logs: Path, agents: Path, deploys: Deploys, callbacks: Callbacks, say: Callable[[str], None]
    ) -> None:
        self._logs, self._agents, self._deploys, self._callbacks, self._say = logs, agents, deploys, callbacks, say
        self._search: BackgroundCall[str] | None = None
        self._rests_until, self._failure = 0.0, ""

    def start(self) -> None:
        self._callbacks.call_in(self._poll, INTERVAL_S)

    def _poll(self) -> None:
        self.start()
        if self._search is not None:
            if not self._search.wait(0) or time.monotonic() < self._rests_until:
                return
            if (failure := self._search.get_result()) not in {"", self._failure}:
                self._say(f"cannot erase the stored requests of a removed service: {failure}")
            self._failure = failure
        gateways = (read_gateway(each.arguments) for each in self._deploys.running_spec.agents)
        self._search = BackgroundCall(self._erase, {each.name for specs in gateways for each in specs})

    def _erase(self, services: set[str]) -> str:
        began = time.monotonic()
        try:
            for tag in erase_abandoned(self._logs, services):
                locate_counts(self._agents, tag).unlink(missing_ok=True)
        except OSError as error:
            return str(error)
        self._rests_until = began + (time.monotonic() - began) / BUSY_SHARE
        return ""
