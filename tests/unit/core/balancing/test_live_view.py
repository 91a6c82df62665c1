"""The live view: which locations are offered, why others are not, and how hand-outs count."""

from __future__ import annotations

from dataclasses import replace

import pytest
from support.live_view_story import HAND_OUT_LIFETIME_S, IDLE, LoadRequested, Story, registration

from quaestor_actors.core.balancing.live_view import (
    ConnectLocation,
    DisconnectLocation,
    HealthChanged,
    LiveView,
    LoadReported,
    LoadRequestFailed,
    LocationListReplaced,
    LocationOffered,
    LocationsAddedOrRemoved,
    LocationWithheld,
    OfferStatus,
    StartLoadMonitoring,
    StopLoadMonitoring,
    decide,
    discover,
    is_service_known,
)
from quaestor_actors.core.balancing.load import LoadReport
from quaestor_actors.core.balancing.timing import CLIENT_ARRIVAL_S
from quaestor_actors.core.location import Registration
from quaestor_actors.core.member.state import Health


def serving(one: Registration) -> HealthChanged:
    return HealthChanged(registration=one, health=Health.SERVING, detail="serving")


def test__new_location__is_connected_and_pending() -> None:
    one = registration(1)
    story = Story(one)
    assert story.effects == [ConnectLocation(registration=one)]
    assert story.all() == []
    assert story.reason(one) == "waiting for the first health check"
    assert [entry.status for entry in story.view.iter_entries()] == [OfferStatus.PENDING]


@pytest.mark.parametrize("is_whole_list", [False, True])
def test__new_label__costs_neither_the_connection_nor_the_offer(*, is_whole_list: bool) -> None:
    story = Story(one := registration(1))
    story.on(serving(one))
    story.on(LoadReported(registration=one, report=IDLE))
    new = (replace(one, member="Worker/1", release="v2"),)
    assert not story.on(
        LocationListReplaced(registrations=new) if is_whole_list else LocationsAddedOrRemoved(added=new)
    )
    assert story.all() == [1]
    assert [entry.registration.label for entry in story.view.iter_entries()] == [("Worker/1", "v2")]


def test__serving_without_report__is_asked_but_not_handed_out() -> None:
    one = registration(1)
    story = Story(one)
    assert story.on(serving(one)) == (StartLoadMonitoring(registration=one),)
    assert story.all() == story.top() == []
    assert story.reason(one) == "waiting for the first load report"


def test__serving_and_reported__is_offered() -> None:
    one = registration(1)
    story = Story(one)
    story.on(serving(one))
    assert story.on(LoadReported(registration=one, report=IDLE)) == (LocationOffered(registration=one),)
    assert story.all() == [1]
    assert [entry.status for entry in story.view.iter_entries()] == [OfferStatus.OFFERED]


def test__not_serving__is_withheld_with_the_reason_and_not_asked() -> None:
    one = registration(1)
    story = Story(one)
    story.serve(one)
    down = HealthChanged(registration=one, health=Health.UNREACHABLE, detail="no connection: refused")
    assert story.on(down) == (
        StopLoadMonitoring(registration=one),
        LocationWithheld(registration=one, reason="no connection: refused"),
    )
    assert story.all() == []


def test__serving_again__needs_a_new_report() -> None:
    one = registration(1)
    story = Story(one)
    story.serve(one)
    story.on(HealthChanged(registration=one, health=Health.UNREACHABLE, detail="gone"))
    story.on(serving(one))
    assert story.all() == []
    story.on(LoadReported(registration=one, report=IDLE))
    assert story.all() == [1]


def test__late_report_after_the_break__is_dropped() -> None:
    one = registration(1)
    story = Story(one)
    story.serve(one)
    story.on(HealthChanged(registration=one, health=Health.UNREACHABLE, detail="gone"))
    story.on(LoadReported(registration=one, report=IDLE))
    story.on(serving(one))
    assert story.all() == []


def test__load_request_fails__location_is_withheld_until_one_succeeds() -> None:
    one = registration(1)
    story = Story(one)
    story.serve(one)
    silent = LoadRequestFailed(registration=one, reason="no load report within 2 s")
    assert story.on(silent) == (LocationWithheld(registration=one, reason="no load report within 2 s"),)
    assert story.all() == []
    assert story.on(silent) == ()
    assert story.on(LoadReported(registration=one, report=IDLE)) == (LocationOffered(registration=one),)
    assert story.all() == [1]


