"""The balancer's figures of calls, and the shares that follow from them."""

from __future__ import annotations

import math

from quaestor_actors.core.balancing.ejection import CallCounts
from quaestor_actors.core.balancing.load import LoadReport, parse_orca_load
from quaestor_actors.core.balancing.traffic import (
    ClientReport,
    LocationEjected,
    LocationRestored,
    SharesChanged,
    TrafficTracker,
)
from quaestor_actors.core.location import Location, Registration
from quaestor_actors.core.spec import ServiceSpec

SERVICE = ("", "Worker")
ONE, TWO, THREE = (Location(service_name="Worker", host_name="a", port=port) for port in (1, 2, 3))


def traffic_of(*locations, **settings):
    traffic = TrafficTracker(lambda _: ServiceSpec(name="Worker", **settings))
    for location in locations:
        follow(traffic, location)
    return traffic


def follow(traffic, location, *, is_usable=True, is_new=False, now=0.0):
    return traffic.track_member(Registration(location=location), is_usable=is_usable, is_new=is_new, now=now)


def report(traffic, calls, *, running=None, client="c", has_caller_errors=False, now=0.0):
    return traffic.record_client_report(ClientReport(client, SERVICE, calls, running or {}, has_caller_errors), now=now)


def count(traffic, location, *, answered, failed):
    load = LoadReport(request_capacity=2, current_requests=0, answered_requests=answered, failed_requests=failed)
    return traffic.record_load_report(location, load, now=0.0)


def orca(utilization, calls_per_s=0.0):
    return parse_orca_load(application_utilization=0, cpu_utilization=utilization, calls_per_s=calls_per_s)


def test__failures_that_clients_report__eject_once_and_successes_restore():
    traffic = traffic_of(ONE, TWO)
    effects = report(traffic, {ONE: CallCounts(20, 20), TWO: CallCounts(20, 0)})
    assert [type(each) for each in effects] == [LocationEjected, SharesChanged]
    assert effects[0].reason == "20 of 20 calls failed, and 0 of 20 on other members"
    assert (traffic.find_shares(SERVICE), traffic.advance(2.9)) == ({ONE: 0}, [])
    assert traffic.advance(3.0) == [SharesChanged(service=SERVICE)]
    assert report(traffic, {ONE: CallCounts(1, 1)}, now=3.0) == [SharesChanged(service=SERVICE)]
    traffic.advance(9.0)
    assert [type(each) for each in report(traffic, {ONE: CallCounts(5, 0)}, now=9.0)] == [
        LocationRestored,
        SharesChanged,
    ]
    assert not traffic.needs_ticks


def test__server_that_counts_its_calls__each_counts_once():
    traffic = traffic_of(ONE)
    count(traffic, ONE, answered=50, failed=50)
    count(traffic, ONE, answered=52, failed=51)
    report(traffic, {ONE: CallCounts(3, 1)})
    report(traffic, {ONE: CallCounts(3, 3)}, has_caller_errors=True)
    assert (traffic.get_error_stats(ONE).total_calls, traffic.counts_failures(ONE)) == (CallCounts(3, 1), True)
    # A successor on the same port counts from 0.
    count(traffic, ONE, answered=1, failed=0)
    count(traffic, ONE, answered=2, failed=0)
    assert traffic.get_error_stats(ONE).total_calls == CallCounts(4, 1)


def test__failures_that_only_clients_see__count_too():
    traffic = traffic_of(ONE)
    count(traffic, ONE, answered=0, failed=0)
    report(traffic, {ONE: CallCounts(2, 2)})
    count(traffic, ONE, answered=0, failed=7)
    assert traffic.get_error_stats(ONE).total_calls == CallCounts(7, 7)
    # The server's other five were those of a client that reports nothing.
    report(traffic, {ONE: CallCounts(3, 3)}, now=6.0)
    assert traffic.get_error_stats(ONE).total_calls == CallCounts(10, 10)


def test__affinity__ejects_only_a_member_that_fails_nearly_all_calls():
    traffic = traffic_of(ONE, TWO, affinity_key="user")
    assert report(traffic, {ONE: CallCounts(100, 60), TWO: CallCounts(100, 0)}) == []
    assert report(traffic, {ONE: CallCounts(100, 90), TWO: CallCounts(100, 0)})


