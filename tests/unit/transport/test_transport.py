"""The hardened transport with real processes and sockets: it works, refuses foreign frames, and leaves no process."""

from __future__ import annotations

import os
import signal
import socket
import time
from functools import partial
from pathlib import Path

import psutil
import pytest
from support.hostile_frames import attack
from testbed.processes import is_alive
from testbed.waiting import wait_until
from unit.transport.tiny_actors import AskPids, BornDead, Echo, FifoReady, Pids, WatchFifo
from unit.transport.tiny_system import COOKIE, TinySystem, ask_actor

from quaestor_actors.errors import NotRunningError
from quaestor_actors.transport import actor_system, settings, transport
from quaestor_actors.transport.actor_system import ActorSystemConnection
from quaestor_actors.transport.sealing import ForwardClock, FrameCipher


def pids_of(tiny_system: TinySystem, connection: ActorSystemConnection) -> Pids:
    address = connection.parse_address(tiny_system.parent_address)
    return ask_actor(connection, address, AskPids(), timeout_s=10, match=lambda m: isinstance(m, Pids))


def echoes(tiny_system: TinySystem, connection: ActorSystemConnection, text: str) -> bool:
    address = connection.parse_address(tiny_system.parent_address)
    return ask_actor(connection, address, Echo(text), timeout_s=10, match=lambda m: m == Echo(text)) is not None


def system_processes(tiny_system: TinySystem, connection: ActorSystemConnection) -> list[psutil.Process]:
    admin = psutil.Process(tiny_system.admin_pid)
    pids_of(tiny_system, connection)
    return [admin, *admin.children(recursive=True)]


def test__messages__go_both_ways(tiny_system: TinySystem, connection: ActorSystemConnection) -> None:
    assert all(echoes(tiny_system, connection, str(number)) for number in range(50))


def test__a_large_message__arrives(tiny_system: TinySystem, connection: ActorSystemConnection) -> None:
    assert echoes(tiny_system, connection, "x" * 2_000_000)


@pytest.mark.parametrize("ahead_s", [-3600.0, 3600.0])
def test__process_whose_wall_clock_differs__gets_answers(
    tiny_system: TinySystem, monkeypatch: pytest.MonkeyPatch, ahead_s: float
) -> None:
    clock = ForwardClock(lambda: time.time() + ahead_s)
    monkeypatch.setattr(transport, "FrameCipher", partial(FrameCipher, clock=clock))
    settings.configure_transport(cookie=COOKIE)
    connection = ActorSystemConnection(actor_system.attach_to_actor_system(tiny_system.admin_port))
    try:
        assert all(echoes(tiny_system, connection, str(number)) for number in range(5))
    finally:
        connection.close()


def test__a_watched_descriptor__wakes_its_actor(
    tiny_system: TinySystem, connection: ActorSystemConnection, tmp_path: Path
) -> None:
    fifo = tmp_path / "fifo"
    os.mkfifo(fifo)
    address = connection.parse_address(tiny_system.parent_address)
    connection.send(address, WatchFifo(str(fifo)))
    fifo.write_bytes(b"news")
    assert connection.receive(10) == FifoReady(b"news")


def test__actor_that_fails_before_its_first_message__the_reason_is_in_the_log(
    tiny_system: TinySystem, connection: ActorSystemConnection
) -> None:
    connection.create_actor(BornDead)
    log = tiny_system.directory / "system.log"
    wait_until(lambda: "RuntimeError: there is no sensor" in log.read_text(), what="the reason")
    assert echoes(tiny_system, connection, "and the others go on")


def test__every_listening_socket__is_on_loopback(tiny_system: TinySystem, connection: ActorSystemConnection) -> None:
    sockets = [
        listening.laddr.ip
        for process in system_processes(tiny_system, connection)
        for listening in process.net_connections("inet")
        if listening.status == psutil.CONN_LISTEN
    ]
    assert len(sockets) == 3
    assert set(sockets) == {"127.0.0.1"}


@pytest.mark.long
def test__a_killed_parent__takes_its_child_with_it(tiny_system: TinySystem, connection: ActorSystemConnection) -> None:
    pids = pids_of(tiny_system, connection)
    os.kill(pids.own, signal.SIGKILL)
    wait_until(lambda: not psutil.pid_exists(pids.child), timeout_s=5, what="the child actor to end")


def test__a_killed_admin__takes_everything_and_frees_its_port(
    tiny_system: TinySystem, connection: ActorSystemConnection
) -> None:
    processes = system_processes(tiny_system, connection)
    os.kill(tiny_system.admin_pid, signal.SIGKILL)
    wait_until(lambda: not any(map(is_alive, processes)), timeout_s=5, what="all actors to end")
    assert not any(
        listening.laddr.port == tiny_system.admin_port
        for listening in psutil.net_connections("tcp4")
        if listening.status == psutil.CONN_LISTEN
    )


def test__another_cookie__cannot_attach(tiny_system: TinySystem) -> None:
    settings.configure_transport(cookie=b"w" * 32)
    with pytest.raises(NotRunningError):
        actor_system.attach_to_actor_system(tiny_system.admin_port)


def test__attach_without_a_system__raises_and_starts_none() -> None:
    settings.configure_transport(cookie=b"w" * 32)
    before = set(psutil.Process().children(recursive=True))
    with socket.socket() as silent:
        # The port is the test's own, and no process listens on it.
        silent.bind(("127.0.0.1", 0))
        with pytest.raises(NotRunningError):
            actor_system.attach_to_actor_system(silent.getsockname()[1])
    assert set(psutil.Process().children(recursive=True)) == before


def test__hostile_frames__are_never_unpickled_and_do_no_harm(
    tiny_system: TinySystem, connection: ActorSystemConnection, tmp_path: Path
) -> None:
    canary = tmp_path / "canary"
    ports = {
        listening.laddr.port
        for process in system_processes(tiny_system, connection)
        for listening in process.net_connections("inet")
        if listening.status == psutil.CONN_LISTEN
    }
    assert tiny_system.admin_port in ports
    for port in sorted(ports):
        for turn in range(4):
            attack(port, count=50, seed=turn, canary=canary)
            assert echoes(tiny_system, connection, f"{port} {turn}")
    assert not canary.exists()
