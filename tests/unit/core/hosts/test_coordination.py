"""The rules of coordination for the host's lease, its grants and kills, and following the store."""

from __future__ import annotations

import pytest
from unit.core.coordination_world import agreed

from quaestor_actors.core.follower import MIN_ETCD_RETRY_DELAY_S, RETRY_DELAY_AFTER_REFUSAL_S
from quaestor_actors.core.hosts import cluster_keys, coordination
from quaestor_actors.core.hosts.coordination import (
    CoordinationEffect,
    Event,
    HostCoordinationSettings,
    KillFloatingMembers,
)
from quaestor_actors.core.hosts.grants import FloatingMemberGrant, HostLease, RunningMembersChanged
from quaestor_actors.core.spec import Floating, Slot
from quaestor_actors.core.store import MAX_OPERATIONS, NO_LEASE, Deleted, KeyValue, Listing, WatchBatch
from quaestor_actors.core.store_requests import (
    ChangeStore,
    ClockAdvanced,
    GrantLease,
    KeepLeaseAlive,
    KeyChangesReceived,
    KeysListed,
    LeaseConfirmed,
    LeaseGone,
    LeaseRequestFailed,
    ListAllKeys,
    ListOrWatchFailed,
    TransactionFailed,
    TransactionFinished,
    WatchKeys,
)

RULES = HostCoordinationSettings(
    cluster="demo", host="a1", hosts=("a1", "a2"), floating_agents=(Floating(agent="Worker", count=1),)
)
SLOT = Slot("Worker", 1)
LEASE, OTHER = 7, 8
START = 1000.0
HELD = LeaseConfirmed(lease=LEASE, ttl_s=RULES.ttl_s)
FAILED = LeaseRequestFailed(reason="no answer")
TERM = HostLease(lease=LEASE, expires_at=START + 5)


def entry(key: str, value: str, revision: int, lease: int = NO_LEASE) -> KeyValue:
    return KeyValue(key=key, value=value, create_revision=revision, mod_revision=revision, lease=lease)


HOST = entry(cluster_keys.build_host_key("demo", "a1"), "a1", 2, LEASE)
COORDINATOR = entry(cluster_keys.build_coordinator_key("demo"), "a2", 3, OTHER)
PLACE = entry(cluster_keys.build_member_placement_key("demo", SLOT), "a1", 4)
ELSEWHERE = entry(cluster_keys.build_member_placement_key("demo", SLOT), "a2", 6)
CLAIM = entry(cluster_keys.build_claim_key("demo", SLOT), "a1", 5, LEASE)
ALL = (HOST, COORDINATOR, PLACE, CLAIM)


class Host:
    """The state machine with a clock."""

    def __init__(self, *, term: HostLease | None = None, granted: dict[Slot, int] | None = None) -> None:
        self.now = START
        self.state = coordination.create_coordination_state(now=START, term=term, granted_tokens=granted)

    def on(self, event: Event, *, after_s: float = 0.0) -> list[CoordinationEffect]:
        self.now += after_s
        self.state, effects = coordination.decide(self.state, event, self.now, RULES)
        return effects

    def wait(self, duration_s: float) -> list[CoordinationEffect]:
        return self.on(ClockAdvanced(), after_s=duration_s)

    def read(self, *entries: KeyValue, revision: int = 9) -> list[CoordinationEffect]:
        listing = Listing(revision=revision, entries=(agreed(RULES), *entries))
        return self.on(KeysListed(number=self.state.follower.list_or_watch_request_id, listing=listing))

    def hear(self, *events: KeyValue | Deleted, revision: int = 10) -> list[CoordinationEffect]:
        return self.on(
            KeyChangesReceived(
                number=self.state.follower.list_or_watch_request_id, batch=WatchBatch(revision=revision, events=events)
            )
        )

    def deadline(self) -> float | None:
        return coordination.find_next_deadline(self.state, self.now, RULES)

    def is_entitled(self) -> bool:
        return coordination.may_run_members(self.state, self.now, RULES)


@pytest.fixture
def host() -> Host:
    return Host()


