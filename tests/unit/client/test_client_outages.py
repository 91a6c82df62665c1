"""Calls of either kind of channel while no balancer answers, or no location serves."""

from __future__ import annotations

import threading
import time

import grpc
import pytest
from support.asked_servers import OriginalBalancer, serving
from testbed.ports import free_port
from testbed.waiting import wait_until

from quaestor_actors.client import BalancersUnavailableError, DiscoveryTimeoutError, NotReadyError, service_watch
from quaestor_actors.client.rotation import BalancerRotation
from quaestor_actors.client.survey import Survey
from quaestor_actors.rpc.service_discovery_pb2 import PollServiceRequest

pytestmark = pytest.mark.long


@pytest.mark.parametrize("end", ["kill", "hang"])
def test__no_balancer_answers__calls_use_the_last_locations(make_field, connect, end):
    field = make_field(workers=2)
    channel = connect(field.addresses)
    channel.call()
    getattr(field.balancers.pop(), end)()
    # The deadline is shorter than the balancer's timeout.
    assert {channel.call(timeout=4) for _ in range(6)} == {worker.port for worker in field.workers}
    field.stop_worker(field.workers[0])
    assert {channel.call(timeout=4) for _ in range(4)} == {field.workers[0].port}


def test__channel_at_rest__has_no_thread_and_still_knows_the_last_locations(make_field, connect, monkeypatch):
    monkeypatch.setattr(service_watch, "IDLE_TIMEOUT_S", 0.1)
    field = make_field(workers=1)
    channel = connect(field.addresses)
    channel.call()
    wait_until(lambda: all(each.name != "watch Worker" for each in threading.enumerate()), what="the watch to end")
    field.balancers.pop().kill()
    assert channel.call() == field.workers[0].port


def test__balancer_of_the_original_is_away__calls_use_its_last_locations(make_field, connect):
    class Here(OriginalBalancer):
        @staticmethod
        def _response(request, ports):
            response = OriginalBalancer._response(request, ports)
            response.service_locations[0].host_name = "127.0.0.1"
            return response

    (worker,) = make_field(workers=1, balancers=0).workers
    with serving(Here(worker.port)) as address:
        channel = connect([address])
        channel.call()
    assert channel.call() == worker.port


def test__followed_balancer_ends__another_one_tells_of_new_locations(make_field, connect):
    field = make_field(workers=1, balancers=2, is_stock=True)
    channel = connect(field.addresses)
    channel.call()
    watch = channel.balancers.watches.get_or_create("Worker")
    field.balancers.pop(
        wait_until(lambda: watch._last_balancer is not None and [watch._last_balancer], what="a balancer")[0]
    ).kill()
    new = field.start_worker(is_stock=True)
    field.offer()
    wait_until(lambda: channel.call() == new.port, what="a call at the new location")


def test__wait_for_ready__waits_for_a_balancer_and_then_for_a_location(make_field, connect):
    field, port = make_field(workers=0, balancers=0), free_port()
    channel = connect([f"127.0.0.1:{port}"], max_tries=1)
    with pytest.raises(BalancersUnavailableError):
        channel.call()
    with pytest.raises(DiscoveryTimeoutError):
        channel.call(timeout=0.3, wait_for_ready=True)
    waiting = channel.start(b"a", wait_for_ready=True)
    field.start_balancer(port=port)
    wait_until(lambda: channel.balancers.watches.get_or_create("Worker").state.name == "CURRENT", what="the balancer")
    with pytest.raises(NotReadyError, match="no healthy location") as caught:
        channel.call(timeout=1, wait_for_ready=True)
    assert caught.value.code() is grpc.StatusCode.DEADLINE_EXCEEDED
    worker = field.start_worker()
    field.offer()
    assert waiting.result() == worker.answer("a")


def test__wait_for_ready__tries_without_a_connection_do_not_count(make_field, connect):
    field, port = make_field(workers=0), free_port()
    worker = field.start_worker(port)
    field.offer()
    channel = connect(field.addresses, max_tries=1)
    channel.call()
    field.balancers.pop().kill()
    field.stop_worker(worker)
    wait_until(lambda: channel.try_call() is None, what="the connection to end")
    waiting = channel.start(b"b", wait_for_ready=True)
    # The reason is that of the last try, which may not have got as far as gRPC.
    with pytest.raises(NotReadyError, match=r"failed to connect|no connection to"):
        channel.call(timeout=1, wait_for_ready=True)
    successor = field.start_worker(port)
    assert waiting.result() == successor.answer("b")
    successor.refuses = True
    with pytest.raises(grpc.RpcError, match="refused"):
        channel.call(b"once", wait_for_ready=True)
    assert successor.requests.count(b"once") == 1


@pytest.mark.parametrize("connect", ["sync"], indirect=True)
@pytest.mark.parametrize("has_queue", [True, False])
def test__balancer_that_is_cut_off__is_left_for_one_that_offers_more(make_field, connect, has_queue):
    field = make_field(workers=3, balancers=2, is_stock=True, has_queue=has_queue)
    first = min(field.balancers, key=lambda each: str(each.port))
    field.cut_off(first)
    channel, ports = connect(sorted(field.addresses)), set()
    channel.balancers.watches.rotation = BalancerRotation(2, first=0)
    wait_until(lambda: ports.add(channel.call()) or len(ports) == 3, what="a call at each worker")


@pytest.mark.parametrize("connect", ["sync"], indirect=True)
def test__balancer_that_is_removed_while_it_is_cut_off__is_forgotten(make_field, connect):
    field = make_field(workers=3, balancers=2, is_stock=True)
    field.cut_off(field.balancers[0])
    connections = connect(field.addresses).balancers.watches.connections
    survey = Survey(PollServiceRequest(service_name="Worker"), connections, timeout_s=5)

    def list_passed_over(addresses):
        survey.refresh(addresses, is_cut_off=True, now=time.monotonic())
        return survey.passed_over

    removed, other = field.addresses
    wait_until(lambda: list_passed_over([removed, other]) == {removed}, what="both answers")
    field.balancers[0].kill()
    wait_until(lambda: not list_passed_over([other]), what="the end of the survey")
