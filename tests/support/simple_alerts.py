"""The receivers of a simulated cluster's alerts, which arrive at once, or not at all."""

from __future__ import annotations

import errno
import json
import os
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from support.simple_environment import World

from quaestor_actors.actors.base import TreeActor
from quaestor_actors.adapters.alerts.sender_process import DeliveryAttempt
from quaestor_actors.adapters.records.alert_file import ALERT_FILE_NAME
from quaestor_actors.core.alerts.delivery import DeliveryOutcome
from quaestor_actors.core.alerts.message import AlertMessage, to_receiver_json


class Receivers:
    """Everybody whom `notify` names."""

    def __init__(self, world: World, logs: Path) -> None:
        self.alerts: list[Any] = []
        """The JSON documents that have arrived."""
        self.problem = ""
        """Why no alert arrives; empty: all do."""
        self.can_fork = True
        """Whether the machine can start the process that sends an alert."""
        self.were_stored = True
        """Whether each alert was on disk before it was sent."""
        self._world, self._file = world, logs / ALERT_FILE_NAME
        outside: Any = TreeActor.env
        outside.substitutes[DeliveryAttempt] = self._begin

    @property
    def heard(self) -> list[str]:
        """The alerts in short, without the name of the cluster."""
        return [f"{each['action']}: {each['summary'].partition(': ')[2]}" for each in self.alerts]

    @property
    def actions(self) -> list[str]:
        return [each["action"] for each in self.alerts]

    def _begin(self, _receiver: object, message: AlertMessage) -> Any:
        if not self.can_fork:
            raise OSError(errno.EAGAIN, os.strerror(errno.EAGAIN))
        self.were_stored &= self._file.exists() and json.dumps(message.summary) in self._file.read_text()
        ended = self._world._new_mailbox()
        ended.post("ended")
        return SimpleNamespace(pidfd=ended.fd, finish=lambda: self._finish(message))

    def _finish(self, message: AlertMessage) -> DeliveryOutcome:
        if not self.problem:
            self.alerts.append(to_receiver_json(message))
        return DeliveryOutcome(problem=self.problem)