@pytest.fixture
def running() -> Host:
    """A host that runs the member."""
    host = Host()
    host.wait(0)
    host.on(HELD)
    host.read(*ALL)
    host.hear(revision=9)
    host.on(RunningMembersChanged(running_members=frozenset({SLOT}), applied_grant=host.state.grant_number))
    return host


def test__restore__its_offset_gives_a_running_member_a_higher_token(running: Host) -> None:
    (grant,) = running.hear(entry(cluster_keys.build_offset_key("demo"), "1000", 10))
    assert isinstance(grant, FloatingMemberGrant)
    assert grant.token_by_member == {SLOT: 1000 + CLAIM.create_revision}


def test__many_members_placed_here__one_write_claims_as_many_as_etcd_allows(running: Host) -> None:
    slots = [Slot("Worker", number) for number in range(2, 2 + MAX_OPERATIONS)]
    effects = running.hear(*(entry(cluster_keys.build_member_placement_key("demo", each), "a1", 10) for each in slots))
    (write,) = (each for each in effects if isinstance(each, ChangeStore))
    claims = {each.key for each in write.operations}
    assert len(claims) == MAX_OPERATIONS // 2
    assert {each.key for each in write.conditions} == claims | {key.replace("/claims/", "/slots/") for key in claims}


# The lease


def test__at_the_start__nothing_may_run_and_a_lease_and_the_keys_are_requested(host: Host) -> None:
    granted, *rest = host.wait(0)
    assert isinstance(granted, FloatingMemberGrant)
    assert granted.token_by_member == {}
    assert rest == [GrantLease(ttl_s=10.0), ListAllKeys(number=1)]


def test__lease__is_kept_alive_every_refresh(running: Host) -> None:
    assert running.deadline() == START + RULES.refresh_interval_s
    for _ in range(3):
        assert running.wait(RULES.refresh_interval_s) == [KeepLeaseAlive(lease=LEASE)]
        assert running.on(HELD) == []


def test__failure_to_keep_the_lease_alive__is_followed_by_another_try_soon(running: Host) -> None:
    running.wait(RULES.refresh_interval_s)
    assert running.on(FAILED) == []
    assert running.deadline() == running.now + MIN_ETCD_RETRY_DELAY_S
    assert running.wait(MIN_ETCD_RETRY_DELAY_S) == [KeepLeaseAlive(lease=LEASE)]
    assert running.state.store_error == "no answer"
    running.on(HELD)
    assert running.state.store_error is None


def test__lease__counts_from_before_the_request(host: Host) -> None:
    host.wait(0)
    host.on(HELD, after_s=1.5)
    assert host.state.lease_with_expiry == HostLease(lease=LEASE, expires_at=START + RULES.ttl_s)


@pytest.mark.parametrize(("ttl_s", "counted_s"), [(30.0, 10.0), (4.0, 4.0)])
def test__lease_of_another_configuration__counts_for_the_shorter_time(
    host: Host, ttl_s: float, counted_s: float
) -> None:
    host.wait(0)
    host.on(LeaseConfirmed(lease=LEASE, ttl_s=ttl_s))
    assert host.state.lease_with_expiry == HostLease(lease=LEASE, expires_at=START + counted_s)


@pytest.mark.parametrize(("ttl_s", "margin_s"), [(2.0, 0.5), (5.0, 0.5), (10.0, 1.0), (60.0, 6.0)])
def test__margin__is_a_tenth_and_half_a_second_at_least(ttl_s: float, margin_s: float) -> None:
    assert HostCoordinationSettings(cluster="demo", host="a1", hosts=("a1",), ttl_s=ttl_s).margin_s == pytest.approx(
        margin_s
    )


def test__host_without_answers__kills_its_floating_members_the_margin_before_its_lease_ends(running: Host) -> None:
    running.wait(RULES.refresh_interval_s)
    last = START + RULES.ttl_s - RULES.margin_s
    assert running.deadline() == last
    assert running.wait(last - running.now - 0.001) == []
    assert running.is_entitled()
    grant, kill = running.wait(0.001)
    assert not running.is_entitled()
    # The grant comes first, so that no agent restarts the killed member.
    assert isinstance(grant, FloatingMemberGrant)
    assert grant.token_by_member == {}
    assert isinstance(kill, KillFloatingMembers)
    assert kill.slots == {SLOT}


