"""The choice of a member and the table of the host's calls, without gRPC and with a clock of the test."""

from __future__ import annotations

import math
import os
from collections import Counter

import pytest

from quaestor_actors.client import host_calls, service_watch
from quaestor_actors.client.choice import Picker
from quaestor_actors.client.host_calls import HostCallTable
from quaestor_actors.rpc.service_discovery_pb2 import PollServiceResponse


@pytest.fixture(autouse=True)
def directory(tmp_path, monkeypatch):
    monkeypatch.setattr(host_calls, "SHARED_MEMORY_DIRECTORY", tmp_path)
    return tmp_path / f"quaestor-calls-{os.geteuid()}"


def answer(*members, **settings):
    """Return a balancer's answer; the members have the ports 0, 1 and so on."""
    listed = [{"host_name": "far", "port": port, "capacity": 4, **each} for port, each in enumerate(members)]
    return PollServiceResponse(members=listed, **settings)


def choice_of(*members, **settings):
    choice = Picker("Worker", HostCallTable("test"))
    choice._random.seed(1)
    choice.update(answer(*members, **settings), {"near"}, 0.0)
    return choice


def start(choice, affinity=None):
    return choice.start(choice.choose(affinity=affinity, avoided=()).location)


def call(choice, affinity=None, *, fails=()):
    member = start(choice, affinity)
    choice.end(member, has_failed=member.location.port in fails)
    return member.location.port


def test__running_calls__follow_the_capacities():
    choice = choice_of({"capacity": 2}, {"capacity": 6})
    assert Counter(start(choice).location.port for _ in range(16)) == {0: 4, 1: 12}


def test__thousand_members__are_filled_nearly_evenly():
    choice = choice_of(*[{}] * 1000)
    assert max(Counter(start(choice).location.port for _ in range(2000)).values()) <= 4


def test__load_that_a_server_reports__counts_in_large_steps():
    assert {call(choice_of({"load_rate": 0.9}, {"load_rate": 0.1})) for _ in range(5)} == {1}
    alike = choice_of({"load_rate": 0.45}, {"load_rate": 0.3})
    assert {call(alike) for _ in range(2)} == {0, 1}


def test__member_that_is_clearly_slower__gets_calls_only_under_load_and_is_tried_again():
    choice = choice_of({}, {})
    slow, _ = sorted(choice.members, key=lambda member: member.location.port)
    slow.record_lag(math.log(10))
    assert slow.slowness == 1, "one call is chance"
    for _ in range(3):
        slow.record_lag(math.log(10))
    assert [start(choice).location.port for _ in range(12)].count(0) == 1
    choice.renew(60.0)
    assert slow.slowness == 1


def test__member_that_seems_faster__wins_ties_only_while_the_service_is_busy():
    choice = choice_of({}, {}, {})
    fast = choice.members[0]
    fast.record_lag(-0.5)
    assert len({call(choice) for _ in range(3)}) == 3
    for _ in range(3):
        start(choice)
    assert {call(choice) for _ in range(3)} == {fast.location.port}


def test__member_that_fails_at_once__gets_no_more_than_its_share_while_the_others_work():
    choice = choice_of({}, {}, {})
    members = [start(choice) for _ in range(3)]
    choice.end(next(each for each in members if each.location.port == 0), has_failed=True)
    ports = []
    for _ in range(90):
        ports.append((member := start(choice)).location.port)
        if member.location.port == 0:
            choice.end(member, has_failed=True)
    assert ports.count(0) < 45


def test__failing_member__gets_few_calls_without_a_balancer__until_it_succeeds():
    choice = choice_of({}, {}, {})
    assert [call(choice, fails={0}) for _ in range(300)].count(0) <= 50
    assert [each.location.port for each in choice.members if choice.distrusts(each.location)] == [0]
    assert [call(choice) for _ in range(90)][-30:].count(0) == 10


def test__shares__limit_members_unless_no_other_is_left():
    choice = choice_of({"share": 0.0}, {"share": 0.1}, {})
    ports = Counter(call(choice) for _ in range(1100))
    assert (ports[0], ports[1]) == (0, pytest.approx(100, abs=30))
    locations = sorted((member.location for member in choice.members), key=lambda location: location.port)
    assert choice.choose(affinity=None, avoided=locations[2:]).location == locations[1]
    assert choice.choose(affinity=None, avoided=locations[::-1]).location == locations[2]


