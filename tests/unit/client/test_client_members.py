"""Which member gets a call of either kind of channel, with real balancers and servers."""

from __future__ import annotations

import itertools
import subprocess
import sys
import time
from collections import Counter

import grpc
import pytest
from support.asked_servers import OriginalBalancer, serving
from testbed.ports import free_port
from testbed.waiting import wait_until

from quaestor_actors import client
from quaestor_actors.client import choice

pytestmark = pytest.mark.long

DEADLINE_S = 20.0


def hold(channel, field, count=1, **options):
    """Start calls that stay open, one after the other."""
    calls = []
    for _ in range(count):
        before = sum(len(worker.requests) for worker in field.workers)
        calls.append(channel.start(b"hold", **options))
        wait_until(lambda before=before: sum(len(worker.requests) for worker in field.workers) > before, what="it")
    return calls


def count_held(field):
    return [worker.requests.count(b"hold") for worker in field.workers]


def test__stock_servers__a_busy_one_gets_no_call_and_no_balancer_is_asked(make_field, connect):
    field = make_field(workers=3, is_stock=True)
    channel = connect(field.addresses)
    _held = hold(channel, field, 5)
    assert sorted(count_held(field)) == [1, 2, 2]
    least = field.workers[count_held(field).index(1)]
    assert channel.call() == least.port
    assert field.balancers[0].answered == 0


def test__call_of_another_process_on_this_host__counts_as_load(make_field, connect):
    field = make_field(workers=2, is_stock=True)
    program = (
        "import sys; from quaestor_actors.client import Balancers, balanced_channel\n"
        "balanced_channel('Worker', Balancers(sys.argv[1:])).unary_unary('/Echo/UnaryUnary')(b'hold')"
    )
    channel = connect(field.addresses)
    with subprocess.Popen([sys.executable, "-c", program, *field.addresses]) as other:
        try:
            wait_until(lambda: any(count_held(field)), what="the other process's call")
            idle = field.workers[count_held(field).index(0)]
            assert {channel.call() for _ in range(4)} == {idle.port}
        finally:
            other.kill()


@pytest.mark.parametrize("is_stock", [True, False], ids=["stock", "load reports"])
def test__member_that_fails__is_ejected_for_all_clients_and_comes_back(make_field, connect, is_stock):
    field = make_field(workers=3, is_stock=is_stock)
    broken = field.workers[0]
    broken.fails_with = grpc.StatusCode.INTERNAL
    channel, other = connect(field.addresses), connect(field.addresses)
    picker = other.balancers.watches.get_or_create("Worker").picker

    def is_ejected_by_the_balancer():
        # The channel avoids the member after a failure, so single calls would give the balancer too little evidence.
        for _ in range(30):
            channel.try_call()
        other.balancers.watches.get_or_create("Worker").keep_active(time.monotonic())
        return any(member.share == 0 for member in picker.members)

    wait_until(is_ejected_by_the_balancer, what="the ejection")
    assert [other.try_call() for _ in range(100)].count(None) <= 5
    broken.fails_with = None
    wait_until(lambda: [channel.call() for _ in range(30)].count(broken.port) >= 8, what="its share")


def test__errors_of_callers_and_of_all_members__eject_none(make_field, connect):
    field = make_field(workers=3, is_stock=True)
    channel = connect(field.addresses)
    field.workers[0].fails_with = grpc.StatusCode.NOT_FOUND
    for _ in range(150):
        channel.try_call()
    for worker in field.workers:
        worker.fails_with = grpc.StatusCode.INTERNAL
    for _ in range(150):
        channel.try_call()
    assert all(member.share is None for member in channel.balancers.watches.get_or_create("Worker").picker.members)
    assert min(len(worker.requests) for worker in field.workers) >= 40


def test__affinity__keeps_a_value_at_one_member_until_that_is_full_or_fails(make_field, connect):
    field = make_field(workers=3, is_stock=True, affinity_key="user", request_capacity=2)
    channel, other = connect(field.addresses), connect(field.addresses, stick_s=3600)
    homes = {user: channel.call(metadata=(("user", user),)) for user in map(str, range(40))}
    assert {user: other.call(metadata=(("user", user),)) for user in homes} == homes
    assert len(set(homes.values())) == 3
    anna = {"metadata": (("user", "0"),)}
    (home,) = (worker for worker in field.workers if worker.port == homes["0"])
    held = hold(channel, field, 2, **anna)
    assert home.requests.count(b"hold") == 2
    assert channel.call(**anna) != home.port
    home.held.set_result(None)
    for call in held:
        call.result()
    wait_until(lambda: channel.call(**anna) == home.port, what="the value to return")
    home.fails_with = grpc.StatusCode.INTERNAL
    wait_until(lambda: None not in [channel.try_call(**anna) for _ in range(30)], what="the value to move")


