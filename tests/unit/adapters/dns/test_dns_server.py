"""The DNS server of a real balancer: its sockets, and servers that speak no gRPC."""

from __future__ import annotations

import asyncio
import os
import shutil
import socket
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import replace
from typing import Any
from unittest.mock import Mock

import dns.message
import dns.query
import dns.rcode
import grpc
import pytest
from grpc_health.v1 import health_pb2_grpc
from support.grpc_servers import TinyServer, load_response, registration
from support.python_path import build_python_path
from support.running_balancer import DEADLINE_S, RunningBalancer
from testbed.ports import free_port
from testbed.waiting import wait_until
from unit.adapters.plain_servers import AnswerServer

from quaestor_actors.adapters.dns import answers, server
from quaestor_actors.adapters.health import grpc_health, location_watch
from quaestor_actors.adapters.health.plain_probes import CheckResult, check_tcp_connect
from quaestor_actors.core.spec import DnsSpec
from quaestor_actors.errors import ConflictError, OperationError


class Asked:
    """A balancer with DNS."""

    def __init__(self, port: int | None = None, **spec: Any) -> None:
        self.port = port or free_port()
        self.running = RunningBalancer(dns=DnsSpec(port=self.port), **spec)

    def code(self, service: str, kind: str = "SRV") -> dns.rcode.Rcode:
        question = dns.message.make_query(f"{service}.quaestor", kind)
        return dns.query.udp(question, "127.0.0.1", port=self.port, timeout=DEADLINE_S).rcode()

    def ports(self, service: str, *, by_tcp: bool = False) -> list[int]:
        """Return the ports of the locations of a service, in the order of the answer."""
        ask = dns.query.tcp if by_tcp else dns.query.udp
        question = dns.message.make_query(f"{service}.quaestor", "SRV")
        answer = ask(question, "127.0.0.1", port=self.port, timeout=DEADLINE_S)
        assert answer.rcode() == dns.rcode.NOERROR
        return [record.port for rrset in answer.answer for record in rrset]


@pytest.fixture
def start() -> Iterator[Callable[..., Asked]]:
    with ExitStack() as stack:

        def run(port: int | None = None, **spec: Any) -> Asked:
            asked = Asked(port, **spec)
            stack.callback(asked.running.close)
            return asked

        yield run


Start = Callable[..., Asked]


def test__grpc_servers__the_least_loaded_is_first_and_those_that_do_not_serve_are_missing(start: Start) -> None:
    asked = start()
    with (
        TinyServer(report_load=lambda: load_response(capacity=10, current=8)) as busy,
        TinyServer(report_load=lambda: load_response(capacity=10)) as idle,
        TinyServer() as without_load,
    ):
        servers = [registration(each.port) for each in (busy, idle, without_load)]
        asked.running.register(*servers)
        asked.running.expect_offered(*servers)
        for by_tcp in (False, True):
            found = asked.ports("Worker", by_tcp=by_tcp)
            assert found[0] == idle.port
            assert sorted(found) == sorted(each.port for each in (busy, idle, without_load))
        idle.set("Worker", 2)
        asked.running.expect_withheld(servers[1])
        assert idle.port not in asked.ports("Worker")


