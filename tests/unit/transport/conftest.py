"""A running actor system of small test actors, and a connection to it."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import psutil
import pytest
from testbed.ports import free_port
from testbed.processes import is_alive
from testbed.waiting import wait_until
from unit.transport.tiny_system import COOKIE, TinySystem

from quaestor_actors.transport import actor_system, settings
from quaestor_actors.transport.actor_system import ActorSystemConnection


@pytest.fixture
def tiny_system(tmp_path: Path) -> Iterator[TinySystem]:
    """Yield a running system; after the test it must have ended."""
    port = free_port()
    command = [sys.executable, "-P", "-m", "unit.transport.tiny_system", str(tmp_path), str(port)]
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)}
    with subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env=environment
    ) as launcher:
        assert launcher.stdin is not None
        assert launcher.stdout is not None
        address = launcher.stdout.readline().strip()
        assert address, "the actor system did not start"
        admin_pid = int((tmp_path / "admin.pid").read_text().split()[0])
        admin = psutil.Process(admin_pid)
        try:
            yield TinySystem(admin_port=port, admin_pid=admin_pid, parent_address=address, directory=tmp_path)
            launcher.stdin.close()
            launcher.wait(30)
            # It is an orphan, and some init processes take seconds to reap one.
            wait_until(lambda: not is_alive(admin), timeout_s=10, what="the admin to end")
        finally:
            launcher.kill()
            with suppress(psutil.NoSuchProcess):
                admin.kill()


@pytest.fixture
def connection(tiny_system: TinySystem) -> Iterator[ActorSystemConnection]:
    """Yield a connection to the tiny system."""
    settings.configure_transport(cookie=COOKIE)
    attached = ActorSystemConnection(actor_system.attach_to_actor_system(tiny_system.admin_port))
    yield attached
    attached.close()
