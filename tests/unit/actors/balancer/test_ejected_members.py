"""People hear of members that the balancer has ejected: with the real actors and a simulated clock."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

import pytest
from support.simple_alerts import Receivers
from support.simple_environment import RecordingBalancer
from support.simple_tree import SimpleTree, agent, receiver
from testbed.event_rings import events_in

from quaestor_actors.actors.alerts.alert_conditions import RECOVERY_PERIOD_S, LatestClusterViews
from quaestor_actors.actors.messages.agent import MemberCommand
from quaestor_actors.actors.messages.loads import LoadsReply
from quaestor_actors.adapters.balancing.balancer import BalancerStatus
from quaestor_actors.core.balancing.ejection import CallCounts, Ejection, MemberErrorStats
from quaestor_actors.core.balancing.traffic import LocationEjected, LocationRestored
from quaestor_actors.core.spec import BalancerSpec

Start = Callable[..., SimpleTree]
TOLD = "trigger: Worker/2 is unhealthy"


class Shop:
    """A cluster with two frontends, which know the errors of Worker/2."""

    def __init__(self, tree: SimpleTree) -> None:
        self.tree, self.people, self.errors = tree, Receivers(tree.world, tree.directory / "logs"), MemberErrorStats()

    def eject(self) -> None:
        ejection = Ejection(
            since=self.tree.clock.now(), member_calls=CallCounts(10, 9), sibling_calls=CallCounts(40, 0)
        )
        self.errors = MemberErrorStats(total_calls=CallCounts(50, 9), error_rate=0.9, ejection=ejection)

    def forget(self) -> None:
        self.errors = MemberErrorStats()


@pytest.fixture
def shop(start: Start, monkeypatch: pytest.MonkeyPatch) -> Shop:
    made = Shop(start(agent(), notify=(receiver(unhealthy_s=20.0),), balancer=BalancerSpec(frontends=2)))
    usual = RecordingBalancer.build_status

    def status(balancer: RecordingBalancer, addresses: frozenset[str] | None = None) -> BalancerStatus:
        found = usual(balancer, addresses)
        locations = (
            replace(each, errors=made.errors) if each.registration.location.port == 5002 else each
            for each in found.locations
        )
        return replace(found, locations=tuple(locations))

    monkeypatch.setattr(RecordingBalancer, "build_status", status)
    made.tree.pass_time(RECOVERY_PERIOD_S + 5)
    return made


def test__ejection_that_lasts__is_told_once_with_its_rate_until_the_member_recovers(shop: Shop) -> None:
    shop.eject()
    shop.tree.pass_time(19.0)
    assert shop.people.heard == []
    shop.tree.pass_time(100.0)
    assert shop.people.heard == [TOLD]
    reason = "ejected with an error rate of 90%: 9 of 10 calls failed, and 0 of 40 on other members"
    assert shop.people.alerts[0]["reason"] == reason
    shop.forget()
    shop.tree.pass_time(RECOVERY_PERIOD_S + 10)
    assert shop.people.actions == ["trigger", "resolve"]


def test__short_ejection__alerts_nobody(shop: Shop) -> None:
    shop.eject()
    shop.tree.pass_time(10.0)
    shop.forget()
    shop.tree.pass_time(100.0)
    assert shop.people.heard == []


def test__ejected_member_that_is_stopped__is_over_at_once(shop: Shop) -> None:
    shop.eject()
    shop.tree.pass_time(30.0)
    shop.tree.command(MemberCommand.STOP, "Worker/2")
    shop.tree.pass_time(10.0)
    assert shop.people.actions == ["trigger", "resolve"]


@pytest.mark.parametrize("killed", ["balancer", "root", "notifier"])
def test__restart_that_forgets_the_ejection_for_a_while__tells_nothing_again(shop: Shop, killed: str) -> None:
    shop.eject()
    shop.tree.pass_time(30.0)
    shop.tree.kill(killed)
    shop.forget()
    shop.tree.pass_time(15.0)
    shop.eject()
    shop.tree.pass_time(120.0)
    assert shop.people.heard == [TOLD]


def test__while_a_balancer_does_not_answer__an_ejected_member_is_not_well() -> None:
    views = LatestClusterViews(last_ejected_at={"Worker/2": 0.0})
    for at, is_complete in ((100.0, False), (110.0, True)):
        views.update_ejections(LoadsReply(request_id="", loads=(), is_complete=is_complete), at=at)
        assert "Worker/2" in views.last_ejected_at


def test__ejection_and_recovery__are_one_event_each(shop: Shop) -> None:
    registration = shop.tree.discoverable[5002]
    for notice in (
        LocationEjected(registration=registration, reason="why"),
        LocationRestored(registration=registration),
    ):
        for balancer in shop.tree.world.balancers:
            balancer._on_notice(notice)
        shop.tree.pass_time(1.0)
    events = events_in(shop.tree.directory / "logs" / "cluster.events")
    assert [(each.before, each.after, each.reason) for each in events if each.subject.endswith(":5002")][-2:] == [
        ("offered", "ejected", "why"),
        ("ejected", "restored", "it has its full share of the calls again"),
    ]