def test__service_without_calls_for_a_minute__has_no_ejected_member():
    traffic = traffic_of(ONE, TWO)
    report(traffic, {ONE: CallCounts(20, 20), TWO: CallCounts(20, 0)})
    traffic.advance(59.0)
    assert traffic.get_error_stats(ONE).ejection
    assert [type(each) for each in traffic.advance(60.0)] == [LocationRestored, SharesChanged]
    assert not traffic.needs_ticks


def test__only_usable_member_is_ejected__it_gets_the_calls():
    traffic = traffic_of(ONE, TWO)
    report(traffic, {ONE: CallCounts(20, 20), TWO: CallCounts(20, 0)})
    follow(traffic, TWO, is_usable=False)
    assert traffic.find_shares(SERVICE) == {}
    follow(traffic, TWO)
    assert traffic.find_shares(SERVICE) == {ONE: 0}


def test__slow_start__grows_in_steps_and_is_relative_to_the_oldest_member():
    traffic = traffic_of(ONE, slow_start_s=10.0)
    follow(traffic, TWO, is_new=True, now=100.0)
    assert traffic.find_shares(SERVICE) == {TWO: 0.1}
    follow(traffic, THREE, is_new=True, now=103.0)
    assert traffic.find_shares(SERVICE) == {TWO: 0.4, THREE: 0.1}
    traffic.forget_member(Registration(location=ONE), now=103.0)
    assert traffic.find_shares(SERVICE) == {THREE: 0.25}
    traffic.advance(112.0)
    assert (traffic.find_shares(SERVICE), traffic.needs_ticks) == ({}, False)


def test__running_calls_of_clients__fill_a_member_until_the_clients_are_silent():
    traffic = traffic_of(ONE, request_capacity=3)
    report(traffic, {}, running={ONE: 5})
    report(traffic, {}, running={ONE: 2})
    assert not traffic.is_full(ONE)
    report(traffic, {}, running={ONE: 1}, client="other", now=2.0)
    assert traffic.is_full(ONE)
    traffic.advance(3.0)
    assert traffic.estimate_load(ONE).current_requests == 1


def test__orca__gives_weights_by_speed_or_else_by_headroom():
    traffic = traffic_of(ONE, TWO, THREE)
    traffic.record_orca_load(ONE, orca(0.8, 100))
    traffic.record_orca_load(TWO, orca(0.2, 100))
    assert traffic.find_orca_weight(TWO) > 3 * traffic.find_orca_weight(ONE)
    assert traffic.find_orca_weight(THREE) is None
    traffic.record_orca_load(THREE, orca(math.nan, -1))
    assert traffic.find_orca_weight(ONE) < traffic.find_orca_weight(TWO) <= traffic.find_orca_weight(THREE)
    traffic.record_orca_load(ONE, orca(math.inf))
    assert traffic.is_full(ONE)


def test__members_that_leave__are_forgotten_but_for_their_last_calls():
    traffic = traffic_of(ONE, TWO)
    report(traffic, {ONE: CallCounts(100, 0)}, running={ONE: 1})
    traffic.forget_member(Registration(location=ONE), now=0.0)
    report(traffic, {TWO: CallCounts(10, 10)}, now=120.0)
    traffic.forget_member(Registration(location=TWO), now=120.0)
    assert (traffic.describe_departed(SERVICE), traffic.needs_ticks, traffic._services) == (
        CallCounts(10, 10),
        False,
        {},
    )


def test__calls_fail_from_one_network_alone__the_member_is_not_ejected():
    traffic, failing = traffic_of(ONE, TWO), {ONE: CallCounts(20, 20), TWO: CallCounts(20, 0)}
    report(traffic, {ONE: CallCounts(1, 0)}, client="good/1")
    assert [report(traffic, failing, client=each) for each in ("cut/1", "cut/2")] == [[], []]
    assert LocationEjected in map(type, report(traffic, failing, client="good/1"))


def test__service_is_failing__while_the_last_calls_have_failed_at_every_member():
    traffic = traffic_of(ONE, TWO)
    assert report(traffic, {ONE: CallCounts(2, 2)}) == []
    assert (report(traffic, {TWO: CallCounts(2, 2)}), traffic.is_failing(SERVICE)) == (
        [SharesChanged(service=SERVICE)],
        True,
    )
    report(traffic, {TWO: CallCounts(1, 0)})
    assert not traffic.is_failing(SERVICE)


def test__orca__errors_count_as_load():
    failing = parse_orca_load(application_utilization=0.1, cpu_utilization=0, calls_per_s=100, errors_per_s=50)
    assert failing == orca(0.6, 100)
