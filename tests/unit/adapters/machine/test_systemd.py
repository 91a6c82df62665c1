"""The messages that systemd would receive, on a real datagram socket."""

from __future__ import annotations

import logging
import os
import socket
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from quaestor_actors.adapters.machine import systemd
from quaestor_actors.adapters.machine.systemd import SystemdNotifier


class Manager:
    """Listens in the place of systemd."""

    def __init__(self, address: str) -> None:
        self.environ = {"NOTIFY_SOCKET": address}
        self.socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self.socket.settimeout(5.0)
        self.socket.bind("\0" + address[1:] if address.startswith("@") else address)

    def received(self) -> str:
        """Return the next message."""
        return self.socket.recv(8192).decode()


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "notify"


@pytest.fixture
def manager(path: Path) -> Iterator[Manager]:
    manager = Manager(str(path))
    yield manager
    manager.socket.close()


@pytest.mark.parametrize(
    ("notify", "expected"),
    [
        (lambda n: n.notify_ready("4/4 members serving"), "READY=1\nSTATUS=4/4 members serving"),
        (lambda n: n.notify_status("3/4 members serving"), "STATUS=3/4 members serving"),
        (lambda n: n.notify_reloading(), "RELOADING=1\nMONOTONIC_USEC=1234567"),
        (lambda n: n.notify_stopping("SIGTERM"), "STOPPING=1\nSTATUS=SIGTERM"),
        (lambda n: n.ping_watchdog(), "WATCHDOG=1"),
    ],
)
def test__message__is_one_datagram(manager: Manager, notify: Callable[[SystemdNotifier], bool], expected: str) -> None:
    assert notify(SystemdNotifier(manager.environ, monotonic_ns=lambda: 1_234_567_899)) is True
    assert manager.received() == expected


def test__reloading__has_the_time_of_the_clock_that_systemd_uses(manager: Manager) -> None:
    before = time.clock_gettime_ns(time.CLOCK_MONOTONIC) // 1000
    SystemdNotifier(manager.environ).notify_reloading()
    after = time.clock_gettime_ns(time.CLOCK_MONOTONIC) // 1000
    assert before <= int(manager.received().rpartition("=")[2]) <= after


def test__abstract_socket__is_reached() -> None:
    manager = Manager(f"@quaestor-test-{os.getpid()}")
    assert SystemdNotifier(manager.environ).ping_watchdog()
    assert manager.received() == "WATCHDOG=1"
    manager.socket.close()


def test__status__is_one_line_that_fits(manager: Manager) -> None:
    notifier = SystemdNotifier(manager.environ)
    notifier.notify_status("Worker/1 failed:\nREADY=1\r\n\tbad port")
    assert manager.received() == "STATUS=Worker/1 failed: READY=1 bad port"
    notifier.notify_status("ü" * 5000)
    assert manager.received() == "STATUS=" + "ü" * (systemd.MAX_STATUS_BYTES // 2)
    notifier.notify_status("not UTF-8: \udcff")
    assert manager.received() == "STATUS=not UTF-8: ?"


def test__no_socket__does_nothing() -> None:
    notifier = SystemdNotifier({"WATCHDOG_USEC": "1000000"})
    assert notifier.watchdog_interval_s is None
    assert [notifier.notify_ready(""), notifier.notify_status(""), notifier.notify_reloading()] == [False] * 3
    assert [notifier.notify_stopping(""), notifier.ping_watchdog()] == [False] * 2


@pytest.mark.parametrize("name", ["vsock:2:1234", "relative", "/" + "x" * 108])
def test__unusable_socket__is_refused_and_logged(name: str, caplog: pytest.LogCaptureFixture) -> None:
    notifier = SystemdNotifier({"NOTIFY_SOCKET": name, "WATCHDOG_USEC": "1000000"})
    assert len(caplog.records) == 1
    assert "NOTIFY_SOCKET" in caplog.text
    assert notifier.notify_ready("") is False
    assert notifier.watchdog_interval_s is None


def test__vanished_socket__is_logged_once_and_found_again(
    manager: Manager, path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    notifier = SystemdNotifier(manager.environ)
    manager.socket.close()
    assert notifier.ping_watchdog() is False  # refused: no process listens
    path.unlink()
    assert notifier.ping_watchdog() is False  # missing
    assert [record.levelno for record in caplog.records] == [logging.WARNING]
    again = Manager(str(path))
    assert notifier.ping_watchdog() is True
    again.socket.close()
    assert notifier.ping_watchdog() is False
    assert len(caplog.records) == 2


def test__socket_of_another_kind__is_no_error(path: Path) -> None:
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as other:
        other.bind(str(path))
        other.listen()
        assert SystemdNotifier({"NOTIFY_SOCKET": str(path)}).ping_watchdog() is False


def test__no_descriptor_left__is_no_error(manager: Manager, monkeypatch: pytest.MonkeyPatch) -> None:
    def exhausted(*_: object) -> None:
        raise OSError(24, "Too many open files")

    notifier = SystemdNotifier(manager.environ)
    monkeypatch.setattr(socket, "socket", exhausted)
    assert notifier.ping_watchdog() is False


def test__unexpected_error__is_raised(manager: Manager, monkeypatch: pytest.MonkeyPatch) -> None:
    def broken(*_: object) -> None:
        raise OSError(22, "Invalid argument")

    notifier = SystemdNotifier(manager.environ)
    monkeypatch.setattr(socket, "socket", broken)
    with pytest.raises(OSError, match="Invalid argument"):
        notifier.ping_watchdog()


def test__manager_that_does_not_read__does_not_block_the_launcher(
    manager: Manager, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(systemd, "SEND_TIMEOUT_S", 0.05)
    notifier = SystemdNotifier(manager.environ)
    queue_limit = int(Path("/proc/sys/net/unix/max_dgram_qlen").read_text())
    sent = [notifier.ping_watchdog() for _ in range(queue_limit + 2)]
    assert sent[0] is True
    assert sent[-1] is False
    manager.received()
    assert notifier.ping_watchdog() is True


def test__message__leaves_no_descriptor(manager: Manager) -> None:
    notifier = SystemdNotifier(manager.environ)
    before = len(list(Path("/proc/self/fd").iterdir()))
    notifier.ping_watchdog()
    assert len(list(Path("/proc/self/fd").iterdir())) == before


@pytest.mark.parametrize(
    ("variables", "interval_s"),
    [
        ({"WATCHDOG_USEC": "30000000", "WATCHDOG_PID": "77"}, 15.0),
        ({"WATCHDOG_USEC": "30000000"}, 15.0),
        ({"WATCHDOG_USEC": "30000000", "WATCHDOG_PID": "78"}, None),
        ({"WATCHDOG_PID": "77"}, None),
        ({}, None),
        ({"WATCHDOG_USEC": "0"}, None),
        ({"WATCHDOG_USEC": "-5"}, None),
        ({"WATCHDOG_USEC": "soon"}, None),
    ],
)
def test__watchdog_interval__is_half_of_the_time_if_the_watchdog_is_ours(
    manager: Manager, variables: dict[str, str], interval_s: float | None
) -> None:
    assert SystemdNotifier({**manager.environ, **variables}, pid=77).watchdog_interval_s == interval_s
