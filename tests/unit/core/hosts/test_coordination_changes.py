"""The rules of coordination for changes of the store, and for their conditions."""

from __future__ import annotations

from dataclasses import replace

import pytest
from unit.core.coordination_world import agreed

from quaestor_actors.core.follower import MIN_ETCD_RETRY_DELAY_S
from quaestor_actors.core.hosts import cluster_keys, coordination
from quaestor_actors.core.hosts.coordination import (
    CoordinationEffect,
    Event,
    HostCoordinationSettings,
    KillFloatingMembers,
)
from quaestor_actors.core.hosts.grants import FloatingMemberGrant, HostLeaving, RunningMembersChanged
from quaestor_actors.core.spec import Floating, Slot
from quaestor_actors.core.store import (
    MAX_OPERATIONS,
    NO_LEASE,
    Delete,
    Deleted,
    HasLease,
    HasRevision,
    KeyValue,
    Listing,
    Put,
    WatchBatch,
)
from quaestor_actors.core.store_requests import (
    ChangeStore,
    ClockAdvanced,
    GrantLease,
    KeyChangesReceived,
    KeysListed,
    LeaseConfirmed,
    LeaseGone,
    ListAllKeys,
    ListOrWatchFailed,
    RevokeLease,
    TransactionFinished,
)

CONDITIONS = 128
"""The most conditions of a transaction in etcd; it is also the most operations."""
LEASE, OTHER = 7, 8
SLOT = Slot("Worker", 1)
RULES = HostCoordinationSettings(
    cluster="demo", host="a1", hosts=("a1", "a2"), floating_agents=(Floating(agent="Worker", count=1),)
)


def entry(key: str, value: str, revision: int, lease: int = NO_LEASE) -> KeyValue:
    return KeyValue(key=key, value=value, create_revision=revision, mod_revision=revision, lease=lease)


HERE = entry(cluster_keys.build_host_key("demo", "a1"), "a1", 2, LEASE)
THERE = entry(cluster_keys.build_host_key("demo", "a2"), "a2", 2, OTHER)
COORDINATES = entry(cluster_keys.build_coordinator_key("demo"), "a1", 3, LEASE)
FOLLOWS = entry(cluster_keys.build_coordinator_key("demo"), "a2", 3, OTHER)
PLACE = entry(cluster_keys.build_member_placement_key("demo", SLOT), "a1", 4)
ELSEWHERE = entry(cluster_keys.build_member_placement_key("demo", SLOT), "a2", 6)
CLAIM = entry(cluster_keys.build_claim_key("demo", SLOT), "a1", 5, LEASE)
CLAIMED = entry(cluster_keys.build_claim_key("demo", SLOT), "a2", 5, OTHER)


class Host:
    """The state machine with a lease, which follows a store with these keys."""

    def __init__(self, *entries: KeyValue, rules: HostCoordinationSettings = RULES) -> None:
        self.now, self.rules = 1000.0, rules
        self.state = coordination.create_coordination_state(now=self.now)
        self.on(ClockAdvanced())
        self.on(LeaseConfirmed(lease=LEASE, ttl_s=rules.ttl_s))
        listing = Listing(revision=9, entries=(agreed(rules, replace(rules, host="a2")), *entries))
        self.first = self.on(KeysListed(number=self.state.follower.list_or_watch_request_id, listing=listing))

    def on(self, event: Event, *, after_s: float = 0.0) -> list[CoordinationEffect]:
        self.now += after_s
        self.state, effects = coordination.decide(self.state, event, self.now, self.rules)
        return effects

    def hear(self, *events: KeyValue | Deleted) -> list[CoordinationEffect]:
        revision = max(event.mod_revision for event in events)
        batch = WatchBatch(revision=revision, events=events)
        return self.on(KeyChangesReceived(number=self.state.follower.list_or_watch_request_id, batch=batch))

    def runs(self, *slots: Slot, behind: int = 0) -> list[CoordinationEffect]:
        """Report the running members; `behind`: how many grants are not applied yet."""
        return self.on(
            RunningMembersChanged(running_members=frozenset(slots), applied_grant=self.state.grant_number - behind)
        )