def test__withholding__lasts_through_new_connections__but_a_busy_location_has_none() -> None:
    one = registration(1)
    story = Story(one)
    silent = LoadRequestFailed(registration=one, reason="no load report within 2 s")
    broken = HealthChanged(registration=one, health=Health.UNREACHABLE, detail="gone")
    report = LoadReported(registration=one, report=IDLE)
    times = []
    for event in serving(one), silent, broken, serving(one), report, replace(silent, is_busy=True):
        story.on(event)
        times.append(story.view.find_entry(one).withheld_since)
        story.now += 1
    assert times == [None, 1, 1, 1, None, None]


def test__reports_no_load__is_discovered_but_never_among_the_best() -> None:
    one, two = registration(1), registration(2)
    story = Story(one, two)
    story.serve(one, two)
    refusal = LoadRequestFailed(registration=one, reason="not implemented", reports_no_load=True)
    why = "DiscoverTopServices leaves it out: not implemented"
    assert story.on(refusal) == ()
    assert story.view.find_entry(one).reason == why
    assert sorted(story.all()) == [1, 2]
    assert story.top(0) == [2]
    story.on(HealthChanged(registration=one, health=Health.NOT_SERVING, detail="says NOT_SERVING"))
    assert story.all() == [2]


def test__server_reports_no_health__counts_as_serving_while_registered() -> None:
    one, static = registration(1), replace(registration(2), is_static=True)
    story = Story(one, static)
    for each in (one, static):
        story.on(HealthChanged(registration=each, health=Health.NOT_SERVING, detail="not implemented", is_unknown=True))
    story.on(LoadReported(registration=one, report=IDLE))
    assert story.all() == [1]
    assert story.reason(static) == "not implemented"


def test__capacity_0__is_withheld_with_the_reason() -> None:
    one = registration(1)
    story = Story(one)
    story.serve(one)
    story.on(LoadReported(registration=one, report=replace(IDLE, request_capacity=0)))
    assert story.all() == story.top() == []
    assert story.reason(one) == "its request capacity is 0"


def test__new_incarnation__drops_the_old_one_at_once() -> None:
    old, new = registration(1, incarnation=1), registration(1, incarnation=2)
    story = Story(old)
    story.serve(old)
    assert story.on(LocationListReplaced(registrations=(new,))) == (
        LocationWithheld(registration=old, reason="replaced by a newer incarnation"),
        DisconnectLocation(registration=old),
        ConnectLocation(registration=new),
    )
    assert story.all() == []


def test__event_of_an_older_incarnation__changes_nothing() -> None:
    old, new = registration(1, incarnation=1), registration(1, incarnation=2)
    story = Story(old)
    story.on(LocationListReplaced(registrations=(new,)))
    before = story.view
    for event in (serving(old), LoadReported(registration=old, report=IDLE)):
        assert story.on(event) == ()
    assert story.view == before


def test__two_incarnations_of_one_location__the_newer_counts() -> None:
    story = Story(registration(1, incarnation=3), registration(1, incarnation=2))
    assert [entry.registration.incarnation for entry in story.view.iter_entries()] == [3]


def test__no_longer_registered__is_removed_and_disconnected() -> None:
    one, two = registration(1), registration(2)
    story = Story(one, two)
    story.serve(one, two)
    assert story.on(LocationListReplaced(registrations=(two,))) == (
        LocationWithheld(registration=one, reason="no longer registered"),
        DisconnectLocation(registration=one),
    )
    assert story.all() == [2]


def test__same_registrations_again__change_nothing() -> None:
    one, two = registration(1), registration(2)
    story = Story(one, two)
    story.serve(one, two)
    before = story.view
    assert story.on(LocationListReplaced(registrations=(two, one))) == ()
    assert story.view == before


def test__scope_and_service__match_exactly() -> None:
    all_of_them = (
        registration(1),
        registration(2, service="Worker2"),
        registration(3, scope="test"),
        registration(4, service="worker"),
    )
    story = Story(*all_of_them)
    story.serve(*all_of_them)
    assert story.all() == story.top(0) == [1]
    assert story.all(service="Worker2") == [2]
    assert story.all(scope="test") == [3]
    assert story.all(service="Work") == story.top(service="Work") == []


def test__max_count__limits_and_0_is_all() -> None:
    some = [registration(port) for port in (1, 2, 3)]
    story = Story(*some)
    story.serve(*some)
    assert len(story.all(count=2)) == 2
    assert len(story.all(count=9)) == 3
    assert story.top(2) == [1, 2]
    assert sorted(story.top(0)) == [1, 2, 3]


def test__discover__order_comes_from_the_shuffle() -> None:
    some = [registration(port) for port in (1, 2, 3)]
    story = Story(*some)
    story.serve(*some)
    found = discover(
        story.view,
        ("", "Worker"),
        max_count=2,
        shuffle=lambda locations: locations.sort(reverse=True),
    )
    assert [location.port for location in found] == [3, 2]


