"""A peer that dies or hangs at the worst moment does not block the sender."""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from datetime import timedelta
from typing import Any

import psutil
import pytest
from thespian.system import systemBase
from thespian.system.transport import TransmitIntent, TransmitOnly
from unit.transport.tiny_actors import AskCounts, AskPids, Count, Counts, Echo, Pids
from unit.transport.tiny_system import TinySystem, ask_actor

from quaestor_actors.transport import transport
from quaestor_actors.transport.actor_system import ActorSystemConnection
from quaestor_actors.transport.transport import SealedTCPTransport

LONG = timedelta(seconds=30)
"""Less than the 35 s after which stock Thespian tries again. Our next attempts come within a second."""
CONNECTED = SealedTCPTransport._XMITStepSendData

LISTENER = """
import signal, socket
listening = socket.create_server(("127.0.0.1", 0))
print(listening.getsockname()[1], flush=True)
signal.pause()
"""


class Peer:
    """A process that listens, and accepts no connection."""

    def __init__(self) -> None:
        self._process = subprocess.Popen([sys.executable, "-c", LISTENER], stdout=subprocess.PIPE, text=True)
        assert self._process.stdout is not None
        self.address = ActorSystemConnection.parse_address(f"127.0.0.1:{int(self._process.stdout.readline())}")

    def die(self) -> None:
        assert self._process.stdout is not None
        self._process.stdout.close()
        self._process.kill()
        self._process.wait()


@pytest.fixture
def peer() -> Iterator[Peer]:
    peer = Peer()
    yield peer
    peer.die()


