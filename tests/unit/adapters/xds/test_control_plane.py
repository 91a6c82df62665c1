"""The control plane of a running balancer, message by message. `tests/e2e/xds` has real clients."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import grpc
import pytest
from envoy.config.cluster.v3 import cluster_pb2
from envoy.service.discovery.v3 import discovery_pb2
from envoy.service.load_stats.v3 import lrs_pb2
from support.ads_client import AdsClient
from support.certificates import Authority
from support.grpc_servers import NOT_SERVING, SERVING, TinyServer, load_response, registration
from support.running_balancer import RunningBalancer
from testbed.ports import free_port
from testbed.waiting import wait_until

from quaestor_actors.adapters.xds.call_reports import MAX_REPORT_ENTRIES, MIN_DELAY_BETWEEN_REPORTS_S
from quaestor_actors.core.spec import XdsSpec
from quaestor_actors.core.xds.clients import Rejection, XdsRejected
from quaestor_actors.core.xds.stream import ResourceKind

Start = Callable[..., RunningBalancer]


@pytest.fixture
def port() -> int:
    return free_port()


@pytest.fixture
def start(port: int) -> Iterator[Start]:
    with ExitStack() as stack:

        def run(**spec: Any) -> RunningBalancer:
            running = RunningBalancer(xds=XdsSpec(port=port), **spec)
            stack.callback(running.close)
            return running

        yield run


@pytest.fixture
def servers() -> Iterator[list[TinyServer]]:
    with ExitStack() as stack:
        yield [stack.enter_context(TinyServer(report_load=load_response)) for _ in range(2)]


def test__client__follows_the_health_of_members(start: Start, servers: list[TinyServer], port: int) -> None:
    first, second = servers
    balancer = start()
    with AdsClient(port) as client:
        client.follow(ResourceKind.ENDPOINTS, "Worker", "None")
        balancer.register(registration(first.port), registration(second.port))
        # The addresses of members take a moment longer.
        assert client.ports() == {"None": set()}
        assert client.ports() == {"Worker": {first.port, second.port}}
        first.set("Worker", NOT_SERVING)
        assert client.ports() == {"Worker": {second.port}}
        first.set("Worker", SERVING)
        assert client.ports() == {"Worker": {first.port, second.port}}
        balancer.register()
        assert client.ports() == {"Worker": set()}


def test__restarted_balancer__says_nothing_before_it_knows_the_members(
    start: Start, servers: list[TinyServer], port: int
) -> None:
    balancer = start()
    with AdsClient(port) as client:
        client.follow(ResourceKind.ENDPOINTS, "Worker")
        client.follow(ResourceKind.LISTENER, "Worker")
        # The listener does not depend on the members.
        assert client.receive().type_url.endswith("Listener")
        balancer.register(*(registration(server.port) for server in servers))
        assert client.ports() == {"Worker": {server.port for server in servers}}


def test__registry_knows_only_some_services__clients_keep_the_members_of_the_others(
    start: Start, servers: list[TinyServer], port: int
) -> None:
    known, late = registration(servers[0].port), registration(servers[1].port, service="Late")
    servers[1].set("Late", SERVING)
    balancer = start()
    with AdsClient(port) as client:
        client.follow(ResourceKind.ENDPOINTS, "Worker", "Late")
        balancer.balancer.change_registrations(added=[known], removed=())
        assert client.ports() == {"Worker": {known.location.port}}
        balancer.register(known, late)
        assert client.ports() == {"Late": {late.location.port}}


def test__registry_knows_only_some_services__only_a_new_client_gets_the_list_of_clusters(
    start: Start, servers: list[TinyServer], port: int
) -> None:
    balancer = start()
    with AdsClient(port) as old, AdsClient(port) as new:
        old.follow(ResourceKind.CLUSTER, version="of the last balancer")
        new.follow(ResourceKind.CLUSTER)
        balancer.balancer.change_registrations(added=[registration(servers[0].port)], removed=())
        assert len(new.receive().resources) == 1
        # Responses about clusters come first.
        old.follow(ResourceKind.LISTENER, "Worker")
        assert old.receive().type_url.endswith("Listener")
        balancer.register(registration(servers[0].port))
        assert len(old.receive().resources) == 1


def test__location_gets_another_incarnation__clients_keep_it(
    start: Start, servers: list[TinyServer], port: int
) -> None:
    """A new supervisor announces another one for a member that has taken over a shared port."""
    first, second = servers
    balancer = start()
    balancer.register(registration(first.port))
    with AdsClient(port) as client:
        client.follow(ResourceKind.ENDPOINTS, "Worker")
        assert client.ports() == {"Worker": {first.port}}
        balancer.register(renewed := registration(first.port, incarnation=2))
        balancer.expect_offered(renewed)
        balancer.register(renewed, registration(second.port))
        while (ports := client.ports()["Worker"]) != {first.port, second.port}:
            assert ports == {first.port}


def test__rejection__is_reported_and_shown(start: Start, port: int) -> None:
    balancer = start()
    balancer.register()
    with AdsClient(port) as client:
        client.follow(ResourceKind.CLUSTER, "Worker")
        client.receive(error="no such policy")
        (rejected,) = wait_until(
            lambda: [item for item in balancer.heard.items if isinstance(item, XdsRejected)], 10, "the rejection"
        )
        assert rejected.rejection == Rejection(kind="cluster", resource="Worker", reason="no such policy")
        (shown,) = balancer.balancer.list_xds_clients()
        assert (shown.node_id, shown.services, shown.is_current) == ("test", ("Worker",), False)
        assert shown.rejections == (rejected.rejection,)
    wait_until(lambda: not balancer.balancer.list_xds_clients(), 10, "the client to be gone")


@pytest.mark.parametrize("request_", [discovery_pb2.DiscoveryRequest(), b"\xff"], ids=["no type", "no message"])
def test__wrong_request__ends_the_stream(start: Start, port: int, request_: Any) -> None:
    start()
    with grpc.insecure_channel(f"127.0.0.1:{port}") as channel:
        stream = channel.stream_stream(
            "/envoy.service.discovery.v3.AggregatedDiscoveryService/StreamAggregatedResources"
        )(iter([request_ if isinstance(request_, bytes) else request_.SerializeToString()]), timeout=10)
        assert stream.code() is grpc.StatusCode.INVALID_ARGUMENT


def test__limits__fit_into_a_signed_number(start: Start, port: int) -> None:
    start().register()
    with AdsClient(port, user_agent="gRPC Java") as client:
        client.follow(ResourceKind.CLUSTER, "Worker")
        (limits,) = cluster_pb2.Cluster.FromString(client.receive().resources[0].value).circuit_breakers.thresholds
    assert limits.max_requests.value == 2**31 - 1


def test__reports_of_calls__are_read_slowly_and_in_part(start: Start, servers: list[TinyServer], port: int) -> None:
    balancer, one = start(), registration(servers[0].port)
    balancer.register(one)
    with AdsClient(port) as client:
        client.follow(ResourceKind.ENDPOINTS, "Worker")
        client.ports()
    report = lrs_pb2.LoadStatsRequest()
    report.cluster_stats.add(cluster_name="Unknown").upstream_locality_stats.add(total_error_requests=1)
    entries = report.cluster_stats.add(cluster_name="Worker").upstream_locality_stats
    for _ in range(2 * MAX_REPORT_ENTRIES):
        entries.add(total_successful_requests=1).locality.zone = f"127.0.0.1:{servers[0].port}"
    requests = [b"", report.SerializeToString(), b"", b"\xff"]
    with grpc.insecure_channel(f"127.0.0.1:{port}") as channel:
        began = time.monotonic()
        method = channel.stream_stream("/envoy.service.load_stats.v3.LoadReportingService/StreamLoadStats")
        stream = method(iter(requests), timeout=10)
        assert lrs_pb2.LoadStatsResponse.FromString(next(stream)).send_all_clusters
        assert stream.code() is grpc.StatusCode.INVALID_ARGUMENT
        assert time.monotonic() - began >= 2 * MIN_DELAY_BETWEEN_REPORTS_S
    status = balancer.status_of(one)
    assert status is not None
    assert status.errors.total_calls == (MAX_REPORT_ENTRIES - 1, 0)


def test__client_with_a_certificate__is_served(start: Start, port: int, tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    certificate, key = authority.issue("localhost")
    balancer = start(
        host_name="localhost",
        certificate=certificate,
        private_key_file=key,
        enforce_mutual_tls=True,
        ca_certificate_file=authority.root_file,
    )
    balancer.register()
    roots = authority.root_pem
    with AdsClient(port, credentials=grpc.ssl_channel_credentials(roots)) as client:
        client.follow(ResourceKind.ENDPOINTS, "Worker")
        assert client.status() is grpc.StatusCode.UNAVAILABLE
    known = grpc.ssl_channel_credentials(roots, Path(key).read_bytes(), Path(certificate).read_bytes())
    with AdsClient(port, credentials=known) as client:
        client.follow(ResourceKind.ENDPOINTS, "Worker")
        assert client.ports() == {"Worker": set()}
