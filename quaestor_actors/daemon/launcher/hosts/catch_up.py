"""Brings a host that has missed a deploy to the cluster's release, or says what it lacks."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import partial

from quaestor_actors.actors.messages.configuration import ConfigurationReply, ConfigurationRequest
from quaestor_actors.actors.messages.launcher import CatchUp
from quaestor_actors.core.changes.request import BY_CLUSTER
from quaestor_actors.core.states import ConfigurationOutcome
from quaestor_actors.daemon.launcher.callbacks import Callbacks
from quaestor_actors.daemon.launcher.changes.deploys import Deploys
from quaestor_actors.util.backoff import grow_delay

LOOK_INTERVAL_S = 5.0
FIRST_RETRY_DELAY_S, MAX_RETRY_DELAY_S = 30.0, 86_400.0
"""Between two trials. One may fail because the release is still being copied, but each costs a restart."""


class ReleaseCatchUp:
    """Follows each `CatchUp` of the root, until somebody else changes this host."""

    def __init__(self, deploys: Deploys, callbacks: Callbacks, say: Callable[[str], None]) -> None:
        self._deploys, self._callbacks, self._say = deploys, callbacks, say
        self._wanted = CatchUp()
        self._delay_s = FIRST_RETRY_DELAY_S
        self._number = 0
        """The last number of the history when the host learned that it is behind."""

    def follow(self, wanted: CatchUp) -> None:
        if wanted != self._wanted:
            self._wanted, self._number = wanted, self._deploys.trials.history.latest_number
            self._delay_s = FIRST_RETRY_DELAY_S
            self._callbacks.call_in(self._look, 0)
            self._deploys.report_lack("")

    def _look(self) -> None:
        """Ask for the plan. Unlike a change, it prints nothing when it is refused."""
        if release := self._wanted.release:
            self._callbacks.call_in(self._look, LOOK_INTERVAL_S)
            goes_back = self._wanted.is_rollback
            self._ask(ConfigurationRequest(request_id="", release=release, goes_back=goes_back, only_plans=True))

    def _ask(self, request: ConfigurationRequest) -> None:
        entry = self._deploys.trials.history.entry_in_force
        if entry is None or request.release != self._wanted.release:
            return
        has_it = entry.configuration.release == request.release and entry.result is not ConfigurationOutcome.PAUSED
        if not has_it and (entry.number <= self._number or entry.by == BY_CLUSTER):
            self._deploys.answer(replace(request, by=BY_CLUSTER), partial(self._finish, request))

    def _finish(self, request: ConfigurationRequest, reply: ConfigurationReply) -> None:
        if request.release != self._wanted.release:
            return
        if reply.refusal not in {"", self._deploys.trials.lack}:
            self._say(f"this host cannot catch up with release {request.release}: {reply.refusal}")
        self._deploys.report_lack(reply.refusal)
        if reply.number:
            self._callbacks.call_in(self._look, self._delay_s)
            self._delay_s = grow_delay(self._delay_s, max_s=MAX_RETRY_DELAY_S)
        elif not reply.refusal:
            self._ask(replace(request, only_plans=False))