@pytest.fixture
def patience(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make senders wait until they know the fate of their message."""
    monkeypatch.setattr(systemBase, "MAX_TELL_PERIOD", LONG)


def learns_the_fate(connection: ActorSystemConnection, peer: Peer) -> bool:
    """Send a message; return whether the sender learns its fate in time."""
    give_up_at = time.monotonic() + LONG.total_seconds()
    connection.send(peer.address, "lost")
    return time.monotonic() < give_up_at


def die_when_connected(peer: Peer, monkeypatch: pytest.MonkeyPatch) -> None:
    """Make a peer die when a connection to it is open, and nothing was sent on it."""
    proceed = SealedTCPTransport._nextTransmitStep

    def step(self: SealedTCPTransport, intent: Any) -> Any:
        if intent.stage == CONNECTED:
            peer.die()
        return proceed(self, intent)

    monkeypatch.setattr(SealedTCPTransport, "_nextTransmitStep", step)


@pytest.mark.usefixtures("patience")
def test__peer_dies_between_connection_and_message__sender_does_not_wait_for_it(
    peer: Peer, connection: ActorSystemConnection, monkeypatch: pytest.MonkeyPatch
) -> None:
    die_when_connected(peer, monkeypatch)
    assert learns_the_fate(connection, peer)


@pytest.mark.usefixtures("patience")
def test__sender_stands_still_while_a_retry_becomes_due__still_retries(
    peer: Peer, connection: ActorSystemConnection, monkeypatch: pytest.MonkeyPatch
) -> None:
    die_when_connected(peer, monkeypatch)
    look = SealedTCPTransport._processIntentTimeouts
    stood_still: list[bool] = []

    def look_and_stand_still(self: SealedTCPTransport) -> None:
        look(self)
        if self._waitingTransmits and not stood_still:
            stood_still.append(True)
            # The test needs time to pass here.
            time.sleep(transport.RETRY_STEP.total_seconds())

    monkeypatch.setattr(SealedTCPTransport, "_processIntentTimeouts", look_and_stand_still)
    assert learns_the_fate(connection, peer)
    assert stood_still


@pytest.mark.usefixtures("patience")
def test__peer_dies_before_it_acknowledges__sender_does_not_wait_for_it(
    peer: Peer, connection: ActorSystemConnection, monkeypatch: pytest.MonkeyPatch
) -> None:
    proceed = SealedTCPTransport._next_XMIT_3

    def step(self: SealedTCPTransport, intent: Any) -> Any:
        peer.die()
        return proceed(self, intent)

    monkeypatch.setattr(SealedTCPTransport, "_next_XMIT_3", step)
    assert learns_the_fate(connection, peer)


def cut_next_connection(monkeypatch: pytest.MonkeyPatch) -> list[bool]:
    """Cut the next connection before its message is sent; return a list that is not empty after that."""
    proceed = SealedTCPTransport._next_XMIT_2
    cut: list[bool] = []

    def step(self: SealedTCPTransport, intent: Any) -> Any:
        if not cut:
            cut.append(True)
            intent.socket.shutdown(socket.SHUT_RDWR)
            intent.stage = self._XMITStepRetry
            return self._nextTransmitStep(intent)
        return proceed(self, intent)

    monkeypatch.setattr(SealedTCPTransport, "_next_XMIT_2", step)
    return cut


def test__peer_closes_one_connection__message_arrives_by_the_next(
    tiny_system: TinySystem, connection: ActorSystemConnection, monkeypatch: pytest.MonkeyPatch
) -> None:
    cut = cut_next_connection(monkeypatch)
    address = connection.parse_address(tiny_system.parent_address)
    connection.send(address, Echo("again"))
    assert cut
    assert connection.receive(10) == Echo("again")


def test__peer_closes_one_connection__later_messages_do_not_overtake(
    tiny_system: TinySystem, connection: ActorSystemConnection, monkeypatch: pytest.MonkeyPatch
) -> None:
    address = connection.parse_address(tiny_system.parent_address)
    connection.send(address, Count(0))
    cut = cut_next_connection(monkeypatch)
    # This message uses the connection of the one before. It waits for its next attempt when the others are sent.
    connection.send_without_waiting(address, Count(1))
    assert cut
    connection.send_without_waiting(address, Count(2))
    connection.send_without_waiting(address, Count(3))
    answer = ask_actor(
        connection, address, AskCounts(), timeout_s=10, match=lambda message: isinstance(message, Counts)
    )
    assert answer == Counts((0, 1, 2, 3))


def test__attempts_fail__retries_come_after_growing_pauses() -> None:
    intent = TransmitIntent(None, "lost")
    pauses = []
    for _ in range(3):
        transport.shorten_retry_delay(intent)
        assert intent.retry()
        pauses.append(intent._retryTime.duration / timedelta(milliseconds=1))
    assert pauses == [10, 500, 750]


def test__idle_connection_to_the_same_target__makes_no_message_due() -> None:
    assert not TransmitIntent(None, "waits for its acknowledgement on another one").timeToRetry(socketAvail=True)


def test__peer_dies__all_messages_that_wait_for_it_fail_at_once(peer: Peer, connection: ActorSystemConnection) -> None:
    failed = [connection.send_without_waiting(peer.address, number) for number in range(5)]
    connection.receive(0.1)
    assert not any(each() for each in failed)
    peer.die()
    give_up_at = time.monotonic() + LONG.total_seconds()
    while not all(each() for each in failed) and time.monotonic() < give_up_at:
        connection.receive(0.1)
    assert all(each() for each in failed)


def test__message_expires_behind_another_one__is_given_up_in_time(
    peer: Peer, connection: ActorSystemConnection
) -> None:
    first_failed = connection.send_without_waiting(peer.address, "waiting")
    failed: list[object] = []
    intent = TransmitIntent(
        peer.address, "too late", onError=lambda _, each: failed.append(each), maxPeriod=timedelta(milliseconds=50)
    )
    connection._base.transport.scheduleTransmit(None, intent)
    give_up_at = time.monotonic() + LONG.total_seconds()
    while not failed and time.monotonic() < give_up_at:
        connection.receive(0.1)
    assert failed == [intent]
    assert not first_failed()


def test__peer_is_silent__messages_to_it_do_not_block_others(
    peer: Peer, tiny_system: TinySystem, connection: ActorSystemConnection, monkeypatch: pytest.MonkeyPatch
) -> None:
    for number in range(200):
        connection.send_without_waiting(peer.address, number)
    address = connection.parse_address(tiny_system.parent_address)
    connection.send_without_waiting(address, Echo("meanwhile"))
    assert connection.receive(10) == Echo("meanwhile")
    look = SealedTCPTransport._processIntentTimeouts
    looks: list[bool] = []

    def count_and_look(self: SealedTCPTransport) -> None:
        looks.append(True)
        look(self)

    monkeypatch.setattr(SealedTCPTransport, "_processIntentTimeouts", count_and_look)
    assert connection.receive(0.3) is None
    # The run loop sleeps, too.
    assert len(looks) < 10


def test__actor_ends_while_its_last_messages_wait__ignores_readable_descriptors(
    peer: Peer, connection: ActorSystemConnection, monkeypatch: pytest.MonkeyPatch
) -> None:
    readable, writable = os.pipe()
    os.write(writable, b"for an actor that no longer reads")
    sending = connection._base.transport
    connection.send_without_waiting(peer.address, "the last message")
    sending.set_watch([readable])
    sending.abort_run(drain=True)
    look = SealedTCPTransport._processIntentTimeouts
    looks: list[bool] = []

    def count_and_look(self: SealedTCPTransport) -> None:
        looks.append(True)
        look(self)

    monkeypatch.setattr(SealedTCPTransport, "_processIntentTimeouts", count_and_look)
    sending.run(TransmitOnly, timedelta(seconds=0.3))
    os.close(readable)
    os.close(writable)
    assert len(looks) < 10


@pytest.mark.long
def test__actor_hangs__sender_goes_on_and_the_message_arrives_later(
    tiny_system: TinySystem, connection: ActorSystemConnection
) -> None:
    address = connection.parse_address(tiny_system.parent_address)
    pids = ask_actor(connection, address, AskPids(), timeout_s=10, match=lambda message: isinstance(message, Pids))
    os.kill(pids.own, signal.SIGSTOP)
    try:
        give_up_at = time.monotonic() + LONG.total_seconds()
        connection.send(address, Echo("late"))
        assert time.monotonic() < give_up_at
        assert psutil.Process(pids.own).status() == psutil.STATUS_STOPPED
    finally:
        os.kill(pids.own, signal.SIGCONT)
    assert connection.receive(10) == Echo("late")
