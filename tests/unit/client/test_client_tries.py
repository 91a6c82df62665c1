"""The tries of one call: their locations and timeouts."""

from __future__ import annotations

import signal
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from typing import Any

import grpc
import pytest
from support.asked_servers import OriginalBalancer, serving
from support.grpc_servers import TinyServer
from testbed.waiting import wait_until

from quaestor_actors.client import Balancers, NoLocationError, ServiceLocation, balanced_channel
from quaestor_actors.client.balancers import choose_location
from quaestor_actors.client.routing import Preference, Router
from quaestor_actors.core.balancing.call_result import End
from quaestor_actors.rpc.service_discovery_pb2 import DiscoverServicesRequest, DiscoverServicesResponse

TIMEOUT_S = 20.0

Answer = Callable[[bytes, grpc.ServicerContext], bytes]
Open = Callable[..., grpc.Channel]


class HereBalancer(OriginalBalancer):
    """Always returns the same locations on this machine, in the same order."""

    @staticmethod
    def _response(request: DiscoverServicesRequest, ports: Sequence[int]) -> DiscoverServicesResponse:
        response = OriginalBalancer._response(request, ports)
        for location in response.service_locations:
            location.host_name = "127.0.0.1"
        return response


class Server(TinyServer):
    """Answers as the test wants."""

    def __init__(self, answer: Answer) -> None:
        super().__init__()
        kinds = {
            "One": grpc.unary_unary_rpc_method_handler(answer),
            "Many": grpc.stream_unary_rpc_method_handler(lambda requests, context: answer(b"".join(requests), context)),
        }
        self._server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler("Test", kinds),))


@pytest.fixture
def open_channel() -> Iterator[Open]:
    """Return a function that starts servers, the best one first, and returns a channel to them."""
    with ExitStack() as stack:

        def begin(*answers: Answer, **arguments: Any) -> grpc.Channel:
            servers = [stack.enter_context(Server(answer)) for answer in answers]
            balancer = stack.enter_context(serving(HereBalancer(*(server.port for server in servers))))
            balancers = stack.enter_context(Balancers([balancer], timeout_s=TIMEOUT_S))
            return stack.enter_context(balanced_channel("Worker", balancers, idempotent=True, **arguments))

        yield begin


def refuse(_request: bytes, context: grpc.ServicerContext) -> bytes:
    context.abort(grpc.StatusCode.UNAVAILABLE, "refused")


def greet(_request: bytes, _context: grpc.ServicerContext) -> bytes:
    return b"hello"


def test__best_location_refuses__each_try_goes_to_another_one(open_channel: Open) -> None:
    channel = open_channel(refuse, refuse, greet, max_tries=3)
    assert channel.unary_unary("/Test/One")(b"", timeout=TIMEOUT_S) == b"hello"


def test__more_locations_refuse_than_a_call_has_tries__the_next_call_goes_to_another_one(open_channel: Open) -> None:
    method = open_channel(refuse, refuse, refuse, greet, max_tries=3).unary_unary("/Test/One")
    with pytest.raises(grpc.RpcError, match="refused"):
        method(b"", timeout=TIMEOUT_S)
    assert method(b"", timeout=TIMEOUT_S) == b"hello"


def test__no_location_for_a_moment__the_balancer_is_asked_again() -> None:
    class Late(HereBalancer):
        """Knows no location in its first four answers: the client asks for the best location, then for any."""

        def _response(self, request: DiscoverServicesRequest, ports: Sequence[int]) -> DiscoverServicesResponse:  # type: ignore[override]
            return HereBalancer._response(request, ports if len(self.requests) > 4 else ())

    with Server(greet) as server, serving(Late(server.port)) as address, Balancers([address]) as balancers:
        with balanced_channel("Worker", balancers, max_tries=1) as once, pytest.raises(NoLocationError):
            once.unary_unary("/Test/One")(b"", timeout=TIMEOUT_S)
        with balanced_channel("Worker", balancers) as channel:
            assert channel.unary_unary("/Test/One")(b"", timeout=TIMEOUT_S) == b"hello"


def test__only_location_ends_before_its_successor_is_known__the_second_try_waits_for_that_one() -> None:
    class Replacing(HereBalancer):
        """Names the successor from the third answer on."""

        def _response(self, request: DiscoverServicesRequest, _ports: Sequence[int]) -> DiscoverServicesResponse:  # type: ignore[override]
            former, successor = self._ports
            return HereBalancer._response(request, [successor if len(self.requests) > 2 else former])

    with Server(refuse) as former, Server(greet) as successor, ExitStack() as stack:
        balancers = stack.enter_context(
            Balancers([stack.enter_context(serving(Replacing(former.port, successor.port)))])
        )
        channel = stack.enter_context(balanced_channel("Worker", balancers, max_tries=2, idempotent=True))
        assert channel.unary_unary("/Test/One")(b"", timeout=TIMEOUT_S) == b"hello"


def test__location_that_failed__is_avoided_for_a_second() -> None:
    first, second = (ServiceLocation("Worker", "localhost", port) for port in (1, 2))
    preference = Preference(stick_s=0.0)
    preference.avoid(first, 10.0)
    preference.avoid(second, 10.5)
    assert list(preference.avoided(10.9)) == [first, second]
    assert list(preference.avoided(11.0)) == [second]
    preference.avoid(first, 11.1)
    assert list(preference.avoided(11.2)) == [second, first]


def test__every_location_has_failed__the_one_whose_failure_is_the_oldest_comes_next() -> None:
    best, other = (ServiceLocation("Worker", "localhost", port) for port in (1, 2))
    assert choose_location([best, other], service="Worker", scope="", avoid=[other, best]) == other


