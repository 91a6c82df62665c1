"""An endpoint beats while it waits for messages, and only then."""

from __future__ import annotations

import select
import socket
from collections.abc import Iterator
from contextlib import closing

import pytest

from quaestor_actors.adapters.machine.heartbeat import Heartbeat
from quaestor_actors.transport import poll_selector

TIMEOUT_S = 0.01


class CountedHeartbeat(Heartbeat):
    """Ends the wait of a selector at its third beat."""

    def __init__(self) -> None:
        super().__init__(TIMEOUT_S)
        self.listener, self.client = socket.socketpair()
        self.beats = 0

    def renew(self, now: float) -> None:
        super().renew(now)
        self.beats += 1
        if self.beats == 3:
            self.client.send(b"!")


@pytest.fixture
def heartbeat() -> Iterator[CountedHeartbeat]:
    with closing(CountedHeartbeat()) as made, made.listener, made.client:
        poll_selector.start_heartbeat(made, listener=made.listener.fileno())
        yield made
        poll_selector.stop_heartbeat()


def test__endpoint_that_waits__beats_without_returning__and_is_overdue_when_it_stops(
    heartbeat: CountedHeartbeat,
) -> None:
    selector = poll_selector.DefaultSelector()
    selector.register(heartbeat.listener.fileno(), poll_selector.EVENT_READ)
    assert [key.fd for key, _ in selector.select(30.0)] == [heartbeat.listener.fileno()]
    assert heartbeat.beats == 3
    assert select.select([heartbeat.fd], [], [], 30.0)[0]


def test__endpoint_that_only_sends__does_not_beat(heartbeat: CountedHeartbeat) -> None:
    assert poll_selector.DefaultSelector().select(3 * TIMEOUT_S) == []
    assert heartbeat.beats == 0