def changes(effects: list[CoordinationEffect]) -> list[ChangeStore]:
    return [effect for effect in effects if isinstance(effect, ChangeStore)]


def grants(effects: list[CoordinationEffect]) -> list[dict[Slot, int]]:
    return [dict(effect.token_by_member) for effect in effects if isinstance(effect, FloatingMemberGrant)]


# The host's presence and the coordinator


def test__host__announces_itself_unless_its_name_is_taken() -> None:
    assert changes(Host().first) == [
        ChangeStore(
            number=1,
            operations=(Put(key=HERE.key, value="a1", lease=LEASE),),
            conditions=(HasRevision(key=HERE.key, mod_revision=0),),
        )
    ]


def test__name_of_the_host_under_another_lease__is_waited_for() -> None:
    host = Host(replace(HERE, lease=OTHER), FOLLOWS)
    assert not changes(host.first)
    assert changes(host.hear(Deleted(key=HERE.key, mod_revision=10)))


def test__present_host__coordinates_unless_another_one_does() -> None:
    (change,) = changes(Host(HERE).first)
    assert change.operations == (Put(key=COORDINATES.key, value="a1", lease=LEASE),)
    assert change.conditions == (HasRevision(key=COORDINATES.key, mod_revision=0),)
    assert not changes(Host(HERE, FOLLOWS).first)


def test__next_change__waits_until_the_watch_has_delivered_the_last_one() -> None:
    host = Host()
    assert not changes(host.on(TransactionFinished(number=1, has_succeeded=True, revision=10)))
    assert len(changes(host.hear(replace(HERE, mod_revision=10)))) == 1


def test__change_that_the_watch_delivers_before_its_answer__still_waits_for_the_answer() -> None:
    host = Host()
    assert not changes(host.hear(replace(HERE, mod_revision=10)))
    assert len(changes(host.on(TransactionFinished(number=1, has_succeeded=True, revision=10)))) == 1


def test__change_whose_conditions_do_not_hold__is_decided_again_soon() -> None:
    host = Host()
    assert not changes(host.on(TransactionFinished(number=1, has_succeeded=False, revision=12)))
    assert coordination.find_next_deadline(host.state, host.now, RULES) == host.now + MIN_ETCD_RETRY_DELAY_S
    assert len(changes(host.on(ClockAdvanced(), after_s=MIN_ETCD_RETRY_DELAY_S))) == 1


def test__host_whose_lease_is_nearly_over__changes_nothing() -> None:
    host = Host(HERE, FOLLOWS)
    host.on(ClockAdvanced(), after_s=RULES.ttl_s - RULES.margin_s)
    assert not changes(host.hear(Deleted(key=FOLLOWS.key, mod_revision=10)))


# The places of members


def test__coordinator__places_members_on_the_condition_that_it_still_coordinates() -> None:
    (change,) = changes(Host(HERE, COORDINATES).first)
    assert change.operations == (Put(key=PLACE.key, value="a1"),)
    assert change.conditions == (
        HasLease(key=COORDINATES.key, lease=LEASE),
        HasRevision(key=agreed(RULES).key, mod_revision=1),
        HasRevision(key=PLACE.key, mod_revision=0),
    )


def test__member_of_a_lost_host__is_placed_anew() -> None:
    host = Host(HERE, THERE, COORDINATES, ELSEWHERE, CLAIMED)
    assert not changes(host.first)
    (change,) = changes(host.hear(Deleted(key=THERE.key, mod_revision=10)))
    assert change.operations == (Put(key=PLACE.key, value="a1"),)
    assert HasRevision(key=PLACE.key, mod_revision=ELSEWHERE.mod_revision) in change.conditions


def test__new_coordinator__keeps_right_places() -> None:
    assert not changes(Host(HERE, THERE, COORDINATES, ELSEWHERE, CLAIMED).first)


