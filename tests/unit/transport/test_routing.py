"""The administrator passes connections on to the listeners of its own host, and to nothing else."""

from __future__ import annotations

import os
import select
import socket
import struct
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing, suppress
from datetime import timedelta

import pytest
from testbed.ports import free_port
from testbed.waiting import PATIENCE_S, wait_until
from thespian.system.transport import ExternalInterfaceTransportInit
from unit.transport.tiny_system import COOKIE

from quaestor_actors.transport import settings
from quaestor_actors.transport.routing import ListenerPair, NoListenerError, RoutedListener, open_routed_connection
from quaestor_actors.transport.transport import SealedTCPTransport
from quaestor_actors.util import ports

Admin = tuple[str, int]

SENDER = """
import sys
from unit.transport.tiny_system import COOKIE
from thespian.system.transport import ExternalInterfaceTransportInit, SendStatus, TransmitIntent, TransmitOnly
from quaestor_actors.transport import settings
from quaestor_actors.transport.transport import SealedTCPTransport

settings.configure_transport(cookie=COOKIE)
transport = SealedTCPTransport(ExternalInterfaceTransportInit(), {}, None, None)
target = transport.getAddressFromString(sys.argv[1])
target.addressDetails.router_port = int(sys.argv[2])
transport.scheduleTransmit(None, intent := TransmitIntent(target, "hello"))
transport.run(TransmitOnly)
assert intent.result == SendStatus.DeadTarget, intent.result
"""

ENVIRONMENT = {**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)}


@pytest.fixture(scope="module")
def admin(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Admin]:
    """Yield the address of a host that allows 127.0.0.1."""
    address, port = "127.0.0.2", free_port()
    arguments = [tmp_path_factory.mktemp("host"), address, str(port), f"127.0.0.1:{free_port()}"]
    command = [sys.executable, "-m", "unit.transport.tiny_hosts", *arguments]
    with subprocess.Popen(command, stdin=subprocess.PIPE, env=ENVIRONMENT):
        wait_until(lambda: ports.is_taken(address, port))
        yield address, port


def test__a_listener__gets_the_connection_itself(admin: Admin) -> None:
    with (
        closing(RoutedListener(admin, "join")) as listener,
        open_routed_connection(admin, "join", timeout_s=PATIENCE_S) as client,
    ):
        connection, peer = listener.accept()
        with connection:
            connection.sendall(b"hello")
        assert (peer, client.recv(10), client.recv(1)) == (client.getsockname(), b"hello", b"")


def test__a_connection_that_is_reset_before_it_is_accepted__is_no_message(admin: Admin) -> None:
    settings.configure_transport(cookie=COOKIE)
    with closing(SealedTCPTransport(ExternalInterfaceTransportInit(), {}, None, None)) as endpoint:
        endpoint.socket = ListenerPair(endpoint.socket, RoutedListener(admin, "late"))
        with open_routed_connection(admin, "late", timeout_s=PATIENCE_S) as client:
            client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        assert select.select([endpoint.socket], [], [], PATIENCE_S)[0]
        received = []
        endpoint.run(received.append, timedelta(seconds=0.1))
        assert received == []


def test__a_listener__takes_nothing_from_another_user(admin: Admin) -> None:
    with (
        closing(RoutedListener(admin, "join", admin_uid=os.geteuid() + 1)) as listener,
        open_routed_connection(admin, "join", timeout_s=PATIENCE_S),
        pytest.raises(PermissionError),
    ):
        listener.accept()


def test__an_address_that_is_not_allowed__is_not_routed(admin: Admin) -> None:
    with closing(RoutedListener(admin, "join")), pytest.raises(ConnectionError):
        open_routed_connection(admin, "join", timeout_s=PATIENCE_S, source_address="127.0.0.9")


def test__the_port_of_another_program__is_not_reached__and_counts_as_an_ended_actor(admin: Admin) -> None:
    with socket.create_server((admin[0], 0)) as other:
        port = str(other.getsockname()[1])
        with pytest.raises(NoListenerError):
            open_routed_connection(admin, port, timeout_s=PATIENCE_S)
        command = [sys.executable, "-c", SENDER, f"{admin[0]}:{port}", str(admin[1])]
        subprocess.run(command, env=ENVIRONMENT, check=True, timeout=PATIENCE_S)
        assert not select.select([other], [], [], 0)[0]


@pytest.mark.parametrize("line", [b"@\n", b"@../join\n", b"@\xff\n", b"@" + b"a" * 100])
def test__a_malformed_line__ends_its_connection__and_an_unfinished_one_blocks_nothing(
    admin: Admin, line: bytes
) -> None:
    with socket.create_connection(admin, PATIENCE_S) as slow, socket.create_connection(admin, PATIENCE_S) as client:
        slow.sendall(b"@jo")
        client.sendall(line)
        with suppress(ConnectionResetError):
            assert client.recv(1) == b""
        slow.sendall(b"in\n")
        assert slow.recv(1) == b"-"
