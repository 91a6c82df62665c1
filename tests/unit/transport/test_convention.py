"""Hosts find each other and lose each other, without a leader."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from pathlib import Path

import psutil
import pytest
from testbed.ports import free_port
from testbed.waiting import wait_until

PATIENCE_S = 15.0
"""A busy machine may need so long. Other tests measure the time."""


class Host:
    """The launcher of a host with its own address, and the news that it prints about other hosts."""

    def __init__(self, folder: Path, address: str, port: int) -> None:
        self.folder, self.address, self.port = folder, address, port
        self.name = f"{address}:{port}"
        self.news: list[tuple[float, str, str, str]] = []
        self.process: subprocess.Popen[str] | None = None
        folder.mkdir()

    def start(self, *others: Host) -> None:
        command = [
            sys.executable,
            "-P",
            "-m",
            "unit.transport.tiny_hosts",
            str(self.folder),
            self.address,
            str(self.port),
        ]
        environment = {**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)}
        self.news.clear()
        self.process = subprocess.Popen(
            [*command, *(other.name for other in others)],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            env=environment,
        )
        threading.Thread(target=self._listen, args=(self.process,), daemon=True).start()

    def _listen(self, process: subprocess.Popen[str]) -> None:
        assert process.stdout is not None
        for line in process.stdout:
            at, state, peer, *rest = line.split()
            self.news.append((float(at), state, peer, " ".join(rest)))

    def knows(self, other: Host) -> tuple[str, str] | None:
        """Return the last known state of another host, and its capability."""
        return next(((state, tiny) for _, state, peer, tiny in reversed(self.news) if peer == other.name), None)

    def change_capability(self, capability: str) -> None:
        assert self.process is not None
        assert self.process.stdin is not None
        self.process.stdin.write(capability + "\n")
        self.process.stdin.flush()

    def processes(self) -> list[psutil.Process]:
        assert self.process is not None
        launcher = psutil.Process(self.process.pid)
        return [launcher, *launcher.children(recursive=True)]

    def signal(self, number: signal.Signals) -> None:
        for process in self.processes():
            with contextlib.suppress(psutil.NoSuchProcess):
                process.send_signal(number)

    def end(self) -> None:
        """Kill all processes at once, like a power failure."""
        if self.process is not None and self.process.poll() is None:
            self.signal(signal.SIGKILL)
            self.process.wait(10)
        if self.process is not None:
            for stream in (self.process.stdin, self.process.stdout):
                with contextlib.suppress(BrokenPipeError):
                    stream.close()  # type: ignore[union-attr] - both are pipes


@pytest.fixture
def hosts(tmp_path: Path) -> Iterator[list[Host]]:
    """Yield three hosts that know each other. They start one after the other."""
    found = [Host(tmp_path / f"a{number}", f"127.0.0.{number}", free_port()) for number in (1, 2, 3)]
    try:
        for host in found:
            host.start(*(other for other in found if other is not host))
        wait_until(lambda: all_know(found), PATIENCE_S, "all hosts to know each other")
        yield found
    finally:
        for host in found:
            host.end()


def all_know(hosts: list[Host]) -> bool:
    return all((host.knows(other) or ("", ""))[0] == "there" for host in hosts for other in hosts if other is not host)


def all_of(hosts: list[Host], condition: Callable[[Host], bool]) -> Callable[[], bool]:
    return lambda: all(condition(host) for host in hosts)


@pytest.mark.parametrize("victim", [0, *(pytest.param(each, marks=pytest.mark.long) for each in (1, 2))])
def test__host_that_is_killed__is_lost_everywhere__the_others_stay(hosts: list[Host], victim: int) -> None:
    lost = hosts[victim]
    rest = [host for host in hosts if host is not lost]
    before = [len(host.news) for host in rest]
    lost.end()
    wait_until(all_of(rest, lambda host: host.knows(lost) == ("lost", "")), PATIENCE_S, "it to be lost")
    assert [len(host.news) for host in rest] == [number + 1 for number in before]
    lost.start(*rest)
    wait_until(lambda: all_know(hosts), PATIENCE_S, "it to be back")


def test__host_that_stood_still__is_lost_and_comes_back(hosts: list[Host]) -> None:
    still, *rest = hosts
    still.signal(signal.SIGSTOP)
    wait_until(all_of(rest, lambda host: host.knows(still) == ("lost", "")), PATIENCE_S, "it to be lost")
    # So more than the allowed silence has passed, without a false alarm.
    assert [each for host in rest for each in host.news if each[1] == "lost" and each[2] != still.name] == []
    still.signal(signal.SIGCONT)
    wait_until(lambda: all_know(hosts), PATIENCE_S, "it to be back")


def test__changed_capability__is_known_at_once(hosts: list[Host]) -> None:
    first, *rest = hosts
    first.change_capability("here.i.am")
    wait_until(all_of(rest, lambda host: host.knows(first) == ("there", "here.i.am")), PATIENCE_S, "the news")


def test__host_that_stops_in_order__is_lost_at_once(hosts: list[Host]) -> None:
    leaving, *rest = hosts
    assert leaving.process is not None
    assert leaving.process.stdin is not None
    leaving.process.stdin.close()
    wait_until(all_of(rest, lambda host: host.knows(leaving) == ("lost", "")), PATIENCE_S, "it to be gone")
    assert leaving.process.wait(10) == 0


@pytest.mark.long
def test__hosts__connect_from_their_listed_addresses__and_one_that_is_refused_learns_it(tmp_path: Path) -> None:
    # The kernel would connect from 127.0.0.1, which none of them accepts.
    a2, a3, a4 = found = [Host(tmp_path / f"a{number}", f"127.0.0.{number}", free_port()) for number in (2, 3, 4)]
    try:
        a2.start(a3)
        a3.start(a2)
        a4.start(a2)
        wait_until(lambda: all_know([a2, a3]), PATIENCE_S, "the listed hosts to know each other")
        wait_until(lambda: a4.knows(a2) == ("refuses", ""), PATIENCE_S, "the refusal")
        a2.end()
        wait_until(lambda: a4.knows(a2) == ("lost", ""), PATIENCE_S, "the end of the refusal")
        assert "refuses" not in {state for _, state, _, _ in a3.news}
    finally:
        for host in found:
            host.end()