def test__member_that_is_no_longer_configured__has_no_place() -> None:
    surplus = entry(cluster_keys.build_member_placement_key("demo", Slot("Worker", 2)), "a2", 4)
    (change,) = changes(Host(HERE, THERE, COORDINATES, ELSEWHERE, surplus).first)
    assert change.operations == (Delete(key=surplus.key),)
    assert HasRevision(key=surplus.key, mod_revision=4) in change.conditions


def test__many_members__are_placed_by_transactions_within_etcds_limit() -> None:
    rules = replace(RULES, floating_agents=(Floating(agent="Worker", count=250),))
    host = Host(HERE, COORDINATES, rules=rules)
    (change,) = changes(host.first)
    assert len(change.operations) == MAX_OPERATIONS - 2
    assert len(change.conditions) <= CONDITIONS


# Claims and releases


def test__member_that_is_placed_here__is_claimed_on_the_condition_that_place_and_claim_are_unchanged() -> None:
    (change,) = changes(Host(HERE, FOLLOWS, PLACE).first)
    assert change.operations == (Put(key=CLAIM.key, value="a1", lease=LEASE),)
    assert change.conditions == (
        HasRevision(key=PLACE.key, mod_revision=PLACE.mod_revision),
        HasRevision(key=CLAIM.key, mod_revision=0),
    )


def test__member_that_runs_elsewhere__is_claimed_after_its_release() -> None:
    host = Host(HERE, FOLLOWS, PLACE, CLAIMED)
    assert not changes(host.first)
    assert len(changes(host.hear(Deleted(key=CLAIMED.key, mod_revision=10)))) == 1


def test__member_that_is_claimed_and_placed_here__may_run_with_the_claims_revision_as_token() -> None:
    assert grants(Host(HERE, FOLLOWS, PLACE, CLAIM).first) == [{SLOT: 5}]
    assert not grants(Host(HERE, FOLLOWS, PLACE).first)
    assert not grants(Host(HERE, FOLLOWS, ELSEWHERE, CLAIM).first)


def test__member_that_is_placed_elsewhere__is_stopped_and_then_released_when_all_agents_have_confirmed_it() -> None:
    host = Host(HERE, FOLLOWS, PLACE, CLAIM)
    host.runs(SLOT)
    effects = host.hear(ELSEWHERE)
    assert grants(effects) == [{}]
    assert len(effects) == 1
    assert not changes(host.runs(behind=1))
    assert not changes(host.runs(SLOT))
    (change,) = changes(host.runs())
    assert change.operations == (Delete(key=CLAIM.key),)
    assert change.conditions == (
        HasRevision(key=CLAIM.key, mod_revision=CLAIM.mod_revision),
        HasRevision(key=ELSEWHERE.key, mod_revision=ELSEWHERE.mod_revision),
    )


def test__claim__is_not_released_before_the_first_report_of_running_members() -> None:
    assert not changes(Host(HERE, FOLLOWS, ELSEWHERE, CLAIM).first)


def test__member_that_is_placed_here_again_before_its_release__keeps_its_claim() -> None:
    host = Host(HERE, FOLLOWS, PLACE, CLAIM)
    host.runs(SLOT)
    host.hear(ELSEWHERE)
    effects = host.hear(replace(PLACE, mod_revision=11))
    assert grants(effects) == [{SLOT: 5}]
    assert not changes(host.runs())


def test__member_without_a_place__is_stopped_and_released() -> None:
    host = Host(HERE, FOLLOWS, CLAIM)
    (change,) = changes(host.runs())
    assert change.operations == (Delete(key=CLAIM.key),)
    assert change.conditions[1] == HasRevision(key=PLACE.key, mod_revision=0)


def test__many_members__are_released_by_transactions_within_etcds_limit() -> None:
    claims = [entry(cluster_keys.build_claim_key("demo", Slot("Worker", n)), "a1", 5, LEASE) for n in range(1, 200)]
    (change,) = changes(Host(HERE, FOLLOWS, *claims).runs())
    assert len(change.operations) > 1
    assert len(change.conditions) <= CONDITIONS


