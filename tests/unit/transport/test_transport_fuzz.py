"""Any bytes at an actor's port: it unpickles only frames that were sealed for it, and the system goes on."""

from __future__ import annotations

import pickle
import socket
from collections.abc import Iterator
from contextlib import closing, suppress
from itertools import count
from pathlib import Path
from random import Random
from types import SimpleNamespace
from typing import Any

import psutil
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from support.mutated_frames import FORGERIES, Forger, Openings
from support.profiles import deadline_s, examples
from testbed.waiting import wait_until
from unit.transport.tiny_actors import AskCounts, AskPids, Count, Counts, Echo, Pids
from unit.transport.tiny_system import COOKIE, TinySystem, ask_actor

from quaestor_actors.transport.actor_system import ActorSystemConnection
from quaestor_actors.transport.frames import to_wire
from quaestor_actors.transport.sealing import FrameCipher, FrameKind, RejectedFrameError
from quaestor_actors.transport.transport import MAX_UNFINISHED, SealedTCPTransport

GONE = b"127.0.0.1:9"

SEEDS = st.integers(0, 2**32 - 1)
FORGED = st.lists(st.tuples(st.sampled_from(sorted(FORGERIES)), SEEDS), min_size=1, max_size=4)


class Target:
    """The test's own actor system, which gets the forged frames."""

    def __init__(self, system: TinySystem, connection: ActorSystemConnection) -> None:
        self._connection = connection
        self._parent = connection.parse_address(system.parent_address)
        self.pids = self._ask_pids()
        admin = psutil.Process(system.admin_pid)
        self.processes = [admin, *admin.children(recursive=True)]
        self.ports = sorted(
            {
                listening.laddr.port
                for process in self.processes
                for listening in process.net_connections("inet")
                if listening.status == psutil.CONN_LISTEN
            }
        )

    def _ask_pids(self) -> Any:
        return ask_actor(self._connection, self._parent, AskPids(), timeout_s=10, match=lambda m: isinstance(m, Pids))

    def check_alive(self) -> None:
        """Assert that the same actors answer as at the beginning."""
        assert self._ask_pids() == self.pids

    def counts(self) -> list[int]:
        """Return the numbers that the actor has got so far."""
        answer = ask_actor(
            self._connection, self._parent, AskCounts(), timeout_s=10, match=lambda m: isinstance(m, Counts)
        )
        assert answer is not None
        return list(answer.numbers)

    def sealed(self, sealer: FrameCipher, message: object) -> bytes:
        """Return a genuine message to the actor as it goes on the wire. Its sender has ended."""
        content = pickle.dumps((self._connection.parse_address(GONE.decode()), message))
        return to_wire(sealer.seal(FrameKind.DATA, GONE + b" " + content, self.name))

    @property
    def port(self) -> int:
        """The actor's port."""
        return int(self._parent.addressDetails.sockname[1])

    @property
    def name(self) -> bytes:
        return f"127.0.0.1:{self.port}".encode()

    def descriptors(self) -> list[int]:
        """Return the number of open descriptors of each process."""
        return [process.num_fds() for process in self.processes]

    def memory(self) -> int:
        """Return the memory of all processes."""
        return sum(process.memory_info().rss for process in self.processes)


@pytest.fixture
def target(tiny_system: TinySystem, connection: ActorSystemConnection) -> Target:
    return Target(tiny_system, connection)


@pytest.fixture
def openings() -> Iterator[Openings]:
    with closing(Openings()) as openings:
        yield openings


@pytest.mark.hypothesis
@pytest.mark.timeout(deadline_s(300))
def test__any_forgeries_on_any_port__leave_nothing_and_do_no_harm(
    target: Target, openings: Openings, tmp_path: Path
) -> None:
    canary = tmp_path / "canary"
    forger = Forger(cookie=COOKIE, canary=canary)
    target.check_alive()
    descriptors, memory = target.descriptors(), target.memory()
    assert len(target.ports) == 3

    @settings(max_examples=examples(300))
    @given(st.sampled_from(target.ports), FORGED, SEEDS)
    def check(port: int, forged: list[tuple[str, int]], seed: int) -> None:
        destination = f"127.0.0.1:{port}".encode()
        streams = [FORGERIES[name](forger, destination, Random(each)) for name, each in forged]
        openings.send(port, streams, Random(seed))
        target.check_alive()
        assert not canary.exists()

    check()
    openings.close()
    target.check_alive()
    wait_until(lambda: sum(target.descriptors()) <= sum(descriptors) + 4, 10, "descriptors to be given back")
    # Some frames announce four megabytes, for which no memory may be reserved.
    assert target.memory() - memory < 40_000_000
    assert not canary.exists()


