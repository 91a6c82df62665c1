"""Coordinates a cluster's hosts through etcd: presence, the coordinator, and floating members.

Each host holds one lease. Under it are three kinds of keys:

- the host's own key: the host is present;
- its claims on members of floating agents;
- on one host, the coordinator's key.

The coordinator writes on which host each member is to run, always on the condition that it still coordinates. A host
runs a member only while its claim is in the store under its own lease. So a member that moves is stopped on the old
host, then released, then claimed and started on the new one. When a host is lost its lease ends, and all its keys
vanish at once. One-off steps have claims too, but no places: see `core.hosts.step_claims`. The hosts and
members are those of `core.hosts.agreement`; a host that it does not list withdraws, as one that leaves.

A drained host does not coordinate. A command moves its members, and after the last one it
withdraws its presence, so that it gets no others. It still runs the one-off steps that it needs.

A host that cannot keep its lease alive kills its floating members before the lease can end for others. It counts by
its own clock, from before its last request to the store, less `HostCoordinationSettings.margin_s`.

Leases and fencing: https://etcd.io/docs/v3.5/learning/why/#using-etcd-for-distributed-coordination
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field, replace
from typing import assert_never

from quaestor_actors.core import follower
from quaestor_actors.core.agent.state import MovedMemberState
from quaestor_actors.core.follower import (
    MAX_ETCD_RETRY_DELAY_S,
    MIN_ETCD_RETRY_DELAY_S,
    RETRY_DELAY_AFTER_REFUSAL_S,
    Follower,
    GrantedLease,
    LeaseLoss,
)
from quaestor_actors.core.hosts import cluster_keys
from quaestor_actors.core.hosts.grants import (
    FloatingMemberGrant,
    HostLease,
    HostLeaving,
    HostOneOffSteps,
    HostRelease,
    MemberMove,
    OneOffRunAnswer,
    RunningMembersChanged,
    StoredFloatingJobHistory,
)
from quaestor_actors.core.hosts.roles import PlacementPlanner
from quaestor_actors.core.hosts.step_claims import SeenRequests, StepPlanner, Write
from quaestor_actors.core.spec import Floating, Slot
from quaestor_actors.core.store import (
    MAX_OPERATIONS,
    Condition,
    Delete,
    Deleted,
    KeyValue,
    Listing,
    Operation,
    Put,
    WatchBatch,
)
from quaestor_actors.core.store_requests import ChangeStore, RevokeLease, TransactionFailed, TransactionFinished
from quaestor_actors.util.data_classes import dataclass

_MAX_JOB_RECORDS = MAX_OPERATIONS // 3
"""etcd limits the number of conditions in a transaction, and each record needs three."""
_MAX_CLAIMS = MAX_OPERATIONS // 2
"""To take or release a claim needs two."""


@dataclass(frozen=True, slots=True, kw_only=True)
class HostCoordinationSettings:
    cluster: str
    host: str
    hosts: tuple[str, ...]
    """All hosts, in the order of the configuration."""
    floating_agents: tuple[Floating, ...] = ()
    ttl_s: float = 10.0
    """The lifetime of the host's lease. Other hosts take over its members that long after it was lost."""
    refresh_interval_s: float = 1.0
    is_drained: bool = False
    release: HostRelease = field(default_factory=HostRelease)

    @property
    def margin_s(self) -> float:
        """How long before the end of its lease a host kills its floating members."""
        return follower.lease_margin_s(self.ttl_s)


