"""A real balancer with stock servers, servers that fail, and clients that report their calls."""

from __future__ import annotations

import itertools
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial

import grpc
import pytest
from support.grpc_servers import TinyServer, load_response, registration
from support.running_balancer import RunningBalancer
from testbed.waiting import wait_until

from quaestor_actors.adapters.balancing import methods, service_polls
from quaestor_actors.core.balancing.traffic import LocationEjected
from quaestor_actors.core.spec import ServiceSpec
from quaestor_actors.rpc import orca_pb2
from quaestor_actors.rpc.service_discovery_pb2 import DiscoverServicesRequest, PollServiceRequest, SlotRequest
from quaestor_actors.rpc.service_discovery_pb2_grpc import ServiceDiscoveryGrpcStub

DEADLINE_S = 20.0


@pytest.fixture
def stack():
    with ExitStack() as running:
        yield running


def start(stack, servers, **service):
    running = RunningBalancer(services=(ServiceSpec(name="Worker", **service),))
    stack.callback(running.close)
    registrations = [registration(server.port) for server in servers]
    running.register(*registrations)
    running.expect_offered(*registrations)
    stub = ServiceDiscoveryGrpcStub(stack.enter_context(grpc.insecure_channel(f"127.0.0.1:{running.port}")))

    def poll(**fields):
        return stub.PollService(PollServiceRequest(**{"service_name": "Worker", **fields}), timeout=DEADLINE_S)

    return running, poll


class OrcaServer(TinyServer):
    """A stock server that reports its processor's utilisation out of band."""

    def __init__(self, utilization, *, refusals=0):
        super().__init__()
        report = orca_pb2.OrcaLoadReport(cpu_utilization=utilization).SerializeToString()

        calls = itertools.count()

        def stream(_request, context, send):
            if next(calls) < refusals:
                context.abort(grpc.StatusCode.RESOURCE_EXHAUSTED, "busy")
            send(report)

        stream.experimental_non_blocking = True
        handlers = {"StreamCoreMetrics": grpc.unary_stream_rpc_method_handler(stream)}
        service = grpc.method_handlers_generic_handler("xds.service.orca.v3.OpenRcaService", handlers)
        self._server.add_generic_rpc_handlers((service,))


@pytest.mark.parametrize("capacity", [None, 100])
def test__stock_servers_with_orca__are_ranked_only_with_a_configured_capacity(stack, capacity):
    busy, idle = (stack.enter_context(OrcaServer(each)) for each in (0.9, 0.1))
    running, poll = start(stack, [busy, idle], request_capacity=capacity)
    rates = {busy.port: 0.9, idle.port: 0.1}
    wait_until(lambda: {each.port: each.load_rate for each in poll().members} == rates, what="the ORCA reports")
    expected = [[idle.port] if capacity else []] * 4
    wait_until(lambda: [running.top(max_count=1) for _ in range(4)] == expected, what="the ranking")


def test__server_that_reports_failures__comes_last_although_it_is_idle(stack):
    calls = Counter()

    def report(name, *, running):
        calls[name] += 10
        response = load_response(capacity=4, current=running)
        response.answered_requests, response.failed_requests = (
            (0, calls[name]) if name == "broken" else (calls[name], 0)
        )
        return response

    broken = stack.enter_context(TinyServer(report_load=partial(report, "broken", running=0)))
    sound = stack.enter_context(TinyServer(report_load=partial(report, "sound", running=3)))
    running, _ = start(stack, [broken, sound])
    wait_until(lambda: running.top() and running.status_of(registration(broken.port)).share == 0, what="the ejection")
    assert [running.top(max_count=1) for _ in range(40)].count([broken.port]) <= 5
    assert sorted(running.top()) == sorted([sound.port, broken.port])


def test__member_in_slow_start__is_the_best_one_only_for_its_share_of_the_requests(stack):
    old, new = (stack.enter_context(TinyServer(report_load=lambda: load_response(capacity=1000))) for _ in range(2))
    running, _ = start(stack, [old], slow_start_s=1e9)
    running.register(registration(old.port), registration(new.port))
    running.expect_offered(registration(new.port))
    assert 0 < [running.top(max_count=1) for _ in range(200)].count([new.port]) < 50


