"""Clients, services and locations that come and go leave nothing in a balancer."""

from __future__ import annotations

import gc
import threading
from contextlib import ExitStack
from dataclasses import replace

import dns.message
import dns.query
import grpc
import psutil
import pytest
from envoy.service.load_stats.v3 import lrs_pb2
from support.ads_client import AdsClient
from support.census import find_mentions
from support.grpc_servers import SERVING, TinyServer, load_response, registration
from support.running_balancer import DEADLINE_S, RunningBalancer
from testbed.ports import free_port
from testbed.waiting import wait_until

from quaestor_actors.adapters.xds import control_plane
from quaestor_actors.client import Balancers, balanced_channel, host_calls, service_watch
from quaestor_actors.core.location import ClientTls
from quaestor_actors.core.spec import DnsSpec, XdsSpec
from quaestor_actors.core.xds.stream import ResourceKind

HEALTH_CHECK = "/grpc.health.v1.Health/Check"
LOAD_STATS = "/envoy.service.load_stats.v3.LoadReportingService/StreamLoadStats"


@pytest.fixture
def stack(monkeypatch):
    monkeypatch.setattr(control_plane, "WEIGHT_UPDATE_INTERVAL_S", 0.02)
    with ExitStack() as running:
        yield running


class Site:
    """A balancer with xDS and DNS, and a server for its services."""

    def __init__(self, stack):
        self.xds_port, self.dns_port = free_port(), free_port()
        self.server = stack.enter_context(TinyServer(report_load=load_response))
        self.server.set("", SERVING)
        self.running = RunningBalancer(xds=XdsSpec(port=self.xds_port), dns=DnsSpec(port=self.dns_port))
        stack.callback(self.running.close)

    def offer(self, scope):
        one = registration(self.server.port, scope=scope)
        tls = replace(
            registration(self.server.port, scope=scope, use_tls=True),
            tls=ClientTls(ca_certificate_file=f"/{scope}.pem"),
        )
        self.running.register(one, tls)
        self.running.expect_offered(one)

    def use(self, scope):
        """Have each kind of client come, use the service of a scope, and go."""
        service = f"{scope}/Worker"
        assert self.running.top(scope=scope, max_count=1) == self.running.all(scope=scope) == [self.server.port]
        question = dns.message.make_query(f"Worker.{scope}.quaestor", "SRV")
        for ask in (dns.query.udp, dns.query.tcp):
            assert ask(question, "127.0.0.1", port=self.dns_port, timeout=DEADLINE_S).answer
        with AdsClient(self.xds_port) as client:
            client.follow(ResourceKind.ENDPOINTS, service)
            assert client.ports() == {service: {self.server.port}}
        report = lrs_pb2.LoadStatsRequest()
        report.cluster_stats.add(cluster_name=service).upstream_locality_stats.add(total_requests_in_progress=1)
        with grpc.insecure_channel(f"127.0.0.1:{self.xds_port}") as channel:
            assert next(channel.stream_stream(LOAD_STATS)(iter([report.SerializeToString()] * 2), timeout=DEADLINE_S))
        with (
            Balancers([f"127.0.0.1:{self.running.port}"], scope=scope) as balancers,
            balanced_channel("Worker", balancers) as ours,
        ):
            assert ours.unary_unary(HEALTH_CHECK)(b"", timeout=DEADLINE_S)

    def find_mentions(self, word):
        gc.collect()
        self.running.heard.items.clear()
        # The counts of a service's last calls are kept for a time, for the comparison with its next version.
        return [each for each in find_mentions(self.running.balancer, word) if "_departed" not in each]


def test__services_and_their_clients_come_and_go__no_entry_or_socket_stays(stack):
    site = Site(stack)
    sockets = len(psutil.Process().net_connections())
    for number in range(3):
        site.offer(f"Gone{number}")
        site.use(f"Gone{number}")
    assert site.find_mentions("Gone2")
    site.running.register()
    wait_until(lambda: not site.find_mentions("Gone"), what="the entries to go")
    # Both ends of the test's own connection to the balancer stay.
    wait_until(lambda: len(psutil.Process().net_connections()) <= sockets + 2, what="the sockets to close")


def test__client_of_all_services__keeps_one_without_members_for_a_limited_time(stack, monkeypatch):
    site = Site(stack)
    site.offer("Gone")
    with AdsClient(site.xds_port) as client:
        client.follow(ResourceKind.CLUSTER)
        assert len(client.receive().resources) == 1
        client.follow(ResourceKind.ENDPOINTS, "Gone/Worker")
        assert client.ports() == {"Gone/Worker": {site.server.port}}
        site.running.register()
        assert client.ports() == {"Gone/Worker": set()}
        monkeypatch.setattr(control_plane, "UNREGISTERED_SERVICE_RETENTION_S", 0.0)
        assert not client.receive().resources


def test__closed_channel__leaves_no_watch_thread_or_shared_table(stack, monkeypatch, tmp_path):
    monkeypatch.setattr(service_watch, "IDLE_TIMEOUT_S", 0.0)
    monkeypatch.setattr(host_calls, "SHARED_MEMORY_DIRECTORY", tmp_path)
    site = Site(stack)
    balancers = stack.enter_context(Balancers([f"127.0.0.1:{site.running.port}"], scope="Gone"))
    site.offer("Gone")
    with balanced_channel("Worker", balancers) as channel:
        grpc.channel_ready_future(channel).result(DEADLINE_S)
        assert find_mentions(channel, "Worker")
    del channel
    site.running.register()
    wait_until(lambda: not any(each.name == "watch Worker" for each in threading.enumerate()), what="the thread's end")
    wait_until(lambda: gc.collect() >= 0 and not find_mentions(balancers, "Worker"), what="the watch to go")
    assert [list(each.iterdir()) for each in tmp_path.iterdir()] == [[]]