@dataclass(frozen=True, slots=True, kw_only=True)
class CoordinationState:
    """Treat mappings as read-only. Times are seconds of a clock that runs while the machine sleeps."""

    follower: Follower = field(default_factory=Follower)
    entries: Mapping[str, KeyValue] = field(default_factory=dict)
    """This host's copy of all the cluster's etcd entries, by key."""

    pending_write: int | None = None
    """The number of the write that is in flight."""
    last_write: int = 0
    write_at: float = 0.0
    """The earliest time at which the next write may be sent after a failed one."""

    written_revision: int = 0
    """That of this host's last write since it listed the keys. Until the watch has it, the host writes nothing else."""

    fencing_token_by_granted_member: Mapping[Slot, int] = field(default_factory=dict)
    """The floating members that may run on this host. A token grows with each move."""
    grant_number: int = 0
    """That of the last `FloatingMemberGrant`. It exceeds all that an earlier coordinator on this host has used."""
    has_granted: bool = False
    """Whether the agents were told at least once which floating members may run here, even if none may."""
    running_members: frozenset[Slot] | None = None
    """The floating members that have or are about to get a process on this host, or None if unknown."""
    applied_grant: int = 0
    """The number of the last grant that the agents have applied. `running_members` results from it."""
    job_records: Mapping[Slot, StoredFloatingJobHistory] = field(default_factory=dict)
    """The records of this host's floating jobs, as they should be written to etcd."""
    steps: HostOneOffSteps = field(default_factory=HostOneOffSteps)
    seen_requests: SeenRequests = field(default_factory=dict)
    requested_moves: Mapping[Slot, MemberMove] = field(default_factory=dict)
    is_leaving: bool = False
    """Whether the host is about to stop, so that it claims no more members and does not coordinate."""

    @property
    def lease_with_expiry(self) -> HostLease | None:
        lease = self.follower.lease
        return None if lease is None else HostLease(lease=lease.number, expires_at=lease.expires_at)

    @property
    def is_synced(self) -> bool:
        """Whether the local copy of the etcd keys is up to date, apart from changes still in the watch."""
        return self.follower.is_current

    @property
    def store_error(self) -> str | None:
        """The reason why etcd cannot be used now, or None if it can."""
        return None if self.follower.outage is None else self.follower.outage.reason


Event = follower.Event | TransactionFinished | TransactionFailed | RunningMembersChanged | HostLeaving


# Effects


@dataclass(frozen=True, slots=True, kw_only=True)
class KillFloatingMembers:
    """Kill them at once, because other hosts may run them from now on."""

    slots: frozenset[Slot]
    reason: str


CoordinationEffect = follower.Request | RevokeLease | ChangeStore | FloatingMemberGrant | KillFloatingMembers


Transition = tuple[CoordinationState, list[CoordinationEffect]]


def create_coordination_state(
    *, now: float, term: HostLease | None = None, granted_tokens: dict[Slot, int] | None = None
) -> CoordinationState:
    """`term` and `granted_tokens` are those of a predecessor. If its term is over, its members are killed."""
    return CoordinationState(
        follower=Follower(lease=None if term is None else GrantedLease(number=term.lease, expires_at=term.expires_at)),
        fencing_token_by_granted_member=dict(granted_tokens or {}),
        # Greater than any number of a predecessor, which has made fewer than a thousand grants a second.
        grant_number=int(now * 1000),
        write_at=now,
    )


def decide(state: CoordinationState, event: Event, now: float, rules: HostCoordinationSettings) -> Transition:
    state = _handle(state, event, now, rules)
    if state.is_synced and (state.steps.pending_run_requests or state.seen_requests):
        state = replace(state, seen_requests=_steps(state, rules).note_requests(state.steps, state.seen_requests))
    state, effects = _update_grant(state, now, rules)
    state, requests = _plan_requests(state, now, rules)
    state, changes = _plan_write(state, now, rules)
    if state.store_error is not None and state.pending_write is None and now >= state.write_at:
        state = replace(state, follower=follower.recover(state.follower))
    return state, [*effects, *requests, *changes]


def find_next_deadline(state: CoordinationState, now: float, rules: HostCoordinationSettings) -> float | None:
    """Return when the next `ClockAdvanced` is due, if at all. Call this after a decision at `now`."""
    times = follower.list_deadlines(state.follower, _lease_rules(state, rules))
    if state.pending_write is None:
        times.append(state.write_at)
    if state.lease_with_expiry is not None:
        times.append(state.lease_with_expiry.expires_at - rules.margin_s)
    return min((at for at in times if at > now), default=None)


