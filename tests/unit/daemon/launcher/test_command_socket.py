"""A launcher runs commands only for its own user, and a command goes only to a launcher of its user."""

from __future__ import annotations

import os
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import psutil
import pytest
from support.other_user import connect_as_other, listen_as_other, needs_root
from testbed.waiting import wait_until
from unit.daemon.launcher.small_launcher import launched

from quaestor_actors.cli import handover
from quaestor_actors.core.spec import ClusterSpec

LAUNCHER = """
import select, sys
from functools import partial
from pathlib import Path
from quaestor_actors.cli.command_server import LoadedCodeSnapshot, serve_delegated_commands
from quaestor_actors.cli.dispatch import DISPATCHER
from quaestor_actors.daemon.launcher.command_socket import CommandSocket
from quaestor_actors.daemon.launcher.callbacks import Callbacks

serve = partial(serve_delegated_commands, code=LoadedCodeSnapshot(), runner=DISPATCHER, cluster="demo")
callbacks = Callbacks()
CommandSocket(callbacks, Path(sys.argv[1]), serve).listen()
print("listens", flush=True)
while 0 not in (ready := select.select([0, *callbacks.fds], [], [])[0]):
    callbacks.run_readable(ready)
"""

pytestmark = needs_root


@pytest.fixture
def path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return the place where commands look for a launcher."""
    monkeypatch.setenv("QUAESTOR_RUNTIME_DIR", str(tmp_path))
    (tmp_path / "demo").mkdir()
    return tmp_path / "demo" / handover.SOCKET_NAME


@pytest.fixture
def launcher(path: Path) -> Iterator[psutil.Process]:
    command = [sys.executable, "-P", "-c", LAUNCHER, str(path)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout.readline() == b"listens\n"
        yield psutil.Process(process.pid)


def is_accepted(client: socket.socket) -> bool:
    """Offer a command, and return whether the launcher is ready to run it."""
    client.settimeout(20)
    with suppress(ConnectionError):
        handover._send_request(client, ["status"])
        return client.recv(64).startswith(handover.LAUNCHER_READY_MESSAGE)
    return False


def is_other_user_accepted(path: Path) -> bool:
    with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as client:
        connect_as_other(client, path)
        return is_accepted(client)


def test__command_of_another_user__is_refused_as_the_first_and_as_a_later_one(
    launcher: psutil.Process, path: Path
) -> None:
    assert path.stat().st_mode & 0o777 == 0o600
    assert not is_other_user_accepted(path)
    assert launcher.children() == [], "the launcher forks nothing for it"
    with socket.socket(fileno=handover._connect_to_launcher().detach()) as own:
        assert is_accepted(own)
        assert not is_other_user_accepted(path)


def test__launcher_of_another_user__gets_no_command(path: Path) -> None:
    with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as server:
        listen_as_other(server, path)
        assert handover._connect_to_launcher() is None
        server.settimeout(0)
        with server.accept()[0] as tried:
            assert tried.recv(1) == b""


def test__launcher_started_from_python__accepts_commands(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("QUAESTOR_RUNTIME_DIR", str(tmp_path / "run"))
    # A launcher refuses a command whose PYTHONPATH differs from its own.
    monkeypatch.setenv("PYTHONPATH", os.pathsep.join(sys.path))
    with launched(tmp_path, ClusterSpec(name="small")):
        connection = wait_until(handover._connect_to_launcher, what="the launcher to listen")
        with socket.socket(fileno=connection.detach()) as client:
            assert is_accepted(client)