def test__stopping_member__is_killed_too_when_the_lease_ends(running: Host) -> None:
    assert [type(effect) for effect in running.hear(ELSEWHERE)] == [FloatingMemberGrant]
    running.wait(RULES.refresh_interval_s)
    assert running.deadline() == START + RULES.ttl_s - RULES.margin_s
    effects = running.wait(RULES.ttl_s)
    assert [effect.slots for effect in effects if isinstance(effect, KillFloatingMembers)] == [{SLOT}]


def test__member_that_restarts_before_its_agent_knows_of_the_kill__is_killed_again(running: Host) -> None:
    running.wait(RULES.ttl_s)
    running.on(RunningMembersChanged(running_members=frozenset(), applied_grant=running.state.grant_number - 1))
    effects = running.on(
        RunningMembersChanged(running_members=frozenset({SLOT}), applied_grant=running.state.grant_number - 1)
    )
    assert [effect.slots for effect in effects if isinstance(effect, KillFloatingMembers)] == [{SLOT}]


def test__host_whose_lease_is_kept_alive_after_all__may_run_its_members_again_if_it_still_has_the_claims(
    running: Host,
) -> None:
    running.wait(RULES.ttl_s)
    before = running.state.grant_number
    running.on(FAILED)
    assert running.wait(MIN_ETCD_RETRY_DELAY_S) == [
        KillFloatingMembers(
            slots=frozenset({SLOT}), reason="the host's lease could not be kept alive, so another host may run it"
        ),
        KeepLeaseAlive(lease=LEASE),
    ]
    running.on(RunningMembersChanged(running_members=frozenset(), applied_grant=before))
    assert running.on(HELD) == [ListAllKeys(number=running.state.follower.list_or_watch_request_id)]
    assert running.read(*ALL)[0] == FloatingMemberGrant(
        number=before + 1, token_by_member={SLOT: CLAIM.create_revision}
    )


def test__host_whose_lease_ended_as_it_was_kept_alive__may_run_nothing(running: Host) -> None:
    running.wait(RULES.refresh_interval_s)
    # The answer arrives before the host has looked at its clock.
    grant, kill, *_ = running.on(HELD, after_s=RULES.ttl_s - RULES.margin_s - RULES.refresh_interval_s)
    assert isinstance(grant, FloatingMemberGrant)
    assert isinstance(kill, KillFloatingMembers)
    assert (grant.token_by_member, kill.slots) == ({}, {SLOT})
    assert running.is_entitled()
    assert not any(isinstance(effect, FloatingMemberGrant) for effect in running.read(COORDINATOR))


def test__answer_after_the_possible_end_of_the_lease__entitles_to_nothing(running: Host) -> None:
    running.wait(RULES.refresh_interval_s)
    effects = running.on(HELD, after_s=RULES.ttl_s)
    assert any(isinstance(effect, KillFloatingMembers) for effect in effects)
    assert not running.is_entitled()


def test__ended_lease__members_are_killed_and_a_new_lease_and_all_keys_are_requested(running: Host) -> None:
    running.wait(RULES.refresh_interval_s)
    grant, kill, *rest = running.on(LeaseGone(lease=LEASE))
    assert isinstance(grant, FloatingMemberGrant)
    assert isinstance(kill, KillFloatingMembers)
    assert rest == [GrantLease(ttl_s=10.0), ListAllKeys(number=running.state.follower.list_or_watch_request_id)]


# Successors of a dead actor


def test__successor__keeps_the_lease_and_its_members() -> None:
    host = Host(term=TERM, granted={SLOT: CLAIM.create_revision})
    assert host.is_entitled()
    grant, *rest = host.wait(0)
    assert isinstance(grant, FloatingMemberGrant)
    assert grant.token_by_member == {SLOT: CLAIM.create_revision}
    assert rest == [KeepLeaseAlive(lease=LEASE), ListAllKeys(number=1)]
    assert host.on(RunningMembersChanged(running_members=frozenset({SLOT}), applied_grant=grant.number)) == []
    assert host.read(*ALL) == [WatchKeys(number=2, from_revision=10)]