def test__another_protocol__dns_alone_names_the_server_while_it_accepts_connections(
    start: Start, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(location_watch, "TCP_CHECK_INTERVAL_S", 0.001)
    asked = start()
    with AnswerServer(awaits_request=False) as database:
        one = registration(database.port, service="orders-db")
        asked.running.register(one)
        wait_until(lambda: asked.ports("orders-db") == [database.port])
        assert "speaks no gRPC" in asked.running.expect_withheld(one)
        assert asked.running.all("orders-db") == asked.running.top("orders-db") == []
    wait_until(lambda: asked.ports("orders-db") == [])
    wait_until(lambda: "refused" in asked.running.expect_withheld(one))
    with AnswerServer(port=database.port, awaits_request=False):
        wait_until(lambda: asked.ports("orders-db") == [database.port])


def test__new_balancer_and_a_silent_server__its_service_fails_until_it_is_checked_by_tcp(
    start: Start, monkeypatch: pytest.MonkeyPatch
) -> None:
    has_begun, may_end = threading.Event(), threading.Event()

    async def check_slowly(host_name: str, port: int, **_: float) -> CheckResult:
        has_begun.set()
        await asyncio.to_thread(may_end.wait, DEADLINE_S)
        return await check_tcp_connect(host_name, port, timeout_s=DEADLINE_S)

    monkeypatch.setattr(location_watch, "check_tcp_connect", check_slowly)
    monkeypatch.setattr(answers, "INITIAL_CHECKS_TIMEOUT_S", 0.001)
    monkeypatch.setattr(grpc_health, "MIN_LIVENESS_TIMEOUT_S", 0.01)
    asked = start(response_timeout_s=0.05)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        port = silent.getsockname()[1]
        asked.running.register(registration(port, service="web"))
        assert has_begun.wait(DEADLINE_S)
        codes = [asked.code("web", "SRV"), asked.code("web", "A"), asked.code("other")]
        may_end.set()
        assert codes == [dns.rcode.SERVFAIL, dns.rcode.SERVFAIL, dns.rcode.NXDOMAIN]
        wait_until(lambda: asked.code("web") == dns.rcode.NOERROR)
        assert asked.ports("web") == [port]


def test__registry_knows_only_some_services__the_other_names_fail(start: Start) -> None:
    asked = start()
    with TinyServer() as worker:
        asked.running.balancer.change_registrations(added=[registration(worker.port)], removed=())
        asked.running.expect_offered(registration(worker.port))
        assert (asked.ports("Worker"), asked.code("late")) == ([worker.port], dns.rcode.SERVFAIL)
        asked.running.register(registration(worker.port))
        wait_until(lambda: asked.code("late") == dns.rcode.NXDOMAIN)


def test__a_web_server_that_speaks_http2__dns_names_it(start: Start) -> None:
    asked, web = start(), grpc.server(ThreadPoolExecutor())
    health_pb2_grpc.add_HealthServicer_to_server(_WebServer(), web)
    port = web.add_insecure_port("127.0.0.1:0")
    web.start()
    asked.running.register(registration(port))
    wait_until(lambda: asked.ports("Worker") == [port])
    web.stop(None).wait()


class _WebServer(health_pb2_grpc.HealthServicer):  # type: ignore[misc] # grpc_health has no types
    """Answers like gRPC's client does for a web server that allows no POST."""

    def Check(self, _request: Any, context: grpc.ServicerContext) -> None:
        context.abort(grpc.StatusCode.UNKNOWN, "Received http2 header with status: 405")

    Watch = Check


def test__a_grpc_server_that_does_not_serve__dns_does_not_name_it(start: Start) -> None:
    asked = start()
    with TinyServer() as server:
        server.set("Worker", 2)
        one = registration(server.port)
        asked.running.register(one)
        assert "NOT_SERVING" in asked.running.expect_withheld(one)
        assert asked.ports("Worker") == []


def test__another_protocol__the_server_hears_little_of_grpc(start: Start, monkeypatch: pytest.MonkeyPatch) -> None:
    by_tcp, by_grpc = Mock(wraps=location_watch.check_tcp_connect), Mock(wraps=grpc_health.connect)
    monkeypatch.setattr(location_watch, "check_tcp_connect", by_tcp)
    monkeypatch.setattr(location_watch, "TCP_CHECK_INTERVAL_S", 0.001)
    monkeypatch.setattr(location_watch, "GRPC_RETRY_DELAYS_S", (60.0, 60.0))
    monkeypatch.setattr(grpc_health, "connect", by_grpc)
    asked = start()
    with AnswerServer(awaits_request=False) as other:
        asked.running.register(registration(other.port))
        wait_until(lambda: asked.ports("Worker") == [other.port])
        checks, tries = by_tcp.call_count, by_grpc.call_count
        wait_until(lambda: by_tcp.call_count > checks + 100)
        assert by_grpc.call_count == tries


def test__a_server_that_speaks_grpc_later__is_offered_to_grpc_clients(
    start: Start, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(location_watch, "TCP_CHECK_INTERVAL_S", 0.001)
    monkeypatch.setattr(location_watch, "GRPC_RETRY_DELAYS_S", (0.001, 0.01))
    asked = start()
    with AnswerServer(awaits_request=False) as before:
        one = registration(before.port)
        asked.running.register(one)
        wait_until(lambda: asked.ports("Worker") == [before.port])
    with TinyServer(before.port, report_load=load_response) as after:
        asked.running.expect_offered(one)
        assert asked.running.top() == asked.ports("Worker") == [after.port]


def test__a_static_location_of_another_protocol__nobody_has_checked_it(start: Start) -> None:
    asked = start()
    with AnswerServer(awaits_request=False) as other:
        one = replace(registration(other.port), is_static=True)
        asked.running.register(one)
        asked.running.expect_withheld(one)
        assert asked.ports("Worker") == []


def test__port_is_taken__the_error_names_the_process() -> None:
    with socket.create_server(("127.0.0.1", 0)) as holder:
        expect_conflict(holder.getsockname()[1])
    with socket.socket(type=socket.SOCK_DGRAM) as udp:
        # A port that the kernel chooses for UDP may be in use for TCP.
        udp.bind(("127.0.0.1", free_port()))
        expect_conflict(udp.getsockname()[1])


def expect_conflict(port: int) -> None:
    with pytest.raises(ConflictError, match=rf"the dns port {port} is taken by pid {os.getpid()}"):
        RunningBalancer(dns=DnsSpec(port=port))


def test__multicast_dns_uses_the_port_on_all_addresses__questions_arrive_here(start: Start) -> None:
    with socket.socket(type=socket.SOCK_DGRAM) as multicast:
        multicast.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        multicast.bind(("", free_port()))
        asked = start(port=multicast.getsockname()[1])
        question = dns.message.make_query("quaestor", "SOA")
        assert dns.query.udp(question, "127.0.0.1", port=asked.port, timeout=DEADLINE_S).answer


_TWO_ADDRESSES = """if True:
    import socket, sys
    import dns.message
    from support.running_balancer import RunningBalancer
    from quaestor_actors.core.spec import DnsSpec
    host, own, asked = sys.argv[1:]
    running = RunningBalancer(dns=DnsSpec(port=5353, host=host))
    with socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET, socket.SOCK_DGRAM) as client:
        client.settimeout(20)
        client.bind((own, 0))
        client.sendto(dns.message.make_query("quaestor", "SOA").to_wire(), (asked, 5353))
        print(client.recvfrom(512)[1][0])
    running.close()
"""


@pytest.mark.parametrize(
    ("host", "own", "asked"),
    [("0.0.0.0", "127.0.0.1", "127.0.0.2"), ("::", "::1", "fd00::2")],  # noqa: S104 - in a network of its own
)
def test__listening_on_all_addresses__the_answer_comes_from_the_asked_one(host: str, own: str, asked: str) -> None:
    network = f"ip link set lo up && ip address add {asked} dev lo {'nodad' if ':' in asked else ''}"
    alone = ["unshare", "--net", "--map-root-user", "sh", "-c", f'{network} && exec "$@"', "sh"]
    if not shutil.which("unshare") or subprocess.run([*alone, "true"], capture_output=True, check=False).returncode:
        pytest.skip("needs unshare, iproute2, network namespaces and this version of IP")
    command = [*alone, sys.executable, "-c", _TWO_ADDRESSES, host, own, asked]
    done = subprocess.run(
        command, env={**os.environ, "PYTHONPATH": build_python_path()}, capture_output=True, text=True, check=False
    )
    assert done.stdout == f"{asked}\n", done.stderr


@pytest.mark.parametrize(
    ("host", "reason"), [("no-such-host.invalid", "not known|failure in name"), ("192.0.2.1", "no such address")]
)
def test__host_is_not_of_this_machine__the_error_says_so(host: str, reason: str) -> None:
    with pytest.raises(OperationError, match=rf"DNS cannot listen on {host}:5353: .*({reason})"):
        RunningBalancer(dns=DnsSpec(port=5353, host=host))


def test__too_many_connections__further_ones_are_closed(start: Start, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(server, "MAX_TCP_CONNECTIONS", 1)
    monkeypatch.setattr(server, "IDLE_TIMEOUT_S", 10 * DEADLINE_S)
    asked = start()
    question = dns.message.make_query("quaestor", "SOA")
    with socket.create_connection(("127.0.0.1", asked.port), DEADLINE_S) as first:
        dns.query.send_tcp(first, question)
        dns.query.receive_tcp(first)
        with socket.create_connection(("127.0.0.1", asked.port), DEADLINE_S) as second:
            assert second.recv(1) == b""
        dns.query.send_tcp(first, question)
        assert question.is_response(dns.query.receive_tcp(first)[0])
        first.shutdown(socket.SHUT_WR)
        assert first.recv(1) == b""
    assert dns.query.tcp(question, "127.0.0.1", port=asked.port, timeout=DEADLINE_S).answer, "none is open any more"


def test__too_many_waiting_questions__further_ones_are_dropped(start: Start, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(server, "MAX_PENDING_UDP_QUERIES", 1)
    asked = start()
    first, dropped, later = (dns.message.make_query("Worker.quaestor", "SRV", id=each).to_wire() for each in range(3))
    with socket.socket(type=socket.SOCK_DGRAM) as client:
        client.settimeout(DEADLINE_S)
        client.connect(("127.0.0.1", asked.port))
        # It waits for the first view.
        client.send(first)
        client.send(dropped)
        # By this answer the server has read both.
        dns.query.tcp(dns.message.make_query("quaestor", "SOA"), "127.0.0.1", port=asked.port, timeout=DEADLINE_S)
        asked.running.register()
        assert dns.message.from_wire(client.recv(512)).id == 0
        client.send(later)
        assert dns.message.from_wire(client.recv(512)).id == 2


def test__an_idle_connection__is_closed(start: Start, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(server, "IDLE_TIMEOUT_S", 0.001)
    with socket.create_connection(("127.0.0.1", start().port), DEADLINE_S) as idle:
        assert idle.recv(1) == b""


def test__several_frontends__the_others_answer_while_one_is_away() -> None:
    spec, question = DnsSpec(port=free_port()), dns.message.make_query("quaestor", "SOA")
    first = RunningBalancer(dns=spec, frontends=2)
    try:
        RunningBalancer(dns=spec, frontends=2).close()
        for ask in (dns.query.udp, dns.query.tcp):
            assert ask(question, "127.0.0.1", port=spec.port, timeout=DEADLINE_S).answer
    finally:
        first.close()


def test__without_dns__its_package_is_not_imported() -> None:
    program = """if True:
        import sys
        from quaestor_actors.adapters.balancing.balancer import BalancerServer
        from quaestor_actors.core.spec import BalancerSpec
        BalancerServer(BalancerSpec(), on_notice=print, on_crash=print)
        print([name for name in sys.modules if name.partition(".")[0] == "dns" or "adapters.dns" in name])
    """
    assert subprocess.run([sys.executable, "-c", program], capture_output=True, check=True).stdout == b"[]\n"
