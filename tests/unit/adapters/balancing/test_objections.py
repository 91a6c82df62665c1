"""What a real balancer says when it is asked whether a new location can replace another one."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace

import pytest
from support.grpc_servers import NOT_SERVING, TinyServer, load_response, registration
from support.running_balancer import RunningBalancer
from testbed.ports import free_port
from testbed.waiting import wait_until
from unit.adapters.plain_servers import AnswerServer

from quaestor_actors.core.balancing.live_view import LiveLocation, LiveView, LocationWithheld
from quaestor_actors.core.balancing.objections import PublishedLocations, find_objection
from quaestor_actors.core.location import Registration
from quaestor_actors.core.member.state import Health
from quaestor_actors.core.offer_question import OTHER_HOSTS, IsSuccessorOfferedQuery
from quaestor_actors.core.spec import DnsSpec, XdsSpec
from quaestor_actors.worker import shared_port


@pytest.fixture
def running() -> Iterator[RunningBalancer]:
    with closing(RunningBalancer(xds=XdsSpec(port=free_port()), dns=DnsSpec(port=free_port()))) as found:
        yield found


def question(new: Registration, old: Registration) -> IsSuccessorOfferedQuery:
    return IsSuccessorOfferedQuery(service="Worker", address=new.location.address, replaced=(old.location.address,))


def ask(running: RunningBalancer, new: Registration, old: Registration) -> str:
    (objection,) = running.balancer.find_objections([question(new, old)])
    return objection


def test__new_location__is_objected_to_until_it_is_offered_like_the_old_one(running: RunningBalancer) -> None:
    capacity = [0]
    with (
        TinyServer(report_load=load_response) as first,
        TinyServer(report_load=lambda: load_response(capacity=capacity[0])) as second,
    ):
        old, new = registration(first.port), registration(second.port)
        assert ask(running, new, old) == "has not checked all locations since its start"
        running.register(old)
        running.expect_offered(old)
        assert ask(running, new, old) == f"does not know Worker at localhost:{second.port}"
        running.register(old, new)
        running.expect_withheld(new)
        assert ask(running, new, old) == f"does not offer Worker at localhost:{second.port}: its request capacity is 0"
        assert ask(running, old, new) == "", "nothing is lost with a location that nobody gets"
        capacity[0] = 1
        wait_until(lambda: running.top() and not ask(running, new, old))
        assert second.port in running.top()


def test__calls_of_a_trial__are_also_those_at_the_members_of_other_hosts(running: RunningBalancer) -> None:
    new, neighbour, far = (registration(free_port()) for _ in range(3))
    far = replace(far, location=replace(far.location, host_name="127.0.0.2"))
    running.register(new, neighbour, far)
    places = [("Worker", new.location.address), ("Worker", OTHER_HOSTS)]
    wait_until(lambda: len(running.balancer.count_calls(places)) > 1)
    counted = [(each.address, each.is_elsewhere) for each in running.balancer.count_calls(places)]
    assert counted == [(new.location.address, False), (far.location.address, True)]


def test__server_without_load_reports__replaces_only_its_like(running: RunningBalancer) -> None:
    with TinyServer(report_load=load_response) as ranked, TinyServer() as first, TinyServer() as second:
        with_load, old, new = (registration(each.port) for each in (ranked, first, second))
        running.register(with_load, old, new)
        wait_until(lambda: len(running.all()) == 3)
        wait_until(lambda: not ask(running, new, old))
        wait_until(lambda: " by DiscoverTopServices: DiscoverTopServices leaves it out" in ask(running, new, with_load))
        assert running.balancer.find_objections([replace(question(new, with_load), is_rollback=True)]) == ("",)


def test__server_of_another_protocol__has_to_be_in_dns(running: RunningBalancer) -> None:
    with AnswerServer(awaits_request=False) as database:
        old, new = registration(database.port), registration(free_port())
        running.register(old, new)
        wait_until(lambda: "refused" in ask(running, new, old))
        with AnswerServer(port=new.location.port, awaits_request=False):
            wait_until(lambda: not ask(running, new, old))


def test__last_location_hands_its_port_over__it_stays_offered(running: RunningBalancer) -> None:
    with TinyServer(report_load=load_response) as old:
        location = registration(old.port)
        running.register(location)
        running.expect_offered(location)
        with TinyServer(old.port, report_load=lambda: load_response(capacity=7)) as successor:
            # As a server of the SDK does. Both sockets are in this process, and the second one is the successor's.
            shared_port.route_to_successor(old.port)
            old.set("Worker", NOT_SERVING)
            wait_until(lambda: (now := running.status_of(location)) and now.report and now.report.request_capacity == 7)
            assert not [each for each in running.heard.items if isinstance(each, LocationWithheld)]
            successor.set("Worker", NOT_SERVING)
            assert "NOT_SERVING" in running.expect_withheld(location)


def view_of(*registrations: Registration) -> LiveView:
    entries = {
        each.location: LiveLocation(registration=each, health=Health.SERVING, reports_no_load=True)
        for each in registrations
    }
    return LiveView(services={("", "Worker"): entries})


@pytest.mark.parametrize(("field", "name"), [("is_in_xds", "xDS"), ("has_dns_address", "DNS")])
def test__location_without_an_ip_address__is_not_offered_yet(field: str, name: str) -> None:
    old, new = registration(1), registration(2)
    protocols = replace(PublishedLocations(), **{field: old.__eq__})
    objection = find_objection(view_of(old, new), question(new, old), protocols)
    assert objection == f"does not offer Worker at localhost:2 by {name}: its IP address is not known"


def test__change_from_tls__does_not_wait_for_xds_which_waits_for_the_old_location_to_leave() -> None:
    old, new = registration(1, use_tls=True), registration(2)
    assert find_objection(view_of(old, new), question(new, old), PublishedLocations(is_in_xds=old.__eq__)) == ""
