"""The client leaves the rest of its process alone, and holds no slot after its caller's mistakes and signals."""

import asyncio
import socket
import subprocess
import sys
from contextlib import suppress
from itertools import count

import grpc
import pytest
from support.grpc_servers import registration
from support.running_balancer import RunningBalancer
from testbed.waiting import wait_until

from quaestor_actors import client
from quaestor_actors.client import aio, paths
from quaestor_actors.core.balancing.call_result import CallResult
from quaestor_actors.core.balancing.tally import Row
from quaestor_actors.core.spec import ServiceSpec

pytestmark = pytest.mark.long

DEADLINE_S = 20.0
PACKAGE = client.__path__[0]


@pytest.fixture
def field(make_field):
    """It has a single slot."""
    return make_field(workers=1, is_stock=True, has_queue=True, cancels_on_disconnect=True)


@pytest.mark.parametrize("package", [client, aio])
def test__address_in_place_of_balancers__is_refused_with_the_remedy(package):
    with pytest.raises(TypeError, match=r"Balancers\(\['host:port'\]\), got 'localhost:5150'"):
        package.balanced_channel("Worker", "localhost:5150")


SHORT_PROGRAM = """
import asyncio, gc, sys, threading
from quaestor_actors.client import Balancers, balanced_channel
channel = balanced_channel("Worker", Balancers(sys.argv[1:], timeout_s=20))
for call in [channel.unary_unary("/Echo/UnaryUnary").future(b"a", timeout=20) for _ in range(2)]:
    call.result()
assert not [each for each in gc.get_objects() if isinstance(each, asyncio.AbstractEventLoop)]
# As if the exit had frozen a thread at the wrong moment.
threading.Thread(target=call._runner._changed.acquire).start()
channel.unary_unary("/Echo/UnaryUnary")(b"a", timeout=20)
"""


def test__short_blocking_program__has_no_event_loop__exits__and_its_last_call_counts_as_answered(make_field):
    member = registration(make_field(workers=1, balancers=0).workers[0].port)
    running = RunningBalancer(services=(ServiceSpec(name="Worker", has_queue=True),))
    try:
        running.register(member)
        running.expect_offered(member)
        command = [sys.executable, "-c", SHORT_PROGRAM, f"127.0.0.1:{running.port}"]
        assert subprocess.run(command, capture_output=True, check=True, timeout=3 * DEADLINE_S).stderr == b""
        wait_until(lambda: Row(running.balancer.report_services()[0]["totals"]).count_calls(CallResult.ANSWERED) == 3)
    finally:
        running.close()


@pytest.mark.parametrize("options", [(), [("grpc.keepalive_time_ms", 600_000), ("grpc.keepalive_timeout_ms", 5_000)]])
def test__watch_of_the_path__changes_no_other_socket_to_the_same_member(field, monkeypatch, options):
    monkeypatch.setattr(paths, "is_loopback", lambda _: False)
    with (
        socket.create_connection(("127.0.0.1", field.workers[0].port)) as other,
        client.Balancers(field.addresses) as balancers,
        client.balanced_channel("Worker", balancers, options=options) as channel,
    ):
        channel.unary_unary("/Echo/UnaryUnary")(b"a", timeout=DEADLINE_S)
        (watched,) = wait_until(lambda: list(channel.router.watch.paths._sockets.values()), what="the search")
        (descriptor,) = watched
        with socket.fromfd(descriptor, socket.AF_INET6, socket.SOCK_STREAM) as own:
            assert [each.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE) for each in (own, other)] == [1, 0]


class AlarmError(Exception):
    pass


def interrupt(work, *, at):
    """Raise at one of the points in the SDK at which Python runs the handlers of signals. Return if it was reached."""
    points = count()

    def on_event(frame, event, function):
        # No handler runs between the `__enter__` of a lock and its block.
        is_return = event == "c_return" and function.__name__ != "__enter__"
        is_point = (event == "call" or is_return) and frame.f_code.co_filename.startswith(PACKAGE)
        # Python ignores the exceptions of a finalizer.
        if is_point and frame.f_code.co_name != "__del__" and next(points) == at:
            raise AlarmError

    sys.setprofile(on_event)
    try:
        # gRPC puts its own error in place of one in a serializer.
        with suppress(AlarmError, grpc.RpcError):
            work()
    finally:
        sys.setprofile(None)
    return next(points) > at


@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")
@pytest.mark.parametrize("way", ["call", "future", "slot"])
@pytest.mark.parametrize(
    "service", [{"cancels_on_disconnect": True}, {"request_capacity": 1000}], ids=["one slot", "followed"]
)
def test__signal_handler_raises_at_any_point_of_a_call__no_slot_stays_held(make_field, service, way):
    field = make_field(workers=1, is_stock=True, has_queue=True, **service)
    with client.Balancers(field.addresses) as balancers, client.balanced_channel("Worker", balancers) as channel:
        method = channel.unary_unary("/Echo/UnaryUnary")

        def use_slot():
            with balancers.slot("Worker"):
                pass

        work = {"call": lambda: method(b"a"), "future": lambda: method.future(b"a").result(), "slot": use_slot}[way]
        method(b"first", timeout=DEADLINE_S)
        for point in count():
            was_reached = interrupt(work, at=point)
            assert method(b"next", timeout=DEADLINE_S), point
            if not was_reached:
                break
        assert point > 20
        wait_until(lambda: not channel.router.watch.slots.tickets, what="the end of all tickets")


def test__invalid_metadata__is_the_error_of_its_call__and_frees_the_slot(make_field):
    field = make_field(workers=1, is_stock=True, has_queue=True)

    async def call_on_loop():
        async with aio.Balancers(field.addresses) as balancers, aio.balanced_channel("Worker", balancers) as channel:
            for kind, request in ("unary_unary", b"a"), ("unary_stream", b"a"), ("stream_stream", [b"a"]):
                call = getattr(channel, kind)("/Echo/StreamStream")(request, metadata=[("number", 5)])
                with pytest.raises(TypeError, match="str"):
                    await (call.read() if kind.endswith("stream") else call)
            return await channel.unary_unary("/Echo/UnaryUnary")(b"a", timeout=DEADLINE_S)

    with client.Balancers(field.addresses) as balancers, client.balanced_channel("Worker", balancers) as channel:
        method = channel.unary_unary("/Echo/UnaryUnary")
        with pytest.raises(TypeError, match="str"):
            method(b"a", metadata=[("number", 5)])
        error = method.future(b"a", metadata=[("number", 5)]).exception(DEADLINE_S)
        assert (error.code(), type(error.__cause__)) == (grpc.StatusCode.INTERNAL, TypeError)
        assert asyncio.run(call_on_loop()) == field.workers[0].answer("a")
