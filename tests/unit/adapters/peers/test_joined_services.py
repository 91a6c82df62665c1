"""What a cluster hears from the peers daemon: lists in parts, daemons of other versions, and daemons that end."""

from __future__ import annotations

import asyncio
import json
import socket
from collections.abc import Iterator
from pathlib import Path

import pytest

from quaestor_actors.adapters.peers.group_metrics import GroupMetricsClient
from quaestor_actors.adapters.peers.joined_services import GroupServiceSubscription
from quaestor_actors.core.location import ClientTls, Location

GREETER = {
    "service": "Greeter",
    "scope": "",
    "host": "localhost",
    "port": 5161,
    "tls": True,
    "member": "shop/a",
    "pid": 7,
}
TLS = ClientTls(ca_certificate_file="/ca.pem")


@pytest.fixture
def door(tmp_path: Path) -> Iterator[socket.socket]:
    """Listen in the place of the daemon."""
    with socket.socket(socket.AF_UNIX) as listening:
        listening.bind(str(tmp_path / "socket"))
        listening.listen()
        yield listening


@pytest.fixture
def daemon(door: socket.socket, tmp_path: Path) -> Iterator[tuple[socket.socket, GroupServiceSubscription]]:
    """Return both ends of a connection."""
    services = GroupServiceSubscription(str(tmp_path), {"Greeter": TLS})
    connected, _ = door.accept()
    with connected:
        assert connected.recv(100) == b'{"services":{}}\n'
        yield connected, services
    services.close()


def test__list__arrives_in_parts_and_the_newest_one_counts(
    daemon: tuple[socket.socket, GroupServiceSubscription],
) -> None:
    connected, services = daemon
    first, second = json.dumps({"services": []}), json.dumps({"services": [GREETER]})
    connected.sendall(f"{first}\n{second}".encode())
    assert services.read() == ()
    connected.sendall(b'\n{"news of a later version": {}}\n')
    found = services.read()
    assert found is not None
    ((registration, member),) = found
    assert registration.location == Location(service_name="Greeter", host_name="localhost", port=5161, use_tls=True)
    assert (registration.incarnation, registration.tls, registration.is_local, member) == (7, TLS, True, "shop/a")
    connected.sendall(b'{"services"')
    assert services.read() is None


def test__daemon_that_ends__is_noticed(daemon: tuple[socket.socket, GroupServiceSubscription]) -> None:
    connected, services = daemon
    connected.close()
    with pytest.raises(ConnectionError, match="the peers daemon has ended"):
        services.read()


@pytest.mark.parametrize("line", [b'{"services": [{"service": "Greeter"}]}', b"{", b"[]"])
def test__unknown_list__is_refused(daemon: tuple[socket.socket, GroupServiceSubscription], line: bytes) -> None:
    connected, services = daemon
    connected.sendall(line + b"\n")
    with pytest.raises(ValueError):  # noqa: PT011 - the text of some comes from the JSON reader
        services.read()


@pytest.mark.parametrize("answer", [b"", b'{"shown"', b'{"refused": {"kind": "input", "reason": "another user"}}\n'])
def test__metrics__without_a_usable_answer__have_no_groups(door: socket.socket, tmp_path: Path, answer: bytes) -> None:
    async def page() -> str:
        asked = asyncio.create_task(GroupMetricsClient(str(tmp_path)).fetch_metrics())
        door.settimeout(0.0)
        connected, _ = await asyncio.get_running_loop().sock_accept(door)
        with connected:
            connected.sendall(answer)
        return await asked

    assert asyncio.run(page()) == ""


def test__metrics__of_a_daemon_that_hangs__do_not_wait_again(door: socket.socket, tmp_path: Path) -> None:
    async def pages() -> list[str]:
        groups = GroupMetricsClient(str(tmp_path))
        return [await groups.fetch_metrics() for _ in range(3)]

    assert asyncio.run(pages()) == ["", "", ""]
    # There was only one question.
    door.accept()[0].close()
    door.settimeout(0.0)
    with pytest.raises(BlockingIOError):
        door.accept()