def may_run_members(state: CoordinationState, now: float, rules: HostCoordinationSettings) -> bool:
    """Return whether this host may still run the members that it has claimed."""
    return state.follower.has_valid_lease(now, rules)


def find_coordinator(state: CoordinationState, rules: HostCoordinationSettings) -> str | None:
    """Return the name of the coordinator host, or None if there is none or it is unknown."""
    found = state.entries.get(cluster_keys.build_coordinator_key(rules.cluster))
    return None if found is None else found.value


def _own_claims(state: CoordinationState, rules: HostCoordinationSettings) -> dict[Slot, int]:
    """Return the members that this host has claimed under its lease, each with its fencing token."""
    if (term := state.lease_with_expiry) is None:
        return {}
    claims = {}
    for key, entry in state.entries.items():
        if entry.lease == term.lease and (slot := cluster_keys.parse_claim_key(rules.cluster, key)) is not None:
            claims[slot] = cluster_keys.to_fencing_token(state.entries, rules.cluster, entry.create_revision)
    return claims


def read_job_records(
    state: CoordinationState, rules: HostCoordinationSettings
) -> dict[Slot, StoredFloatingJobHistory] | None:
    """Return the stored history of each floating job that this host has claimed, or None if out of sync.

    The histories are complete: etcd's watch delivers changes in order, so a host that sees its own claim has also seen
    all writes of the job's previous host, which can write nothing more.
    """
    if not state.is_synced:
        return None
    found = {
        slot: (token, state.entries.get(cluster_keys.build_job_record_key(rules.cluster, slot)))
        for slot, token in _own_claims(state, rules).items()
    }
    return {
        slot: StoredFloatingJobHistory(token=token, text=entry.value if entry else "")
        for slot, (token, entry) in found.items()
    }


def answer_one_off_step_requests(
    state: CoordinationState, rules: HostCoordinationSettings
) -> dict[Slot, OneOffRunAnswer] | None:
    """Return etcd's result for each floating one-off step that this host needs, or None if not known now."""
    if not state.is_synced:
        return None
    keys = _steps(state, rules)
    return {
        slot: keys.answer(slot, request, state.seen_requests)
        for slot, request in state.steps.pending_run_requests.items()
    }


def _steps(state: CoordinationState, rules: HostCoordinationSettings) -> StepPlanner:
    return StepPlanner(entries=state.entries, cluster=rules.cluster, host=rules.host)


def build_planner(state: CoordinationState, rules: HostCoordinationSettings) -> PlacementPlanner:
    return PlacementPlanner(
        entries=state.entries,
        cluster=rules.cluster,
        host=rules.host,
        hosts=rules.hosts,
        floating_agents=rules.floating_agents,
        is_drained=rules.is_drained,
        release=rules.release,
    )


def _takes_part(state: CoordinationState, rules: HostCoordinationSettings) -> bool:
    """Return whether this host may coordinate and claim members."""
    return not state.is_leaving and not build_planner(state, rules).is_unlisted(rules.host)


def _is_placed_here(state: CoordinationState, slot: Slot, rules: HostCoordinationSettings) -> bool:
    found = state.entries.get(cluster_keys.build_member_placement_key(rules.cluster, slot))
    return found is not None and found.value == rules.host and slot not in state.steps.configured_step_members


def _should_run_here(state: CoordinationState, slot: Slot, token: int, rules: HostCoordinationSettings) -> bool:
    """A claimed member should run if it is placed here, or is a one-off step whose run is not over."""
    if not _takes_part(state, rules):
        return False
    if _steps(state, rules).find_digest(slot, token) is None:
        return _is_placed_here(state, slot, rules)
    result = state.steps.results_to_store.get(slot)
    return result is None or result.token != token