def test__lost_claim__member_is_killed_and_claimed_again() -> None:
    host = Host(HERE, FOLLOWS, PLACE, CLAIM)
    host.runs(SLOT)
    grant, kill, change = host.hear(Deleted(key=CLAIM.key, mod_revision=10))
    assert isinstance(grant, FloatingMemberGrant)
    assert grant.token_by_member == {}
    assert isinstance(kill, KillFloatingMembers)
    assert kill.slots == {SLOT}
    assert isinstance(change, ChangeStore)
    assert change.operations == (Put(key=CLAIM.key, value="a1", lease=LEASE),)


# Leaving


def test__leaving_host__stops_its_members_and_deletes_its_own_keys_at_once() -> None:
    host = Host(HERE, THERE, COORDINATES, PLACE, CLAIM)
    host.runs(SLOT)
    effects = host.on(HostLeaving())
    assert grants(effects) == [{}]
    (change,) = changes(effects)
    assert change.operations == (Delete(key=HERE.key), Delete(key=COORDINATES.key))
    assert set(change.conditions) == {HasLease(key=each.key, lease=LEASE) for each in (HERE, COORDINATES)}


def test__host_without_members_that_leaves__releases_its_claims_and_revokes_its_lease_at_once() -> None:
    host = Host(HERE, FOLLOWS, PLACE, CLAIM)
    host.runs(SLOT)
    host.on(HostLeaving())
    host.on(TransactionFinished(number=1, has_succeeded=True, revision=10))
    assert host.hear(Deleted(key=HERE.key, mod_revision=10)) == []
    (released,) = host.runs()
    assert isinstance(released, ChangeStore)
    assert released.operations == (Delete(key=CLAIM.key),)
    host.on(TransactionFinished(number=2, has_succeeded=True, revision=11))
    assert host.hear(Deleted(key=CLAIM.key, mod_revision=11)) == [RevokeLease(lease=LEASE)]
    assert host.on(ClockAdvanced(), after_s=30) == []


def test__leaving_host__claims_nothing_and_does_not_coordinate() -> None:
    host = Host(HERE, FOLLOWS)
    host.on(HostLeaving())
    host.on(TransactionFinished(number=1, has_succeeded=True, revision=10))
    gone = [Deleted(key=each.key, mod_revision=10) for each in (HERE, FOLLOWS)]
    assert not changes(host.hear(*gone, replace(PLACE, mod_revision=10)))


@pytest.mark.parametrize("said", ["nothing", "older"])
def test__leaving_host__keeps_its_lease_until_all_agents_have_confirmed_that_nothing_runs(said: str) -> None:
    host = Host(FOLLOWS)
    host.on(TransactionFinished(number=1, has_succeeded=False, revision=9))
    effects = host.on(HostLeaving(), after_s=MIN_ETCD_RETRY_DELAY_S)
    if said == "older":
        effects += host.runs(behind=1)
    assert not any(isinstance(effect, RevokeLease) for effect in effects)
    assert any(isinstance(effect, RevokeLease) for effect in host.runs())


def test__host_that_leaves_during_an_outage_of_the_store__stops_its_members() -> None:
    host = Host(HERE, FOLLOWS, PLACE, CLAIM)
    host.runs(SLOT)
    host.on(ListOrWatchFailed(number=host.state.follower.list_or_watch_request_id, reason="broken"))
    assert grants(host.on(HostLeaving())) == [{}]
    assert not any(isinstance(effect, RevokeLease) for effect in host.runs())


def test__leaving_host_that_loses_its_lease__requests_no_other() -> None:
    host = Host(HERE, FOLLOWS, PLACE, CLAIM)
    host.runs(SLOT)
    host.on(HostLeaving())
    host.on(ClockAdvanced(), after_s=RULES.refresh_interval_s)
    effects = host.on(LeaseGone(lease=LEASE))
    assert [effect.slots for effect in effects if isinstance(effect, KillFloatingMembers)] == [{SLOT}]
    assert not any(isinstance(effect, GrantLease) for effect in effects)
    assert {type(effect) for effect in host.on(ClockAdvanced(), after_s=60)} <= {ListAllKeys, KillFloatingMembers}