def test__same_host_first__until_its_members_are_full_or_ejected():
    choice = choice_of({"host_name": "near", "capacity": 2}, {"capacity": 2}, same_host_first=True)
    assert {call(choice) for _ in range(5)} == {0}
    assert [start(choice).location.port for _ in range(4)] == [0, 0, 1, 1]
    assert call(choice_of({"host_name": "near", "share": 0.0}, {}, same_host_first=True)) == 1
    full = {"host_name": "near", "reports_load": True, "running": 4}
    assert call(choice_of(full, {"reports_load": True}, same_host_first=True)) == 1


def test__own_addresses__are_this_host():
    assert all(service_watch._is_this_host(name, 0) for name in ("localhost", "127.0.0.2", "unix:/run/a"))
    assert not service_watch._is_this_host("192.0.2.1", 0)


def test__affinity__is_even_and_moves_only_the_values_of_a_member_that_leaves():
    values = [str(number).encode() for number in range(2000)]
    five, four = choice_of(*[{}] * 5, affinity_key="k"), choice_of(*[{}] * 4, affinity_key="k")
    before, after = ({value: call(each, value) for value in values} for each in (five, four))
    assert all(320 < count < 480 for count in Counter(before.values()).values())
    assert {before[value] for value in values if before[value] != after[value]} == {4}


def test__affinity__stays_while_all_members_are_equally_full():
    choice = choice_of({"capacity": 1}, {"capacity": 1}, affinity_key="k")
    home = call(choice, b"anna")
    for _ in range(20):
        start(choice)
    assert start(choice, b"anna").location.port == home
    assert 1 - home in {start(choice, b"anna").location.port for _ in range(20)}


@pytest.mark.parametrize(
    ("own", "foreign", "asks"),
    [
        (50, {}, False),
        (0, {}, False),
        (50, {"started": 20}, True),
        (0, {"running": 1}, True),
        (200, {"started": 20}, False),
    ],
)
def test__balancer_is_asked__while_members_have_calls_of_other_hosts_and_this_one_makes_few(own, foreign, asks):
    choice = choice_of({"reports_load": True, "started": 0})
    for second in (1, 2, 3):
        for _ in range(own):
            call(choice)
        # A report lags behind, and still has a call that has ended.
        load = {
            "started": second * (own + foreign.get("started", 0)) - own // 5,
            "running": foreign.get("running", int(own > 0)),
        }
        choice.update(answer({"reports_load": True, **load}), (), second)
    assert choice.needs_balancer(may_skip=True, now=3.0) is asks
    assert choice.needs_balancer(may_skip=False, now=3.0)


def test__report__fits_into_a_request_and_has_each_call_once():
    choice = choice_of(*[{"host_name": "h" * 200}] * 500)
    for member in choice.members:
        choice.end(choice.start(member.location), has_failed=False)
    reports = [list(choice.collect_report()) for _ in range(3)]
    assert [sum(each.ended for each in report) for report in reports] == [len(reports[0]), 500 - len(reports[0]), 0]
    assert sum(each.ByteSize() for each in reports[0]) < 60_000


def test__table__shows_the_calls_of_others_until_they_close_or_die(directory, monkeypatch):
    first, second, third = (HostCallTable("test") for _ in range(3))
    row = first.renew([("a:1", 0)], started=0)[0]["a:1"]
    assert second.renew([("b:1", 9), ("a:1", 2)], started=11)[0]["a:1"] == row
    third.renew([("a:1", 300)], started=300)
    first.publish(row, running=1, started=1)
    assert (first.count_others(row), first.renew([("a:1", 1)], started=1)[1]) == (257, 311)
    second.publish(row, running=3, started=12)
    third.close()
    assert (first.count_others(row), first.renew([("a:1", 1)], started=1)[1]) == (3, 1)
    monkeypatch.setattr(host_calls, "MAX_LONG_POLL_S", -1)
    first.renew([("a:1", 1)], started=1)
    assert first.count_others(row) == 0
    first.close()
    assert not list(directory.iterdir())


def test__table_whose_file_is_removed__is_shared_again_after_a_renewal(directory):
    first, second = HostCallTable("test"), HostCallTable("test")
    first.renew([("a:1", 2)], started=2)
    next(directory.iterdir()).unlink()
    row = second.renew([("a:1", 0)], started=0)[0]["a:1"]
    first.renew([("a:1", 2)], started=2)
    assert second.count_others(row) == 2


def test__directory_that_others_can_change__is_not_used(directory):
    directory.mkdir()
    directory.chmod(0o777)
    assert {call(choice_of({})) for _ in range(2)} == {0}
    assert not list(directory.iterdir())