# Handling of events


def _handle(state: CoordinationState, event: Event, now: float, rules: HostCoordinationSettings) -> CoordinationState:
    match event:
        case TransactionFinished() | TransactionFailed():
            return _on_written(state, event, now) if event.number == state.pending_write else state
        case RunningMembersChanged():
            return replace(
                state,
                running_members=event.running_members,
                applied_grant=event.applied_grant,
                job_records=event.job_records,
                steps=event.steps,
                requested_moves=event.moves,
            )
        case HostLeaving():
            return replace(state, is_leaving=True)
        case _:
            return _on_store_event(state, event, now, rules)


def _on_store_event(
    state: CoordinationState, event: follower.Event, now: float, rules: HostCoordinationSettings
) -> CoordinationState:
    following, update = follower.handle(state.follower, event, now, rules)
    state = replace(state, follower=following)
    match update:
        case Listing():
            return replace(state, entries={entry.key: entry for entry in update.entries}, written_revision=0)
        case WatchBatch():
            entries = dict(state.entries)
            for change in update.events:
                if isinstance(change, Deleted):
                    entries.pop(change.key, None)
                else:
                    entries[change.key] = change
            return replace(state, entries=entries)
        case LeaseLoss.POSSIBLE:
            return _forget_claims(state, rules)
        case _:
            return state


def _on_written(
    state: CoordinationState, event: TransactionFinished | TransactionFailed, now: float
) -> CoordinationState:
    state = replace(state, pending_write=None)
    match event:
        case TransactionFinished(has_succeeded=True):
            return replace(state, written_revision=event.revision)
        case TransactionFinished():
            # The store has changed, and the watch has yet to deliver that.
            return replace(state, write_at=now + MIN_ETCD_RETRY_DELAY_S)
        case TransactionFailed():
            # The store may have made the change: list everything before the next decision.
            following = follower.record_outage(state.follower, event.reason, now)
            following = follower.relist(following, event.reason, now + MIN_ETCD_RETRY_DELAY_S)
            delay_s = RETRY_DELAY_AFTER_REFUSAL_S if event.is_refused else MAX_ETCD_RETRY_DELAY_S
            return replace(state, follower=following, write_at=now + delay_s)
        case _:
            assert_never(event)


def _forget_claims(state: CoordinationState, rules: HostCoordinationSettings) -> CoordinationState:
    """Forget this host's claims until they are read from etcd again."""
    own = {cluster_keys.build_claim_key(rules.cluster, slot) for slot in _own_claims(state, rules)}
    entries = {key: entry for key, entry in state.entries.items() if key not in own}
    # If members are still granted, this makes the next decision send an empty grant.
    has_granted = state.has_granted and not state.fencing_token_by_granted_member
    return replace(state, entries=entries, fencing_token_by_granted_member={}, has_granted=has_granted)


# What this host may run


def _update_grant(state: CoordinationState, now: float, rules: HostCoordinationSettings) -> Transition:
    """Allow the floating members that this host may run now, and kill those whose claims it has lost.

    A claim is lost if it is gone without having been released.
    """
    if not may_run_members(state, now, rules):
        to_kill = frozenset(state.fencing_token_by_granted_member) | (state.running_members or frozenset())
        loss = "is lost" if state.lease_with_expiry is None else "could not be kept alive"
        reason = f"the host's lease {loss}"
        return _grant(state, {}, to_kill, reason)
    claims, running = _own_claims(state, rules), state.running_members or frozenset()
    if not state.is_synced:
        # Claims last as long as the lease, whatever has changed in the store meanwhile.
        unknown = running - claims.keys() - state.fencing_token_by_granted_member.keys()
        kept = {} if state.is_leaving else dict(state.fencing_token_by_granted_member)
        return _grant(state, kept, unknown, "this host has no claim on it in etcd")
    lost = (running | frozenset(state.fencing_token_by_granted_member)) - claims.keys()
    may_run = {slot: token for slot, token in claims.items() if _should_run_here(state, slot, token, rules)}
    keys = _steps(state, rules)
    digests = {token: digest for slot, token in may_run.items() if (digest := keys.find_digest(slot, token))}
    moved = build_planner(state, rules).read_moved_states(may_run)
    return _grant(state, may_run, lost, "the host's claim is lost", digests, moved)