def test__top__two_clients_at_the_same_moment__get_different_locations() -> None:
    some = [registration(port) for port in (1, 2, 3, 4)]
    story = Story(*some)
    story.serve(*some)
    assert [story.top() for _ in range(4)] == [[1], [2], [3], [4]]
    assert [story.top() for _ in range(4)] == [[1], [2], [3], [4]]


def test__top__unchanged_report__keeps_the_hand_outs() -> None:
    one, two = registration(1), registration(2)
    story = Story(one, two)
    story.serve(one, two)
    story.top(), story.top(), story.top()
    story.on(LoadRequested(registration=one), LoadReported(registration=one, report=IDLE))
    assert story.top() == [2]


def test__top__report_that_includes_them__ends_the_hand_outs() -> None:
    one, two = registration(1), registration(2)
    roomy = LoadReport(request_capacity=10, current_requests=0)
    story = Story(one, two)
    story.serve(one, two, report=roomy)
    assert [story.top() for _ in range(3)] == [[1], [2], [1]]
    # One of the two requests has already ended, so location 1 is as good as location 2.
    seen = LoadReported(registration=one, report=replace(roomy, current_requests=1))
    story.on(LoadRequested(registration=one), seen)
    assert story.top() == [1]


def test__top__hand_out_after_the_load_request__is_not_in_its_answer() -> None:
    one, two = registration(1), registration(2)
    roomy = LoadReport(request_capacity=10, current_requests=0)
    story = Story(one, two)
    story.serve(one, two, report=roomy)
    assert [story.top() for _ in range(2)] == [[1], [2]]
    story.on(LoadRequested(registration=one))
    assert story.top() == [1]
    story.on(LoadReported(registration=one, report=replace(roomy, current_requests=1)))
    assert story.top() == [2]


def test__top__old_hand_outs__expire() -> None:
    one = registration(1)
    story = Story(one)
    story.serve(one)
    for _ in range(3):
        story.top()
    story.now += 5.0
    story.top()
    assert story.count_hand_outs(one) == 1


def test__top__expired_hand_outs__do_not_affect_the_order() -> None:
    roomy = LoadReport(request_capacity=10, current_requests=0)
    one, two = registration(1), registration(2)
    story = Story(one, two)
    story.serve(one, report=roomy)
    story.serve(two, report=replace(roomy, current_requests=1))
    assert [story.top() for _ in range(4)] == [[1], [2], [1], [1]]
    story.now = 9.0
    assert story.top() == [1]


def test__top__recently_used__counts_only_within_the_timeout() -> None:
    one, two = registration(1), registration(2)
    story = Story(one, two)
    story.serve(one, two)
    assert story.top() == [1]
    story.now = 4.0
    assert story.top() == [2]
    story.now = 6.0
    story.on(LoadReported(registration=one, report=replace(IDLE, timestamp_ticks=1)))
    assert story.top() == [1]


COUNTING = LoadReport(request_capacity=10, current_requests=0, started_requests=7)


def report(story: Story, one: Registration, **changes: int) -> None:
    """Apply a load report from a watch."""
    story.on(LoadRequested(registration=one))
    story.on(LoadReported(registration=one, report=replace(COUNTING, **changes)))


def test__hand_out__counts_until_its_request_has_started() -> None:
    one = registration(1)
    story = Story(one)
    story.serve(one, report=replace(COUNTING, current_requests=2))
    story.top()
    story.top()
    # An older request has ended meanwhile.
    report(story, one, current_requests=1)
    assert story.count_hand_outs(one) == 2
    report(story, one, current_requests=2, started_requests=8)
    assert story.count_hand_outs(one) == 1
    # The request has started and ended between two reports.
    report(story, one, current_requests=2, started_requests=9)
    assert story.count_hand_outs(one) == 0


def test__requests_of_other_clients__never_make_hand_outs_negative() -> None:
    one = registration(1)
    story = Story(one)
    story.serve(one, report=COUNTING)
    story.top()
    report(story, one, current_requests=5, started_requests=12)
    assert story.count_hand_outs(one) == 0
    story.top()
    assert story.count_hand_outs(one) == 1


def test__count_that_starts_again_at_0__removes_no_hand_outs() -> None:
    one = registration(1)
    story = Story(one)
    story.serve(one, report=COUNTING)
    story.top()
    report(story, one, current_requests=1, started_requests=0)
    assert story.count_hand_outs(one) == 1


