"""Free ports, and the processes that use the others."""

from __future__ import annotations

import os
import socket
import subprocess

import pytest
from testbed.ports import free_port

from quaestor_actors.util import ports

NOBODY = 65534


@pytest.mark.parametrize("address", ["127.0.0.1", "::1"])
def test__taken_port__of_either_loopback_address__names_its_process(address: str) -> None:
    port = free_port()
    assert not ports.is_taken("localhost", port)
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    with socket.create_server((address, port), family=family):
        assert ports.is_taken("localhost", port)
        assert ports.holder_of(port).text.startswith(f"pid {os.getpid()} (")
    assert not ports.is_taken("localhost", port)


def test__same_port_on_two_addresses__has_two_processes() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = server.getsockname()[1]
        assert ports.holder_of(port, host_name="127.0.0.1").pid == os.getpid()
        assert ports.holder_of(port, host_name="127.0.0.2").pid is None
    with socket.create_server(("0.0.0.0", 0)) as server:  # noqa: S104 - that is what is tested
        assert ports.holder_of(server.getsockname()[1], host_name="127.0.0.2").pid == os.getpid()


@pytest.mark.parametrize("address", ["127.0.0.1", "::1", "0.0.0.0", "::"])  # noqa: S104 - that is what is tested
def test__taken_port__can_be_shared_if_its_server_allows_it(address: str) -> None:
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    for is_shared in (True, False):
        with socket.create_server(
            (address, free_port()), family=family, reuse_port=is_shared, dualstack_ipv6=address == "::"
        ) as server:
            port = server.getsockname()[1]
            assert ports.is_taken("localhost", port)
            assert ports.can_be_shared("localhost", port) is is_shared
            assert not ports.can_be_shared("no such host", port)


def test__port_of_another_user__can_be_shared_by_that_user_alone() -> None:
    if os.geteuid() != 0:
        pytest.skip("only root can ask for other users")
    with socket.socket() as server:
        os.fchown(server.fileno(), NOBODY, -1)
        server.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
        server.bind(("127.0.0.1", free_port()))
        server.listen()
        port = server.getsockname()[1]
        assert not ports.can_be_shared("localhost", port)
        assert ports.can_be_shared("localhost", port, uid=NOBODY)


def test__free_port__can_be_bound() -> None:
    port = ports.free_port("localhost")
    assert not ports.is_taken("localhost", port)


def test__unknown_host__port_is_not_taken() -> None:
    assert not ports.is_taken("no such host", 1)


@pytest.mark.parametrize(
    ("bound", "asked", "is_found"),
    [
        ("::ffff:127.0.0.2", "127.0.0.2", True),
        ("127.0.0.2", "::ffff:127.0.0.2", True),
        ("::ffff:0.0.0.0", "127.0.0.2", True),
        ("127.0.0.2", "0.0.0.0", True),  # noqa: S104 - only looked up
        ("127.0.0.1", "localhost", True),
        ("127.0.0.2", "127.0.0.3", False),
    ],
)
def test__holder__is_the_process_on_that_address_in_any_spelling(bound: str, asked: str, *, is_found: bool) -> None:
    with socket.socket(socket.AF_INET6 if ":" in bound else socket.AF_INET) as server:
        server.bind((bound, 0))
        server.listen()
        assert ports.holder_of(server.getsockname()[1], host_name=asked).pid == (os.getpid() if is_found else None)


def test__holder__of_a_socket_that_workers_share__is_their_parent() -> None:
    with (
        socket.create_server(("127.0.0.1", 0)) as server,
        subprocess.Popen(["cat"], stdin=subprocess.PIPE, pass_fds=[server.fileno()]),
    ):
        assert ports.holder_of(server.getsockname()[1]).pid == os.getpid()


def test__holder__of_the_port_of_an_outgoing_connection__is_named_as_that() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server, socket.create_connection(server.getsockname()) as client:
        port = client.getsockname()[1]
        assert ports.is_taken("127.0.0.1", port)
        holder = ports.holder_of(port)
    assert holder.pid is None
    assert holder.text.startswith(f"a connection of pid {os.getpid()} ")


@pytest.mark.parametrize(
    ("uid", "text"),
    [
        (os.geteuid(), "a process that is ending, or is hidden from this user"),
        (NOBODY, f"a process of another user (uid {NOBODY})"),
    ],
)
def test__holder__that_no_process_shows__is_another_user_s_only_by_its_uid(uid: int, text: str) -> None:
    if os.geteuid() not in {0, uid}:
        pytest.skip("only root can give a socket away")
    sender, receiver = socket.socketpair()
    with sender, receiver:
        with socket.create_server(("127.0.0.1", 0)) as server:
            port = server.getsockname()[1]
            os.fchown(server.fileno(), uid, -1)
            # A descriptor on its way stays open, and is in no process.
            socket.send_fds(sender, [b"."], [server.fileno()])
        assert str(ports.holder_of(port)) == text
