"""gRPC calls are forwarded to the leader over TLS, if the interceptor has credentials."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc
import grpc.aio
import pytest
from grpc_health.v1 import health, health_pb2, health_pb2_grpc
from support.certificates import Authority
from support.grpc_servers import SERVING, TinyServer
from testbed.groups import Groups

from quaestor_actors.cluster import Cluster
from quaestor_actors.cluster.aio.calls import LeaderOnlyCalls as AioLeaderOnlyCalls
from quaestor_actors.cluster.calls import LeaderOnlyCalls

SERVICE = "/grpc.health.v1.Health/"
REQUEST = health_pb2.HealthCheckRequest(service="Worker")


@pytest.fixture
def authority(tmp_path: Path) -> Authority:
    """Return an authority for certificates."""
    return Authority(tmp_path)


@pytest.fixture
def follower(groups: Groups, authority: Authority) -> Iterator[Cluster]:
    """Join a group whose leader serves `Worker` over TLS. The follower's own server does not know that service."""
    certificate, key = (Path(file).read_bytes() for file in authority.issue("localhost"))
    with TinyServer(credentials=grpc.ssl_server_credentials([(key, certificate)])) as server:
        groups.start("shop", "leader", metadata={"grpc": f"localhost:{server.port}"}).expect(leads=True)
        with Cluster("shop", "follower") as cluster:
            yield cluster


def test__a_call_is_forwarded_over_tls(follower: Cluster, authority: Authority) -> None:
    credentials = grpc.ssl_channel_credentials(authority.root_pem)
    interceptor = LeaderOnlyCalls(follower, [SERVICE], credentials=credentials)
    with ThreadPoolExecutor(2) as pool:
        server = grpc.server(pool, interceptors=[interceptor])
        health_pb2_grpc.add_HealthServicer_to_server(health.HealthServicer(), server)
        port = server.add_insecure_port("localhost:0")
        server.start()
        with grpc.insecure_channel(f"localhost:{port}") as channel:
            assert health_pb2_grpc.HealthStub(channel).Check(REQUEST, timeout=30).status == SERVING
        server.stop(None).wait()


def test__an_asynchronous_server_forwards_over_tls_too(follower: Cluster, authority: Authority) -> None:
    credentials = grpc.ssl_channel_credentials(authority.root_pem)
    interceptor = AioLeaderOnlyCalls(follower, [SERVICE], credentials=credentials)

    async def ask() -> int:
        server = grpc.aio.server(interceptors=[interceptor])
        health_pb2_grpc.add_HealthServicer_to_server(health.aio.HealthServicer(), server)
        port = server.add_insecure_port("localhost:0")
        await server.start()
        async with grpc.aio.insecure_channel(f"localhost:{port}") as channel:
            answer = await health_pb2_grpc.HealthStub(channel).Check(REQUEST, timeout=30)
        await server.stop(None)
        return int(answer.status)

    assert asyncio.run(ask()) == SERVING
