"""Coordinates the hosts of a cluster: which are present, which one coordinates, and which floating members run here.

Each host holds one lease. Under it are three kinds of keys:

- the host's own key: the host is present;
- its claims on members of floating agents;
- on one host, the coordinator's key.

The coordinator writes on which host each member is to run, always on the condition that it still coordinates. A host
runs a member only while its claim is in the store under its own lease. So a member that moves is stopped on the old
host, then released, then claimed and started on the new one. When a host is lost its lease ends, and all its keys
vanish at once. One-off steps have claims too, but no places: see `core.hosts.step_claims`. The hosts and
members are those of `core.hosts.agreement`; a host that it does not list withdraws, as one that leaves.

A host that cannot keep its lease alive kills its floating members before the lease can end for others. It counts by
its own clock, from before its last request to the store, less `CoordinationRules.margin_s`.

Leases and fencing: https://etcd.io/docs/v3.5/learning/why/#using-etcd-for-distributed-coordination
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import assert_never

from quaestor_actors.core import follower
from quaestor_actors.core.follower import FIRST_RETRY_S, LAST_RETRY_S, REFUSED_RETRY_S, Follower, Lease, LeaseLoss
from quaestor_actors.core.hosts import cluster_keys
from quaestor_actors.core.hosts.grants import Grant, JobRecord, Leaving, RunningChanged, StepAnswer, StepNeeds, Term
from quaestor_actors.core.hosts.roles import RoleKeys
from quaestor_actors.core.hosts.step_claims import Change, Seen, StepKeys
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
from quaestor_actors.core.store_requests import ChangeFailed, ChangeStore, Revoke, StoreChanged

_RECORDS_AT_ONCE = MAX_OPERATIONS // 3
"""Each has three conditions."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CoordinationRules:
    """Settings of a host. Times are seconds."""

    cluster: str
    host: str
    """This host."""
    hosts: tuple[str, ...]
    """All hosts, in the order of the configuration."""
    floating: tuple[Floating, ...] = ()
    ttl_s: float = 10.0
    """How long the host's lease lasts: other hosts take over its members so long after it was lost."""
    refresh_s: float = 1.0
    """How often the lease is kept alive."""

    @property
    def margin_s(self) -> float:
        """How long before the end of its lease a host kills its floating members."""
        return follower.margin_s(self.ttl_s)


@dataclass(frozen=True, slots=True, kw_only=True)
class Coordination:
    """The whole state. Treat mappings as read-only; times are seconds of a clock that runs while the machine sleeps."""

    follower: Follower = field(default_factory=Follower)
    entries: Mapping[str, KeyValue] = field(default_factory=dict)
    """All keys of the cluster."""

    changing: int | None = None
    """The number of the present change; None: there is none."""
    last_change: int = 0
    change_at: float = 0.0
    """After a failure: the time of the next change."""

    awaited_revision: int = 0
    """The revision of our last change since the list. Until the watch has delivered it, nothing else is changed."""

    granted: Mapping[Slot, int] = field(default_factory=dict)
    """Members that may run on this host, each with its fencing token; the token grows with each move."""
    grant: int = 0
    """The number of the last grant; it is greater than those of all predecessors."""
    has_granted: bool = False
    """Whether this state has sent a grant yet, be it an empty one."""
    running: frozenset[Slot] | None = None
    """Members with a process on this host, or about to get one; None: unknown."""
    applied_grant: int = 0
    """The number of the grant that `running` results from."""
    records: Mapping[Slot, JobRecord] = field(default_factory=dict)
    """The records that the store should have of this host's floating jobs."""
    steps: StepNeeds = field(default_factory=StepNeeds)
    seen: Seen = field(default_factory=dict)
    is_leaving: bool = False
    """Whether the host is about to stop: it claims nothing more and does not coordinate."""

    @property
    def term(self) -> Term | None:
        """The host's lease."""
        lease = self.follower.lease
        return None if lease is None else Term(lease=lease.number, ends_at=lease.ends_at)

    @property
    def is_current(self) -> bool:
        """Whether `entries` has the store's content, except for changes that the watch has yet to deliver."""
        return self.follower.is_current

    @property
    def trouble(self) -> str | None:
        """Why the store cannot be used at present."""
        return None if self.follower.trouble is None else self.follower.trouble.reason


Event = follower.Event | StoreChanged | ChangeFailed | RunningChanged | Leaving


# Effects


@dataclass(frozen=True, slots=True, kw_only=True)
class KillSlots:
    """Kill the processes of these members at once: other hosts may run them from now on."""

    slots: frozenset[Slot]
    reason: str


Effect = follower.Request | Revoke | ChangeStore | Grant | KillSlots


Step = tuple[Coordination, list[Effect]]