def test__slow_start__gives_a_new_member_few_calls(make_field, connect):
    field = make_field(workers=1, is_stock=True, slow_start_s=1e6)
    channel = connect(field.addresses)
    new = field.start_worker(is_stock=True)
    field.offer()
    wait_until(lambda: channel.call() == new.port, what="a call at the new member")
    assert Counter(channel.call() for _ in range(100))[new.port] < 35


def test__frequent_calls__skip_the_balancer(make_field, connect, monkeypatch):
    monkeypatch.setattr(choice, "MAX_ASKING_CALLS_PER_S", 5)
    field = make_field(workers=2)
    channel, asking = connect(field.addresses), connect(field.addresses, xds=False)

    def is_answered_without_questions():
        asked = field.balancers[0].answered
        ports = {channel.call() for _ in range(40)}
        return ports == {each.port for each in field.workers} and field.balancers[0].answered == asked

    wait_until(is_answered_without_questions, what="calls without questions")
    asked = field.balancers[0].answered
    for _ in range(10):
        asking.call()
    assert field.balancers[0].answered == asked + 10


def test__members_have_calls_of_other_hosts__the_balancer_chooses(make_field, connect):
    field = make_field(workers=2, balancers=0)
    busy, idle = field.workers
    busy.foreign_requests = 6
    field.start_balancer()
    assert connect(field.addresses).call() == idle.port


def test__own_ranking__is_asked_for_each_call(make_field, connect):
    field = make_field(workers=2, balancers=0)
    field.start_balancer(ranking="original")
    channel = connect(field.addresses)
    for _ in range(60):
        channel.call()
    assert field.balancers[0].answered == 60


def test__find_xds__names_a_target_for_a_plain_channel(make_field):
    field = make_field(workers=1, balancers=0)
    field.start_balancer(xds=free_port())
    with client.Balancers(field.addresses, timeout_s=DEADLINE_S) as balancers:
        target = balancers.find_xds("Worker")
        with grpc.insecure_channel(target.name, options=target.options) as channel:
            assert channel.unary_unary("/Echo/UnaryUnary")(b"a", timeout=DEADLINE_S) == field.workers[0].answer("a")
        assert not balancers.has_lost(target)
        field.balancers.pop().kill()
        with pytest.raises(client.BalancersUnavailableError):
            balancers.pick("Worker")
        assert balancers.has_lost(target)


def test__xds__repeats_a_declared_call_once__and_no_other__and_not_at_all_while_every_member_fails(make_field):
    field = make_field(workers=3, balancers=0, is_stock=True)
    field.start_balancer(xds=free_port())
    for worker in field.workers:
        worker.fails_with = grpc.StatusCode.RESOURCE_EXHAUSTED
    with client.Balancers(field.addresses, timeout_s=DEADLINE_S) as balancers:
        target, numbers = balancers.find_xds("Worker"), itertools.count()
    with grpc.insecure_channel(
        target.name, options=[*(dict(target.options) | {"grpc.enable_retries": 1}).items()]
    ) as channel:

        def count_tries(*metadata):
            request = b"%d" % next(numbers)
            with pytest.raises(grpc.RpcError, match="broken"):
                channel.unary_unary("/Echo/UnaryUnary")(request, timeout=DEADLINE_S, metadata=metadata)
            return sum(worker.requests.count(request) for worker in field.workers)

        assert (count_tries(client.IDEMPOTENT), count_tries()) == (2, 1)
        wait_until(lambda: count_tries(client.IDEMPOTENT) == 1, what="a call that is not repeated")


def test__find_xds__older_balancer_or_one_with_tls__has_none():
    with serving(OriginalBalancer(5161)) as address, client.Balancers([address]) as balancers:
        assert balancers.find_xds("Worker") is None
    with client.Balancers(["127.0.0.1:1"], credentials=grpc.ssl_channel_credentials()) as balancers:
        assert balancers.find_xds("Worker") is None