def test__successor_after_the_end_of_the_lease__kills_what_was_granted() -> None:
    host = Host(term=HostLease(lease=LEASE, expires_at=START - 1), granted={SLOT: 5})
    effects = host.wait(0)
    assert [effect.slots for effect in effects if isinstance(effect, KillFloatingMembers)] == [{SLOT}]
    assert KeepLeaseAlive(lease=LEASE) in effects


def test__successor_without_a_term__kills_all_reported_members() -> None:
    host = Host()
    host.wait(0)
    effects = host.on(RunningMembersChanged(running_members=frozenset({SLOT}), applied_grant=0))
    assert [effect.slots for effect in effects if isinstance(effect, KillFloatingMembers)] == [{SLOT}]


def test__successor_without_a_term__kills_members_of_its_predecessors_lease() -> None:
    host = Host()
    host.wait(0)
    host.on(LeaseConfirmed(lease=OTHER, ttl_s=10.0))
    host.read(*ALL)
    effects = host.on(RunningMembersChanged(running_members=frozenset({SLOT}), applied_grant=0))
    assert [effect.slots for effect in effects if isinstance(effect, KillFloatingMembers)] == [{SLOT}]


def test__grants__have_greater_numbers_than_all_of_a_predecessor(running: Host) -> None:
    host = Host(term=TERM)
    host.now += 0.1
    successor = coordination.create_coordination_state(now=host.now, term=TERM)
    assert successor.grant_number > running.state.grant_number


def test__applied_grant_of_a_predecessor__does_not_count_for_the_successor(running: Host) -> None:
    applied = running.state.grant_number
    host = Host(term=TERM, granted={})
    host.now = START + 1.0
    host.state = coordination.create_coordination_state(now=host.now, term=TERM)
    host.wait(0)
    host.on(RunningMembersChanged(running_members=frozenset(), applied_grant=applied))
    effects = [*host.read(HOST, COORDINATOR, ELSEWHERE, CLAIM), *host.hear(revision=9)]
    assert not any(isinstance(effect, ChangeStore) for effect in effects)


def test__successor_without_a_term__kills_reported_members_without_waiting_for_a_list() -> None:
    host = Host()
    host.wait(0)
    host.on(LeaseConfirmed(lease=OTHER, ttl_s=10.0))
    effects = host.on(RunningMembersChanged(running_members=frozenset({SLOT}), applied_grant=0))
    assert [effect.slots for effect in effects if isinstance(effect, KillFloatingMembers)] == [{SLOT}]


def test__member_that_restarts_after_the_lease_was_lost__is_killed_before_anything_is_listed(
    running: Host,
) -> None:
    running.wait(RULES.refresh_interval_s)
    running.on(LeaseGone(lease=LEASE))
    running.on(RunningMembersChanged(running_members=frozenset(), applied_grant=running.state.grant_number - 1))
    running.on(LeaseConfirmed(lease=OTHER, ttl_s=10.0))
    effects = running.on(
        RunningMembersChanged(running_members=frozenset({SLOT}), applied_grant=running.state.grant_number - 1)
    )
    assert [effect.slots for effect in effects if isinstance(effect, KillFloatingMembers)] == [{SLOT}]


def test__member_that_is_stopping_when_the_watch_breaks__may_finish(running: Host) -> None:
    running.hear(ELSEWHERE)
    assert running.on(ListOrWatchFailed(number=running.state.follower.list_or_watch_request_id, reason="broken")) == []


# Following the store


def test__keys__are_listed_and_then_watched_from_the_next_revision(host: Host) -> None:
    host.wait(0)
    assert host.read(HOST, revision=20) == [WatchKeys(number=2, from_revision=21)]
    host.hear(COORDINATOR, revision=21)
    assert coordination.find_coordinator(host.state, RULES) == "a2"
    host.hear(Deleted(key=COORDINATOR.key, mod_revision=22), revision=22)
    assert coordination.find_coordinator(host.state, RULES) is None