def create(*, now: float, term: Term | None = None, granted: dict[Slot, int] | None = None) -> Coordination:
    """Return the initial state.

    Args:
        now: seconds.
        term: the term of the predecessor on this host, which this state goes on with; None after a boot.
        granted: the members that the predecessor was entitled to run; if the term is over, they are killed.
    """
    return Coordination(
        follower=Follower(lease=None if term is None else Lease(number=term.lease, ends_at=term.ends_at)),
        granted=dict(granted or {}),
        # Greater than any number of a predecessor, which has made fewer than a thousand grants a second.
        grant=int(now * 1000),
        change_at=now,
    )


def decide(state: Coordination, event: Event, now: float, rules: CoordinationRules) -> Step:
    """Return the next state, and the effects to perform."""
    state = _handle(state, event, now, rules)
    if state.is_current and (state.steps.requests or state.seen):
        state = replace(state, seen=_view_steps(state, rules).note_requests(state.steps, state.seen))
    state, effects = _entitle(state, now, rules)
    state, requests = _next_requests(state, now, rules)
    state, changes = _next_change(state, now, rules)
    if state.trouble is not None and state.changing is None and now >= state.change_at:
        state = replace(state, follower=follower.without_trouble(state.follower))
    return state, [*effects, *requests, *changes]


def next_deadline(state: Coordination, now: float, rules: CoordinationRules) -> float | None:
    """Return when the next ClockAdvanced is due, after a decision at `now`; None: only events change anything."""
    times = follower.deadlines(state.follower, _lease_rules(state, rules))
    if state.changing is None:
        times.append(state.change_at)
    if state.term is not None:
        times.append(state.term.ends_at - rules.margin_s)
    return min((at for at in times if at > now), default=None)


def is_entitled(state: Coordination, now: float, rules: CoordinationRules) -> bool:
    """Return whether this host may still run the members that it has claimed."""
    return state.follower.is_entitled(now, rules)


def coordinator_of(state: Coordination, rules: CoordinationRules) -> str | None:
    """Return the host that coordinates; None: none does, or it is unknown."""
    found = state.entries.get(cluster_keys.coordinator_key(rules.cluster))
    return None if found is None else found.value


def _own_claims(state: Coordination, rules: CoordinationRules) -> dict[Slot, int]:
    """Return the members that this host has claimed under its lease, each with its fencing token."""
    if state.term is None:
        return {}
    claims = {}
    for key, entry in state.entries.items():
        slot = cluster_keys.claimed_by(rules.cluster, key)
        if slot is not None and entry.lease == state.term.lease:
            claims[slot] = cluster_keys.to_token(state.entries, rules.cluster, entry.create_revision)
    return claims


def stored_records(state: Coordination, rules: CoordinationRules) -> dict[Slot, JobRecord] | None:
    """Return the records of the members that this host has claimed; None: they are not known at present.

    The watch delivers changes in their order. So a host that knows its claim knows everything that the host before it
    has written, and that host can write nothing more.
    """
    if not state.is_current:
        return None
    found = {
        slot: (token, state.entries.get(cluster_keys.record_key(rules.cluster, slot)))
        for slot, token in _own_claims(state, rules).items()
    }
    return {slot: JobRecord(token=token, text=entry.value if entry else "") for slot, (token, entry) in found.items()}


def answer_steps(state: Coordination, rules: CoordinationRules) -> dict[Slot, StepAnswer] | None:
    """Return what the store says about the steps that this host needs; None: it is not known at present."""
    if not state.is_current:
        return None
    keys = _view_steps(state, rules)
    return {slot: keys.answer(slot, request, state.seen) for slot, request in state.steps.requests.items()}


def _view_steps(state: Coordination, rules: CoordinationRules) -> StepKeys:
    return StepKeys(entries=state.entries, cluster=rules.cluster, host=rules.host)


def view_roles(state: Coordination, rules: CoordinationRules) -> RoleKeys:
    """Return what this host knows of the hosts, and of their agreement."""
    return RoleKeys(
        entries=state.entries, cluster=rules.cluster, host=rules.host, hosts=rules.hosts, floating=rules.floating
    )


def _has_role(state: Coordination, rules: CoordinationRules) -> bool:
    """Return whether this host may coordinate and claim members."""
    return not state.is_leaving and not view_roles(state, rules).is_unlisted(rules.host)


def _is_placed_here(state: Coordination, slot: Slot, rules: CoordinationRules) -> bool:
    """Return whether the coordinator has placed a member on this host."""
    found = state.entries.get(cluster_keys.slot_key(rules.cluster, slot))
    return found is not None and found.value == rules.host and slot not in state.steps.slots


def _is_wanted(state: Coordination, slot: Slot, token: int, rules: CoordinationRules) -> bool:
    """Return whether a member that this host has claimed should run: it is placed here, or its run is not over."""
    if not _has_role(state, rules):
        return False
    if _view_steps(state, rules).find_digest(slot, token) is None:
        return _is_placed_here(state, slot, rules)
    result = state.steps.results.get(slot)
    return result is None or result.token != token