def test__poll__is_held_until_the_report_of_another_client_ejects_a_member(stack, monkeypatch):
    monkeypatch.setattr(service_polls, "MAX_LONG_POLL_S", 3600)
    broken, sound = (stack.enter_context(TinyServer()) for _ in range(2))
    running, poll = start(stack, [broken, sound])
    held = stack.enter_context(ThreadPoolExecutor(1)).submit(poll, version=poll().version)
    wait_until(lambda: running.balancer._engine._polls._waiting, what="the request")
    host = registration(broken.port).location.host_name
    counts = ((broken.port, 20), (sound.port, 0), (1, 20))
    poll(client_id="a", calls=[{"host_name": host, "port": port, "ended": 20, "failed": n} for port, n in counts])
    assert [(each.port, each.share) for each in held.result().members if each.HasField("share")] == [(broken.port, 0)]
    assert [each.registration.location.port for each in running.heard.items if isinstance(each, LocationEjected)] == [
        broken.port
    ]


@pytest.mark.parametrize("knows_grpc", [True, False], ids=["on arrival", "on threads"])
def test__poll_without_news__is_answered_nevertheless(stack, monkeypatch, knows_grpc):
    monkeypatch.setattr(service_polls, "MAX_LONG_POLL_S", 0.05)
    if not knows_grpc:
        monkeypatch.setattr(methods, "GRPC_INTERNALS", None)
    _, poll = start(stack, [stack.enter_context(TinyServer())], affinity_key="user")
    first = poll()
    assert (poll(version=first.version), first.affinity_key, len(first.members)) == (first, "user", 1)
    with pytest.raises(grpc.RpcError, match="client_id must be at most 1024 characters"):
        poll(client_id="a" * 1025)


@pytest.mark.parametrize("method", ["DiscoverServices", "DiscoverTopServices", "PollService"])
def test__registry_knows_only_some_services__requests_for_the_others_are_refused(stack, method):
    running = RunningBalancer()
    stack.callback(running.close)
    one = registration(stack.enter_context(TinyServer(report_load=load_response)).port)
    running.balancer.change_registrations(added=[one], removed=())
    running.expect_offered(one)
    stub = ServiceDiscoveryGrpcStub(stack.enter_context(grpc.insecure_channel(f"127.0.0.1:{running.port}")))
    ask, request = getattr(stub, method), PollServiceRequest if method == "PollService" else DiscoverServicesRequest
    assert f"port: {one.location.port}" in str(ask(request(service_name="Worker"), timeout=DEADLINE_S))
    with pytest.raises(grpc.RpcError, match="UNAVAILABLE"):
        ask(request(service_name="Late"), timeout=DEADLINE_S)


def test__poll_before_the_first_view__is_refused_so_that_the_client_keeps_its_locations(stack):
    running = RunningBalancer()
    stack.callback(running.close)
    stub = ServiceDiscoveryGrpcStub(stack.enter_context(grpc.insecure_channel(f"127.0.0.1:{running.port}")))
    with pytest.raises(grpc.RpcError, match="does not know the locations"):
        stub.PollService(PollServiceRequest(service_name="Worker"), timeout=DEADLINE_S)


@pytest.mark.long
def test__server_that_refuses_its_first_orca_stream__is_asked_again(stack):
    _, poll = start(stack, [stack.enter_context(OrcaServer(0.9, refusals=1))])
    wait_until(lambda: poll().members[0].load_rate == 0.9, what="the ORCA report")


def test__call_that_a_client_reports_to_the_queue_and_in_its_poll__counts_once(stack):
    server = TinyServer()
    stack.callback(server.stop)
    running, poll = start(stack, [server], has_queue=True, request_capacity=1)
    stub = ServiceDiscoveryGrpcStub(stack.enter_context(grpc.insecure_channel(f"127.0.0.1:{running.port}")))
    requests = [SlotRequest(service_name="Worker", call=1), SlotRequest(call=1, end=SlotRequest.FAILED)]
    assert [each.address for each in stub.TakeSlots(iter(requests), timeout=DEADLINE_S)] == [f"localhost:{server.port}"]
    wait_until(lambda: running.status_of(registration(server.port)).errors.total_calls.ended, what="the count")
    poll(client_id="old", calls=[{"host_name": "localhost", "port": server.port, "ended": 1, "failed": 1}])
    assert running.status_of(registration(server.port)).errors.total_calls == (1, 1)