def _grant(
    state: CoordinationState,
    slots: dict[Slot, int],
    to_kill: frozenset[Slot],
    reason: str,
    digests: Mapping[int, str] | None = None,
    moved_states: Mapping[Slot, MovedMemberState] | None = None,
) -> Transition:
    kills: list[CoordinationEffect] = []
    if to_kill:
        kills.append(KillFloatingMembers(slots=to_kill, reason=f"{reason}, so another host may run it"))
    if slots == state.fencing_token_by_granted_member and state.has_granted:
        return state, kills
    number = state.grant_number + 1
    # The grant goes first, so that no agent restarts a member that is killed.
    grant = FloatingMemberGrant(
        number=number,
        token_by_member=slots,
        one_off_digest_by_fencing_token=digests or {},
        moved_states=moved_states or {},
    )
    return replace(state, fencing_token_by_granted_member=slots, grant_number=number, has_granted=True), [grant, *kills]


# Requests: the lease, the list and the watch


def _plan_requests(state: CoordinationState, now: float, rules: HostCoordinationSettings) -> Transition:
    revocations: list[CoordinationEffect] = []
    if (
        state.is_leaving
        and state.lease_with_expiry is not None
        and state.follower.lease_request is None
        and _has_released_all(state, rules)
    ):
        revocations.append(RevokeLease(lease=state.lease_with_expiry.lease))
        state = replace(state, follower=replace(state.follower, lease=None))
    # During a change, a list could be from before it or from after it.
    may_list = state.pending_write is None
    following, requests = follower.collect_requests(state.follower, now, _lease_rules(state, rules), may_list=may_list)
    return replace(state, follower=following), [*revocations, *requests]


def _lease_rules(state: CoordinationState, rules: HostCoordinationSettings) -> HostCoordinationSettings | None:
    """Return None if the host is leaving and needs no new lease."""
    return None if state.is_leaving and state.lease_with_expiry is None else rules


def _has_released_all(state: CoordinationState, rules: HostCoordinationSettings) -> bool:
    """Return whether all agents have confirmed that nothing floating runs here, and all claims are released."""
    has_stopped = state.running_members == frozenset() and state.applied_grant >= state.grant_number
    return has_stopped and state.is_synced and state.pending_write is None and not _own_claims(state, rules)


# Requests: one change at a time


def _plan_write(
    state: CoordinationState, now: float, rules: HostCoordinationSettings
) -> tuple[CoordinationState, list[ChangeStore]]:
    """There is one write at a time. It is made only if the facts that it was decided on still hold."""
    is_busy = state.pending_write is not None or now < state.write_at
    if state.lease_with_expiry is None or is_busy or not state.is_synced:
        return state, []
    if now >= state.lease_with_expiry.expires_at - rules.margin_s or state.follower.revision < state.written_revision:
        return state, []
    roles, lease, has_role = build_planner(state, rules), state.lease_with_expiry.lease, _takes_part(state, rules)
    granted = state.fencing_token_by_granted_member
    change = (
        (None if state.is_leaving else roles.plan_announcement(lease))
        or (None if has_role else roles.plan_withdrawal(lease))
        or (roles.plan_withdrawal(lease, keeps_members=True) if rules.is_drained else None)
        or roles.plan_deploy_claim(lease)
        or _plan_job_records(state, rules)
        or _steps(state, rules).plan_result(state.steps)
        or _plan_release(state, rules)
        or roles.plan_moved_cleanup(granted if state.applied_grant >= state.grant_number else ())
        or roles.plan_move(state.requested_moves, granted)
        or ((roles.plan_coordination(lease) or _plan_claims(state, lease, rules)) if has_role else None)
    )
    if change is None:
        return state, []
    operations, conditions = change
    number = state.last_write + 1
    request = ChangeStore(number=number, operations=tuple(operations), conditions=tuple(conditions))
    return replace(state, pending_write=number, last_write=number), [request]