@pytest.mark.hypothesis
@pytest.mark.timeout(deadline_s(300))
def test__genuine_frames_many_times__count_once_each(target: Target) -> None:
    sealer = FrameCipher(COOKIE)
    numbers = count()

    @settings(max_examples=examples(20))
    @given(st.lists(st.integers(0, 4), min_size=5, max_size=20))
    def check(order: list[int]) -> None:
        before = len(target.counts())
        messages = [Count(next(numbers)) for _ in range(5)]
        frames = [target.sealed(sealer, message) for message in messages]
        with socket.create_connection(("127.0.0.1", target.port), timeout=5) as peer:
            for at in order:
                peer.sendall(frames[at])
                # Each frame gets an answer, also a repeated one.
                assert FrameCipher(COOKIE).open(peer.recv(4096).partition(b">")[2], GONE).kind is FrameKind.ACK
        assert target.counts()[before:] == [messages[at].number for at in dict.fromkeys(order)]

    check()


def test__many_half_open_connections__do_not_block_others(target: Target) -> None:
    peers, before = [], sum(target.descriptors())
    try:
        for number in range(400):
            peers.append(socket.create_connection(("127.0.0.1", target.port), timeout=5))
            if number % 2:
                peers[-1].sendall(b"4000000>" if number % 4 == 1 else b"1")
            if number % 40 == 0:
                assert target.counts() == []
        # The actor accepts connections in their order, so it has accepted all when it answers on this one.
        peers.append(socket.create_connection(("127.0.0.1", target.port), timeout=20))
        peers[-1].sendall(target.sealed(FrameCipher(COOKIE), Count(1)))
        assert peers[-1].recv(1)
        # Some connections between the actors may have opened, too.
        assert sum(target.descriptors()) <= before + MAX_UNFINISHED + 10
    finally:
        for peer in peers:
            peer.close()
    target.check_alive()


def test__genuine_frame_from_another_network__is_not_delivered(target: Target) -> None:
    sealer = FrameCipher(COOKIE)
    for number, source in enumerate(("127.0.0.2", "127.0.0.1")):
        with (
            socket.create_connection(("127.0.0.1", target.port), timeout=10, source_address=(source, 0)) as peer,
            suppress(ConnectionError),
        ):
            peer.sendall(target.sealed(sealer, Count(number)))
            peer.recv(1)
    assert target.counts() == [1]


@pytest.mark.parametrize(
    "content",
    [
        b"junk",
        b"",
        pickle.dumps(5),
        pickle.dumps((5, 6)),
        # An unknown class, as from a sender of a newer version.
        pickle.dumps((Echo("x"), 1)).replace(b"Echo", b"Etho"),
    ],
    ids=["junk", "nothing", "no pair", "no sender", "unknown class"],
)
def test__genuine_message_of_an_unknown_class__is_refused_and_the_actor_lives(target: Target, content: bytes) -> None:
    with socket.socket() as me, socket.create_connection(("127.0.0.1", target.port), timeout=5) as peer:
        me.bind(("127.0.0.1", 0))
        name = f"127.0.0.1:{me.getsockname()[1]}".encode()
        peer.sendall(to_wire(FrameCipher(COOKIE).seal(FrameKind.DATA, name + b" " + content, target.name)))
        # The sender learns of it at once. Otherwise it would try again for minutes.
        answer = peer.recv(4096)
    assert FrameCipher(COOKIE).open(answer.partition(b">")[2], name).kind is FrameKind.NAK
    target.check_alive()


class Strange:
    """A message whose class no actor can import."""

    def __reduce__(self) -> tuple[Any, ...]:
        return getattr, (Echo, "nothing of that name")


def test__message_of_an_unknown_class__fails_at_once(target: Target, connection: ActorSystemConnection) -> None:
    address = connection.parse_address(target.name.decode())
    assert ask_actor(connection, address, Strange(), timeout_s=0.1, match=lambda _: True) is None
    target.check_alive()


def test__frame_of_an_unknown_kind__is_rejected() -> None:
    sealer = FrameCipher(COOKIE)
    frame = sealer.seal(9, b"", b"me")  # type: ignore[arg-type] # as from another version
    with pytest.raises(RejectedFrameError):
        FrameCipher(COOKIE).open(frame, b"me")


def test__first_frame_with_a_huge_counter__takes_little_memory() -> None:
    sender, receiver = FrameCipher(COOKIE), FrameCipher(COOKIE)
    sender._counter = 2**50
    frames = [sender.seal(FrameKind.DATA, b"", b"me") for _ in range(3)]
    assert [receiver.open(frame, b"me").is_duplicate for frame in (frames[2], frames[0], frames[2])] == [
        False,
        False,
        True,
    ]


def fill(connection: socket.socket) -> None:
    while True:
        connection.send(bytes(65536))


def test__sender_that_never_reads_its_acknowledgements__does_not_end_the_receiver() -> None:
    ours, theirs = socket.socketpair()
    with ours, theirs:
        ours.settimeout(0)
        with pytest.raises(BlockingIOError):
            fill(ours)
        SealedTCPTransport._send_answer(SimpleNamespace(), ours, b"frame")