def test__stream_of_requests__is_used_up_by_the_first_try(open_channel: Open) -> None:
    channel = open_channel(refuse, greet)
    with pytest.raises(grpc.RpcError, match="refused"):
        channel.stream_unary("/Test/Many")(iter([b"a"]), timeout=TIMEOUT_S)


def test__another_failure__is_the_answer(open_channel: Open) -> None:
    def fail(_request: bytes, context: grpc.ServicerContext) -> bytes:
        context.abort(grpc.StatusCode.INTERNAL, "half done")

    with pytest.raises(grpc.RpcError, match="half done"):
        open_channel(fail, greet).unary_unary("/Test/One")(b"", timeout=TIMEOUT_S)


@pytest.mark.parametrize(
    ("call", "cause"),
    [
        ({"request": bytes(5_000_000)}, End.REJECTED),
        ({"request": b"large"}, End.REJECTED),
        ({"request": b"", "metadata": [("key", "x" * 20_000)]}, End.REJECTED),
        ({"request": b"long error"}, End.FAILED),
    ],
    ids=["request", "response", "metadata", "error"],
)
def test__what_is_too_large__is_not_repeated__and_is_the_fault_of_its_sender(open_channel, monkeypatch, call, cause):
    def answer(request, context):
        return bytes(5_000_000) if request == b"large" else context.abort(grpc.StatusCode.UNAVAILABLE, "x" * 20_000)

    causes, end = [], Router.end
    monkeypatch.setattr(Router, "end", lambda *given, **named: (causes.append(given[-1].end), end(*given, **named)))
    with pytest.raises(grpc.RpcError, match="RESOURCE_EXHAUSTED"):
        open_channel(answer, answer).unary_unary("/Test/One")(**call, timeout=TIMEOUT_S)
    assert causes == [cause]


def test__second_try__has_the_rest_of_the_timeout(open_channel: Open) -> None:
    left: list[float] = []

    def refuse_later(request: bytes, context: grpc.ServicerContext) -> bytes:
        wait_until(lambda: context.time_remaining() < TIMEOUT_S - 0.5, what="half a second of the call's time to pass")
        return refuse(request, context)

    def note(_request: bytes, context: grpc.ServicerContext) -> bytes:
        left.append(context.time_remaining())
        return b""

    open_channel(refuse_later, note).unary_unary("/Test/One")(b"", timeout=TIMEOUT_S)
    assert left[0] < TIMEOUT_S - 0.4


def test__member_that_never_completes_a_connection__gets_no_call_of_any_kind() -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent, Server(greet) as server, ExitStack() as stack:
        address = stack.enter_context(serving(HereBalancer(silent.getsockname()[1], server.port)))
        balancers = stack.enter_context(Balancers([address], timeout_s=TIMEOUT_S))
        channel = stack.enter_context(balanced_channel("Worker", balancers, max_tries=1))
        assert channel.stream_unary("/Test/Many")(iter([b"a"]), timeout=TIMEOUT_S) == b"hello"
        assert channel.unary_unary("/Test/One").future(b"", timeout=TIMEOUT_S).result() == b"hello"


def test__process_without_another_call_or_server__connects(monkeypatch: pytest.MonkeyPatch) -> None:
    # Older versions of gRPC read their sockets only while a thread waits for them, and every 5 s by this timer.
    monkeypatch.setenv("GRPC_CLIENT_CHANNEL_BACKUP_POLL_INTERVAL_MS", "0")
    program = (
        "import grpc, sys, time; from quaestor_actors.client.connections import read_state\n"
        "channel = grpc.insecure_channel(sys.argv[1])\n"
        "while (state := read_state(channel)).name in ('IDLE', 'CONNECTING'): time.sleep(0.01)\n"
        "print(state.name)"
    )
    with Server(greet) as server:
        command = [sys.executable, "-c", program, f"127.0.0.1:{server.port}"]
        assert subprocess.check_output(command, timeout=TIMEOUT_S) == b"READY\n"


@pytest.mark.long
def test__request_that_ends_its_server__ends_at_most_two() -> None:
    program = (
        "import grpc, os; from concurrent.futures import ThreadPoolExecutor\n"
        "methods = {'One': grpc.unary_unary_rpc_method_handler(lambda *_: os._exit(3))}\n"
        "server = grpc.server(ThreadPoolExecutor(1), [grpc.method_handlers_generic_handler('Test', methods)])\n"
        "port = server.add_insecure_port('127.0.0.1:0')\n"
        "server.start(); print(port, flush=True); server.wait_for_termination()"
    )
    with ExitStack() as stack:
        servers = [
            stack.enter_context(subprocess.Popen([sys.executable, "-c", program], stdout=subprocess.PIPE))
            for _ in range(3)
        ]
        for server in servers:
            stack.callback(server.kill)
        address = stack.enter_context(serving(HereBalancer(*(int(each.stdout.readline()) for each in servers))))
        balancers = stack.enter_context(Balancers([address], timeout_s=TIMEOUT_S))
        with (
            balanced_channel("Worker", balancers, idempotent=True) as channel,
            pytest.raises(grpc.RpcError, match="UNAVAILABLE"),
        ):
            channel.unary_unary("/Test/One")(b"", timeout=TIMEOUT_S)
        for server in servers:
            server.terminate()
        assert sorted(server.wait() for server in servers) == [-signal.SIGTERM, 3, 3]


def test__address_in_brackets__is_the_same_as_without() -> None:
    assert {ServiceLocation("Worker", host, 1).address for host in ("::1", "[::1]")} == {"[::1]:1"}
