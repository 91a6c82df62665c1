"""Whether a server is alive, whatever it answers, and why it cannot be connected to."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from contextlib import closing, contextmanager
from datetime import timedelta
from pathlib import Path

import grpc
import grpc.aio
import pytest
from support.certificates import Authority
from support.grpc_servers import Heard, TinyServer, reserved_port

from quaestor_actors.adapters.connections.event_loop import LoopThread
from quaestor_actors.adapters.connections.server_connection import (
    ServerTarget,
    connect,
    explain_connection_failure,
    is_server_responsive,
)
from quaestor_actors.errors import OperationError


@pytest.fixture
def loop() -> Iterator[LoopThread]:
    heard = Heard()
    thread = LoopThread(name="test", on_crash=heard)
    thread.start()
    yield thread
    thread.stop()
    assert heard.items == []


def answers(loop: LoopThread, server: ServerTarget, *, timeout_s: float = 10.0) -> bool:
    return loop.call(is_server_responsive(server, timeout_s=timeout_s)).result(20)


@contextmanager
def tls_server(folder: Path) -> Iterator[tuple[TinyServer, Authority]]:
    authority = Authority(folder)
    certificate, key = authority.issue("localhost")
    pair = (Path(key).read_bytes(), Path(certificate).read_bytes())
    with TinyServer(credentials=grpc.ssl_server_credentials([pair])) as server:
        yield server, authority


def test__server__answers(loop: LoopThread) -> None:
    with TinyServer(has_health=False) as server:
        assert answers(loop, (f"localhost:{server.port}", None))


def test__server_with_tls__answers_whether_it_is_trusted_or_not(loop: LoopThread, tmp_path: Path) -> None:
    (tmp_path / "other").mkdir()
    with tls_server(tmp_path) as (server, authority):
        for known in (authority, Authority(tmp_path / "other")):
            credentials = grpc.ssl_channel_credentials(known.root_pem)
            assert answers(loop, (f"localhost:{server.port}", lambda found=credentials: found))


def test__port_that_only_the_kernel_answers_for__does_not_answer(loop: LoopThread) -> None:
    with closing(socket.create_server(("127.0.0.1", 0))) as mute:
        assert not answers(loop, (f"127.0.0.1:{mute.getsockname()[1]}", None), timeout_s=0.2)


def test__refused_connection__counts_as_an_answer(loop: LoopThread) -> None:
    with reserved_port() as port:
        assert answers(loop, (f"127.0.0.1:{port}", None))


def test__own_files_are_unusable__server_counts_as_alive(loop: LoopThread) -> None:
    def broken() -> grpc.ChannelCredentials:
        raise OperationError("there is no such file")

    assert answers(loop, ("localhost:1", broken))


def failure(loop: LoopThread, server: ServerTarget) -> str | None:
    """Return why a server cannot be connected to."""

    async def fail() -> str | None:
        async with connect(server) as channel:
            try:
                await channel.unary_unary("/some.Service/Method")(b"", timeout=10)
            except grpc.aio.AioRpcError as error:
                return explain_connection_failure(channel, error)
        raise AssertionError("the call has succeeded")

    return loop.call(fail()).result(20)


def test__untrusted_certificate__is_named_as_the_cause(loop: LoopThread, tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    certificate, key = authority.issue("localhost", valid_for=timedelta(hours=-1))
    pair = (Path(key).read_bytes(), Path(certificate).read_bytes())
    credentials = grpc.ssl_channel_credentials(authority.root_pem)
    with TinyServer(credentials=grpc.ssl_server_credentials([pair])) as server:
        cause = failure(loop, (f"localhost:{server.port}", lambda: credentials))
    assert (cause or "").startswith("CERTIFICATE_VERIFY_FAILED")


def test__server_without_tls__is_named_as_the_cause(loop: LoopThread) -> None:
    with TinyServer() as server:
        assert failure(loop, (f"localhost:{server.port}", grpc.ssl_channel_credentials)) == "WRONG_VERSION_NUMBER"


def test__refused_connection__is_the_cause(loop: LoopThread) -> None:
    with reserved_port() as port:
        assert failure(loop, (f"127.0.0.1:{port}", None)) == "Connection refused"


def test__refusal__is_no_sign_of_life_for_a_balancer(loop: LoopThread) -> None:
    with reserved_port() as port:
        server = f"127.0.0.1:{port}", None
        assert answers(loop, server)
        assert not loop.call(is_server_responsive(server, timeout_s=10, must_accept=True)).result(20)