# Handling of events


def _handle(state: Coordination, event: Event, now: float, rules: CoordinationRules) -> Coordination:
    match event:
        case StoreChanged() | ChangeFailed():
            return _handle_change(state, event, now) if event.number == state.changing else state
        case RunningChanged():
            return replace(
                state, running=event.running, applied_grant=event.grant, records=event.records, steps=event.steps
            )
        case Leaving():
            return replace(state, is_leaving=True)
        case _:
            return _follow(state, event, now, rules)


def _follow(state: Coordination, event: follower.Event, now: float, rules: CoordinationRules) -> Coordination:
    following, update = follower.handle(state.follower, event, now, rules)
    state = replace(state, follower=following)
    match update:
        case Listing():
            return replace(state, entries={entry.key: entry for entry in update.entries}, awaited_revision=0)
        case WatchBatch():
            entries = dict(state.entries)
            for change in update.events:
                if isinstance(change, Deleted):
                    entries.pop(change.key, None)
                else:
                    entries[change.key] = change
            return replace(state, entries=entries)
        case LeaseLoss.POSSIBLE:
            return _without_claims(state, rules)
        case _:
            return state


def _handle_change(state: Coordination, event: StoreChanged | ChangeFailed, now: float) -> Coordination:
    state = replace(state, changing=None)
    match event:
        case StoreChanged(succeeded=True):
            return replace(state, awaited_revision=event.revision)
        case StoreChanged():
            # The store has changed, and the watch has yet to deliver that.
            return replace(state, change_at=now + FIRST_RETRY_S)
        case ChangeFailed():
            # The store may have made the change: list everything before the next decision.
            following = follower.with_trouble(state.follower, event.reason, now)
            following = follower.list_again(following, event.reason, now + FIRST_RETRY_S)
            delay_s = REFUSED_RETRY_S if event.refused else LAST_RETRY_S
            return replace(state, follower=following, change_at=now + delay_s)
        case _:
            assert_never(event)


def _without_claims(state: Coordination, rules: CoordinationRules) -> Coordination:
    """Return the state without claims of this host, until they have been listed again."""
    own = {cluster_keys.claim_key(rules.cluster, slot) for slot in _own_claims(state, rules)}
    entries = {key: entry for key, entry in state.entries.items() if key not in own}
    # If members are still granted, this makes the next decision send an empty grant.
    has_granted = state.has_granted and not state.granted
    return replace(state, entries=entries, granted={}, has_granted=has_granted)


# What this host may run


def _entitle(state: Coordination, now: float, rules: CoordinationRules) -> Step:
    """Grant the members that this host may run now, and kill those that it lost without having released them."""
    if not is_entitled(state, now, rules):
        over = frozenset(state.granted) | (state.running or frozenset())
        reason = "the host's lease is lost" if state.term is None else "the host's lease could not be kept alive"
        return _grant(state, {}, over, reason)
    claims, running = _own_claims(state, rules), state.running or frozenset()
    if not state.is_current:
        # Claims last as long as the lease, whatever has changed in the store meanwhile.
        unknown = running - claims.keys() - state.granted.keys()
        return _grant(state, {} if state.is_leaving else dict(state.granted), unknown, "the host knows no claim on it")
    lost = (running | frozenset(state.granted)) - claims.keys()
    may_run = {slot: token for slot, token in claims.items() if _is_wanted(state, slot, token, rules)}
    keys = _view_steps(state, rules)
    digests = {token: digest for slot, token in may_run.items() if (digest := keys.find_digest(slot, token))}
    return _grant(state, may_run, lost, "the host's claim is lost", digests)


def _grant(
    state: Coordination,
    slots: dict[Slot, int],
    over: frozenset[Slot],
    reason: str,
    digests: Mapping[int, str] | None = None,
) -> Step:
    kills: list[Effect] = [KillSlots(slots=over, reason=f"{reason}, so another host may run it")] if over else []
    if slots == state.granted and state.has_granted:
        return state, kills
    number = state.grant + 1
    # The grant goes first, so that no agent restarts a member that is killed.
    grant = Grant(number=number, slots=slots, digests=digests or {})
    return replace(state, granted=slots, grant=number, has_granted=True), [grant, *kills]


# Requests: the lease, the list and the watch


def _next_requests(state: Coordination, now: float, rules: CoordinationRules) -> Step:
    revocations: list[Effect] = []
    if state.is_leaving and state.term is not None and state.follower.lease_request is None and _has_left(state, rules):
        revocations.append(Revoke(lease=state.term.lease))
        state = replace(state, follower=replace(state.follower, lease=None))
    # During a change, a list could be from before it or from after it.
    may_list = state.changing is None
    following, requests = follower.next_requests(state.follower, now, _lease_rules(state, rules), may_list=may_list)
    return replace(state, follower=following), [*revocations, *requests]