def test__clients_that_never_come__their_hand_outs_expire_one_by_one() -> None:
    one = registration(1)
    story = Story(one)
    story.serve(one, report=COUNTING)
    counts = []
    for _ in range(8):
        story.top()
        counts.append(story.count_hand_outs(one))
        story.now += HAND_OUT_LIFETIME_S / 4
    assert counts == [1, 2, 3, 4, 4, 4, 4, 4]


@pytest.mark.parametrize(
    ("after_s", "changes", "left"),
    [
        pytest.param(CLIENT_ARRIVAL_S, {}, 0, id="still idle"),
        pytest.param(CLIENT_ARRIVAL_S / 2, {}, 2, id="the clients may be on their way"),
        pytest.param(CLIENT_ARRIVAL_S, {"current_requests": 1}, 2, id="their requests may be in a queue"),
        pytest.param(CLIENT_ARRIVAL_S, {"started_requests": None}, 2, id="it does not count requests"),
    ],
)
def test__clients_that_never_come__their_hand_outs_end_when_the_location_is_still_idle(after_s, changes, left) -> None:
    one = registration(1)
    story = Story(one)
    story.serve(one, report=replace(COUNTING, **changes))
    story.top()
    story.top()
    story.now += after_s
    story.on(HealthChanged(registration=one, health=Health.SERVING, detail="serving"))
    assert story.count_hand_outs(one) == 2
    report(story, one, **changes)
    assert story.count_hand_outs(one) == left
    assert story.top_locations.has_unreported_hand_outs(one.location, now=story.now) == bool(left)
    assert not story.top_locations.has_unreported_hand_outs(one.location, now=HAND_OUT_LIFETIME_S)


def test__unused_hand_out__keeps_clients_from_its_location_only_until_it_reports() -> None:
    one, two = registration(1), registration(2)
    story = Story(one, two)
    story.serve(one, two, report=COUNTING)
    assert story.top() == [1]
    for started in (8, 9):
        story.now += CLIENT_ARRIVAL_S
        assert story.top() == [2]
        report(story, two, started_requests=started)
    report(story, one)
    assert story.top() == [1]


def test__expired_hand_out__is_not_subtracted_twice() -> None:
    one = registration(1)
    story = Story(one)
    story.serve(one, report=replace(COUNTING, started_requests=None))
    story.top()
    story.on(LoadRequested(registration=one))
    story.now += HAND_OUT_LIFETIME_S
    story.top()
    changed = replace(COUNTING, started_requests=None, current_requests=1)
    story.on(LoadReported(registration=one, report=changed))
    assert story.count_hand_outs(one) == 1


def test__hand_outs_of_another_balancer__count_like_its_own() -> None:
    one, two = registration(1), registration(2)
    story = Story(one, two)
    story.serve(one, two, report=COUNTING)
    story.top_locations.record_remote_hand_outs([one.location, registration(3).location], now=story.now)
    assert (story.count_hand_outs(one), story.count_hand_outs(two)) == (1, 0)
    assert story.top() == [2]
    report(story, one, current_requests=1, started_requests=8)
    assert story.count_hand_outs(one) == 0


def test__hand_outs_of_another_balancer__of_locations_not_offered_here__change_nothing() -> None:
    one = registration(1)
    story = Story(one)
    for unknown in ([], [one.location], [registration(1, service="Other").location]):
        story.top_locations.record_remote_hand_outs(unknown, now=story.now)
    story.serve(one)
    assert story.count_hand_outs(one) == 0


def test__without_the_complete_list__no_service_is_known() -> None:
    view, _ = decide(LiveView(), LocationsAddedOrRemoved(), now=0.0)
    assert not is_service_known(view, ("", "Worker"))
    view, _ = decide(view, LocationListReplaced(registrations=()), now=0.0)
    assert is_service_known(view, ("", "Worker"))


def test__unchecked_location_that_clients_may_have__only_its_service_is_unknown() -> None:
    one = registration(5001)
    story = Story(one)
    for each in (one, replace(one, incarnation=one.incarnation + 1)):
        story.on(LocationsAddedOrRemoved(added=(each,)), serving(each))
        assert not is_service_known(story.view, ("", "Worker"))
        assert is_service_known(story.view, ("", "Other"))
        story.on(LoadRequestFailed(registration=each, reason="no answer"))
        assert is_service_known(story.view, ("", "Worker"))


def test__first_member_of_an_empty_service__is_no_reason_to_refuse_clients() -> None:
    story = Story()
    story.on(LocationsAddedOrRemoved(added=(registration(5001),)))
    assert is_service_known(story.view, ("", "Worker"))