def _plan_claims(state: CoordinationState, lease: int, rules: HostCoordinationSettings) -> Write | None:
    """Claim the members that are placed on this host, or else a one-off step.

    Members are claimed together, because each write makes all hosts decide anew, and this one configure its agents.
    """
    operations: list[Operation] = []
    conditions: list[Condition] = []
    # The coordinator is about to move the members of a drained host that has no presence, as after its reboot.
    is_withdrawn = rules.is_drained and cluster_keys.build_host_key(rules.cluster, rules.host) not in state.entries
    for key in sorted(key for key, entry in state.entries.items() if entry.value == rules.host):
        slot = cluster_keys.parse_placement_key(rules.cluster, key)
        if slot is None or not _is_placed_here(state, slot, rules):
            continue
        claim = cluster_keys.build_claim_key(rules.cluster, slot)
        if claim not in state.entries and not is_withdrawn and len(operations) < _MAX_CLAIMS:
            operations.append(Put(key=claim, value=rules.host, lease=lease))
            # The coordinator may have moved the member meanwhile.
            conditions += cluster_keys.require_unchanged(state.entries, key, claim)
    if operations:
        return operations, conditions
    roles = build_planner(state, rules)
    requests = {slot: each for slot, each in state.steps.pending_run_requests.items() if not roles.runs_as_member(slot)}
    return _steps(state, rules).plan_claim(
        replace(state.steps, pending_run_requests=requests), state.seen_requests, lease
    )


def _plan_job_records(state: CoordinationState, rules: HostCoordinationSettings) -> Write | None:
    """Each record is written on the condition that the claim with its fencing token still holds."""
    stored = (read_job_records(state, rules) if state.job_records else None) or {}
    operations: list[Operation] = []
    conditions: list[Condition] = []
    for slot, record in sorted(state.job_records.items()):
        known = stored.get(slot)
        is_behind = known is not None and known.token == record.token and known != record
        # The record of a removed job is deleted, and must not come back.
        slot_key = cluster_keys.build_member_placement_key(rules.cluster, slot)
        if is_behind and slot_key in state.entries and len(operations) < _MAX_JOB_RECORDS:
            key = cluster_keys.build_job_record_key(rules.cluster, slot)
            claim = cluster_keys.build_claim_key(rules.cluster, slot)
            operations.append(Put(key=key, value=record.text))
            conditions += cluster_keys.require_unchanged(state.entries, claim, slot_key, key)
    return (operations, conditions) if operations else None


def _plan_release(state: CoordinationState, rules: HostCoordinationSettings) -> Write | None:
    """Release the claims on members that have moved away and stopped here."""
    if state.running_members is None or state.applied_grant < state.grant_number:
        return None
    claims = _own_claims(state, rules)
    stopped = claims.keys() - state.fencing_token_by_granted_member.keys() - state.running_members
    releasable = sorted(slot for slot in stopped if not _should_run_here(state, slot, claims[slot], rules))
    if not releasable:
        return None
    releasable = releasable[:_MAX_CLAIMS]
    released = [cluster_keys.build_claim_key(rules.cluster, slot) for slot in releasable]
    # If the coordinator has moved a member back here, it starts again under the claim that is still there.
    places = [cluster_keys.build_member_placement_key(rules.cluster, slot) for slot in releasable]
    # This change may take effect late, when the host has claimed a step anew under the same lease.
    conditions = cluster_keys.require_unchanged(state.entries, *released, *places)
    return [Delete(key=key) for key in released], conditions