def _lease_rules(state: Coordination, rules: CoordinationRules) -> CoordinationRules | None:
    """Return the rules for the lease; None: the host leaves, and needs no new one."""
    return None if state.is_leaving and state.term is None else rules


def _has_left(state: Coordination, rules: CoordinationRules) -> bool:
    """Return whether all agents have confirmed that nothing floating runs here, and all claims are released."""
    has_stopped = state.running == frozenset() and state.applied_grant >= state.grant
    return has_stopped and state.is_current and state.changing is None and not _own_claims(state, rules)


# Requests: one change at a time


def _next_change(state: Coordination, now: float, rules: CoordinationRules) -> tuple[Coordination, list[ChangeStore]]:
    """Return the state, and the next change of the store, if one is due and possible.

    There is one change at a time. It is made only if the facts that it was decided on still hold.
    """
    is_busy = state.changing is not None or now < state.change_at
    if state.term is None or is_busy or not state.is_current:
        return state, []
    if now >= state.term.ends_at - rules.margin_s or state.follower.revision < state.awaited_revision:
        return state, []
    roles, lease, has_role = view_roles(state, rules), state.term.lease, _has_role(state, rules)
    change = (
        (None if state.is_leaving else roles.announce(lease))
        or (None if has_role else roles.withdraw(lease))
        or _write_records(state, rules)
        or _view_steps(state, rules).write_result(state.steps)
        or _release(state, rules)
        or ((roles.coordinate(lease) or _claim(state, state.term, rules)) if has_role else None)
    )
    if change is None:
        return state, []
    operations, conditions = change
    number = state.last_change + 1
    request = ChangeStore(number=number, operations=tuple(operations), conditions=tuple(conditions))
    return replace(state, changing=number, last_change=number), [request]


def _claim(state: Coordination, term: Term, rules: CoordinationRules) -> Change | None:
    for key in sorted(state.entries):
        slot = cluster_keys.slot_of(rules.cluster, key)
        if slot is None or not _is_placed_here(state, slot, rules):
            continue
        claim = cluster_keys.claim_key(rules.cluster, slot)
        if claim not in state.entries:
            # The coordinator may have moved the member meanwhile.
            return [Put(key=claim, value=rules.host, lease=term.lease)], [
                _unchanged(state, key),
                _unchanged(state, claim),
            ]
    roles = view_roles(state, rules)
    requests = {slot: each for slot, each in state.steps.requests.items() if not roles.is_served_elsewhere(slot)}
    return _view_steps(state, rules).claim(replace(state.steps, requests=requests), state.seen, term.lease)


def _write_records(state: Coordination, rules: CoordinationRules) -> Change | None:
    """Write the records of floating jobs, each on the condition that the claim with its fencing token still holds."""
    stored = (stored_records(state, rules) if state.records else None) or {}
    operations: list[Operation] = []
    conditions: list[Condition] = []
    for slot, record in sorted(state.records.items()):
        known = stored.get(slot)
        is_behind = known is not None and known.token == record.token and known != record
        # The record of a removed job is deleted, and must not come back.
        slot_key = cluster_keys.slot_key(rules.cluster, slot)
        if is_behind and slot_key in state.entries and len(operations) < _RECORDS_AT_ONCE:
            key, claim = cluster_keys.record_key(rules.cluster, slot), cluster_keys.claim_key(rules.cluster, slot)
            operations.append(Put(key=key, value=record.text))
            conditions += [_unchanged(state, each) for each in (claim, slot_key, key)]
    return (operations, conditions) if operations else None


def _release(state: Coordination, rules: CoordinationRules) -> Change | None:
    """Release the claims on members that are placed elsewhere and have stopped here."""
    if state.running is None or state.applied_grant < state.grant:
        return None
    claims = _own_claims(state, rules)
    stopped = claims.keys() - state.granted.keys() - state.running
    over = sorted(slot for slot in stopped if not _is_wanted(state, slot, claims[slot], rules))
    if not over:
        return None
    # Each has two conditions.
    over = over[: MAX_OPERATIONS // 2]
    released = [cluster_keys.claim_key(rules.cluster, slot) for slot in over]
    # If the coordinator has moved a member back here, it starts again under the claim that is still there.
    places = [_unchanged(state, cluster_keys.slot_key(rules.cluster, slot)) for slot in over]
    # This change may take effect late, when the host has claimed a step anew under the same lease.
    return [Delete(key=key) for key in released], [*(_unchanged(state, key) for key in released), *places]


def _unchanged(state: Coordination, key: str) -> Condition:
    return cluster_keys.require_unchanged(state.entries, key)
