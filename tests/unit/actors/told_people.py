"""People who hear of incidents in a simple tree: their messages arrive at once, or not at all."""

from __future__ import annotations

import errno
import json
import os
from typing import Any

from support.simple_tree import SimpleTree

from quaestor_actors.actors.base import TreeActor
from quaestor_actors.adapters.alerts.outcome import DeliveryOutcome
from quaestor_actors.adapters.alerts.sender_process import DeliveryAttempt
from quaestor_actors.adapters.records.alert_file import ALERT_FILE_NAME
from quaestor_actors.core.alerts.message import AlertMessage
from quaestor_actors.core.spec import ReceiverSpec


class People:
    """Everybody who hears of incidents of a cluster."""

    def __init__(self, tree: SimpleTree) -> None:
        self.messages: list[AlertMessage] = []
        self.problem = ""
        """Why no message arrives; empty: all do."""
        self.is_written: list[bool] = []
        """Whether each message was on disk before it was sent."""
        self._tree = tree
        outside: Any = TreeActor.env
        outside.substitutes[DeliveryAttempt] = lambda _receiver, message: self.begin(message)

    def begin(self, message: AlertMessage) -> _Arriving:
        """Begin to send a message."""
        return _Arriving(self, message)

    def refuse(self, _message: AlertMessage) -> _Arriving:
        """Start no process."""
        raise OSError(errno.EAGAIN, os.strerror(errno.EAGAIN))

    @property
    def heard(self) -> list[str]:
        """The messages that have arrived, without the name of the cluster."""
        return [f"{each.action}: {each.summary.partition(': ')[2]}" for each in self.messages]


class _Arriving:
    def __init__(self, people: People, message: AlertMessage) -> None:
        self._people, self._message = people, message
        notes = people._tree.directory / "logs" / ALERT_FILE_NAME
        people.is_written.append(notes.exists() and json.dumps(message.summary) in notes.read_text())
        ended = people._tree.world._new_mailbox()
        ended.post("ended")
        self.pidfd = ended.fd

    def finish(self) -> DeliveryOutcome:
        """Let the message arrive."""
        if not self._people.problem:
            self._people.messages.append(self._message)
        return DeliveryOutcome(problem=self._people.problem)


def receiver(**changes: Any) -> ReceiverSpec:
    """Return somebody who hears of incidents."""
    return ReceiverSpec(**{"name": "ops", "program": ("/bin/page",), **changes})
