"""Calls, and the starts of members on demand, go to the fastest host, and of equal ones to the least busy."""

from collections import Counter

import pytest
from support.pool_calls import find_address, make_call

from quaestor_actors.core.balancing.call_result import End
from quaestor_actors.core.balancing.calls import Client
from quaestor_actors.core.balancing.members import Offer
from quaestor_actors.core.balancing.pool import Pool
from quaestor_actors.core.balancing.supervisors import Supervisors


def build_pool(*addresses, neighbours=None):
    pool = Pool([] if neighbours is None else neighbours, max_waiting=1000)
    pool.set_members({each: Offer(1) for each in addresses}, now=0)
    return pool


def call(pool, times):
    calls = [make_call() for _ in range(times)]
    for each in calls:
        pool.enter(each, now=0)
        pool.grant(lambda: 0.99, now=0)
    return Counter((find_address(each) or "waits").partition(":")[0] for each in calls)


def ask(supervisors, host, *, serving=(), starting=0, resting):
    question = {
        "agent": "W",
        "host": host,
        "services": ("W",),
        "serving": serving,
        "closed": (),
        "shared": (),
        "max_call_s": None,
        "is_on_demand": True,
        "is_on_trial": False,
        "starting": starting,
        "resting": resting,
        "failure": "",
        "has_given_up": False,
    }
    return supervisors.answer(question, 0).wanted


def test__four_calls_and_two_idle_hosts__two_go_to_each():
    assert call(build_pool(*(f"{host}:{port}" for host in "ab" for port in range(4))), 4) == {"a": 2, "b": 2}


def test__unequal_hosts__get_calls_by_their_slots():
    assert call(build_pool(*(f"a:{port}" for port in range(6)), "b:0", "b:1"), 4) == {"a": 3, "b": 1}


def test__calls_of_another_service__make_a_host_busy():
    pool, other = build_pool("a:1", "b:1", neighbours=(pools := [])), build_pool("a:2", neighbours=pools)
    call(other, 1)
    assert call(pool, 1) == {"b": 1}


def test__one_call_and_two_hosts_at_rest__starts_one_member():
    supervisors = Supervisors(pool := build_pool(), 1)
    assert [ask(supervisors, host, resting=2) for host in "ab"] == [0, 0]
    call(pool, 1)
    assert supervisors.tick(0)
    assert [ask(supervisors, host, resting=2) for host in "ba"] == [0, 1]
    assert [ask(supervisors, "a", starting=1, resting=1), ask(supervisors, "b", resting=2)] == [0, 0]


def test__client_without_a_connection_to_the_only_member__wakes_one_of_another_host():
    supervisors = Supervisors(pool := build_pool("a:1"), 1)
    pool.connect(client := Client(), is_resumed=False, now=0)

    def ask_both():
        return ask(supervisors, "a", serving=("a:1",), resting=1), ask(supervisors, "b", resting=2)

    assert ask_both() == (0, 0)
    pool.avoid(client, ["a:1"], now=0)
    assert ask_both() == (0, 1)
    pool.set_members({"a:1": Offer(1), "b:1": Offer(1)}, now=0)
    assert ask(supervisors, "b", serving=("b:1",), resting=1) == 0


def test__further_members__start_where_fewest_run__within_each_host_s_bound():
    supervisors = Supervisors(pool := build_pool("a:1"), 1)

    def ask_both():
        return ask(supervisors, "a", serving=("a:1",), resting=1), ask(supervisors, "b", resting=2)

    ask_both()
    call(pool, 2)
    assert ask_both() == (0, 1)
    call(pool, 20)
    assert ask_both() == (1, 2)


def list_woken(work_s, *, name="W/1", failing=""):
    """Make twelve calls, after each of which its member rests. From the seventh on, those at `failing` fail."""
    supervisors, woken = Supervisors(pool := build_pool(), 1), ""
    for number in range(12):
        assert [ask(supervisors, host, resting=2) for host in "ab"] == [0, 0]
        pool.enter(each := make_call(), now=0)
        (host,) = (host for host in "ab" if ask(supervisors, host, resting=2))
        pool.set_members({(address := f"{host}:{number}"): Offer(1, name=name and f"{name}@{host}")}, now=0)
        pool.grant(lambda: 0.99, now=0)
        pool.end(each, End.FAILED if host == failing and number >= 6 else End.ANSWERED, now=work_s[host])
        ask(supervisors, host, serving=(address,), resting=1)
        pool.set_members({}, now=0)
        woken += host
    return woken


@pytest.mark.parametrize("name", ["W/1", ""], ids=["named", "of 0.5.0"])
def test__hosts_at_rest__take_turns_until_one_has_shown_that_it_is_faster(name):
    assert list_woken({"a": 3, "b": 1}, name=name) == "ababab" + "bbbbbb"
    assert list_woken({"a": 1, "b": 1}, name=name) == "ababab" + "ababab"


def test__host_whose_member_has_failed_its_calls__is_woken_last__even_the_fastest():
    assert list_woken({"a": 3, "b": 1}, failing="b") == "ababab" + "baaaaa"


def test__members_on_demand_of_another_host__do_not_keep_the_calls_from_a_process_on_trial():
    supervisors = Supervisors(pool := build_pool("a:old", "a:new"), 1)
    ask(supervisors, "b", resting=1)

    def list_chosen(*times):
        for now in times:
            pool.enter(each := make_call(), now=now)
            pool.grant(lambda: 0.99, now=now)
            pool.end(each, End.ANSWERED, now=now)
            yield find_address(each)

    assert set(list_chosen(0, 0.1)) == {"a:old"}
    pool.members["a:new"].mark_tried(0)
    assert set(list_chosen(0.2, 0.3)) == {"a:old", "a:new"}
