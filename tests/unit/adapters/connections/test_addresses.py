"""The addresses of locations, with real sockets and the name service of this machine."""

from __future__ import annotations

import asyncio
import socket
import threading
from collections.abc import Iterator

import pytest
from testbed.ports import free_port

from quaestor_actors.adapters.connections import addresses
from quaestor_actors.adapters.connections.addresses import AddressResolver


@pytest.fixture
def server() -> Iterator[socket.socket]:
    """Listen on the second address of localhost alone."""
    with socket.create_server(("::1", free_port()), family=socket.AF_INET6) as server:
        yield server


def port_of(server: socket.socket) -> int:
    port: int = server.getsockname()[1]
    return port


@pytest.mark.parametrize("literal", ["192.0.2.7", "2001:db8::7"])
def test__a_literal_address__is_returned_as_it_is(literal: str) -> None:
    assert asyncio.run(AddressResolver().resolve(literal, 1)) == literal


def test__a_name_with_two_addresses__gets_the_one_that_accepts_connections(server: socket.socket) -> None:
    assert asyncio.run(AddressResolver().resolve("localhost", port_of(server))) == "::1"


def test__a_server_that_came_back_on_another_address__is_found_there(server: socket.socket) -> None:
    async def story() -> list[str]:
        known, port = AddressResolver(), port_of(server)
        found = [await known.resolve("localhost", port)]
        server.close()
        with socket.create_server(("127.0.0.1", port)):
            found.append(await known.resolve("localhost", port))
            known.forget("localhost", port)
            found.append(await known.resolve("localhost", port))
        return found

    assert asyncio.run(story()) == ["::1", "::1", "127.0.0.1"]


def test__the_last_look_is_old__the_address_is_returned_and_looked_up_again(
    server: socket.socket, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(addresses, "ADDRESS_TTL_S", 0)

    async def story() -> list[str]:
        known, port = AddressResolver(), port_of(server)
        found = [await known.resolve("localhost", port)]
        server.close()
        with socket.create_server(("127.0.0.1", port)):
            found.append(await known.resolve("localhost", port))
            await asyncio.gather(*known._lookups.values())
            found.append(await known.resolve("localhost", port))
        return found

    assert asyncio.run(story()) == ["::1", "::1", "127.0.0.1"]


@pytest.mark.parametrize(
    ("name", "reason"), [("no-such-host.invalid", "not known|failure in name"), ("localhost", "Connection refused")]
)
def test__no_usable_address__the_reason_is_raised_and_logged_once(
    name: str, reason: str, caplog: pytest.LogCaptureFixture
) -> None:
    async def story() -> None:
        known, port = AddressResolver(), free_port()
        for _ in range(2):
            with pytest.raises(OSError, match=reason):
                await known.resolve(name, port)

    asyncio.run(story())
    assert [record.args[0] for record in caplog.records] == [name]


def test__no_usable_address__the_next_question_tries_again(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(addresses, "FAILED_LOOKUP_TTL_S", 0)

    async def story() -> str:
        known, port = AddressResolver(), free_port()
        with pytest.raises(OSError, match="refused"):
            await known.resolve("localhost", port)
        with socket.create_server(("127.0.0.1", port)):
            return await known.resolve("localhost", port)

    assert asyncio.run(story()) == "127.0.0.1"


def test__addresses_that_were_not_used_for_long__are_forgotten(
    server: socket.socket, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(addresses, "UNUSED_EXPIRY_S", 0)

    async def story() -> int:
        known = AddressResolver()
        with socket.create_server(("127.0.0.1", 0)) as other:
            for each in (server, other):
                await known.resolve("localhost", port_of(each))
        return len(known._found)

    assert asyncio.run(story()) == 1


def test__the_name_service_hangs__the_loop_ends_nevertheless(monkeypatch: pytest.MonkeyPatch) -> None:
    answers = threading.Event()
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: answers.wait())

    async def story() -> None:
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0.001):
                await AddressResolver().resolve("db", 5432)

    asyncio.run(story())
    answers.set()