def test__answer_of_an_older_list_or_watch__is_dropped(running: Host) -> None:
    before = running.state
    old = running.state.follower.list_or_watch_request_id - 1
    gone = Deleted(key=CLAIM.key, mod_revision=10)
    for event in (
        KeysListed(number=old, listing=Listing(revision=10, entries=())),
        KeyChangesReceived(number=old, batch=WatchBatch(revision=10, events=(gone,))),
        ListOrWatchFailed(number=old, reason="broken"),
    ):
        assert running.on(event) == []
        assert running.state == before


def test__broken_watch__all_keys_are_listed_again_soon_and_members_run_on(running: Host) -> None:
    assert running.on(ListOrWatchFailed(number=running.state.follower.list_or_watch_request_id, reason="broken")) == []
    assert running.deadline() == running.now + MIN_ETCD_RETRY_DELAY_S
    (again,) = running.wait(MIN_ETCD_RETRY_DELAY_S)
    assert isinstance(again, ListAllKeys)
    assert isinstance(running.read(*ALL)[0], WatchKeys)
    assert running.state.fencing_token_by_granted_member == {SLOT: CLAIM.create_revision}


def test__store_that_has_lost_data__is_listed_again(host: Host) -> None:
    host.wait(0)
    host.read(HOST, revision=20)
    host.hear(revision=3)
    assert isinstance(host.wait(MIN_ETCD_RETRY_DELAY_S)[0], ListAllKeys)


def test__during_a_change__nothing_is_listed(host: Host) -> None:
    host.wait(0)
    host.on(HELD)
    changes = [effect for effect in [*host.read(), *host.hear(revision=9)] if isinstance(effect, ChangeStore)]
    assert len(changes) == 1
    host.on(ListOrWatchFailed(number=host.state.follower.list_or_watch_request_id, reason="broken"))
    assert host.wait(MIN_ETCD_RETRY_DELAY_S) == []
    answer = TransactionFinished(number=changes[0].number, has_succeeded=True, revision=10)
    assert host.on(answer) == [ListAllKeys(number=host.state.follower.list_or_watch_request_id)]


def test__wiped_store__is_changed_again_in_spite_of_its_low_revisions(host: Host) -> None:
    host.wait(0)
    host.on(HELD)
    host.read(revision=5000)
    host.on(TransactionFinished(number=1, has_succeeded=True, revision=5001))
    assert host.on(ListOrWatchFailed(number=host.state.follower.list_or_watch_request_id, reason="broken")) == []
    host.wait(MIN_ETCD_RETRY_DELAY_S)
    assert any(isinstance(effect, ChangeStore) for effect in host.read(revision=1))


def test__change_of_unknown_outcome__everything_is_listed_before_the_next(host: Host) -> None:
    host.wait(0)
    host.on(HELD)
    host.read()
    assert host.on(TransactionFailed(number=1, reason="no answer")) == []
    assert [type(effect) for effect in host.wait(MIN_ETCD_RETRY_DELAY_S)] == [ListAllKeys]
    assert [type(effect) for effect in host.read()] == [WatchKeys]
    assert [type(effect) for effect in host.wait(0.5)] == [ChangeStore]


def test__refused_change__is_repeated_late_and_is_trouble_until_then(host: Host) -> None:
    host.wait(0)
    host.on(HELD)
    host.read()
    host.on(TransactionFailed(number=1, reason="denied", is_refused=True))
    host.wait(MIN_ETCD_RETRY_DELAY_S)
    effects = [*host.read(), *host.hear(revision=9), *host.wait(RETRY_DELAY_AFTER_REFUSAL_S - 0.1), *host.on(HELD)]
    assert not any(isinstance(effect, ChangeStore) for effect in effects)
    assert host.state.store_error == "denied"
    assert any(isinstance(effect, ChangeStore) for effect in host.wait(0.1))
