"""Finds the keys of a local member in the store, and plans the next transaction on them."""

from __future__ import annotations

from quaestor_actors.core.etcd.space import is_database_full_error
from quaestor_actors.core.follower import GrantedLease
from quaestor_actors.core.location import Location
from quaestor_actors.core.peers import keys
from quaestor_actors.core.peers.group import GroupState, StoredMember, encode_end_reason
from quaestor_actors.core.peers.session_state import LocalMember, PeersSession, SessionSettings
from quaestor_actors.core.registry import store_keys
from quaestor_actors.core.store import NO_LEASE, Condition, Delete, HasRevision, KeyValue, Operation, Put

MAX_MOVED_CANDIDATES = 50
"""A transaction needs a deletion and a condition for each candidate that it moves to the end of the line."""

Transaction = tuple[list[Operation], list[Condition]]


def find_stored(state: PeersSession, local: LocalMember) -> tuple[StoredMember | None, bool]:
    """Return the store's entry for a local member's identifier, and whether the entry is that member's own.

    The entry is its own if it names the same process and is under the current lease.
    """
    member = state.get_group(local).members.get(local.peer.identifier)
    if member is None or state.lease is None:
        return member, False
    return member, member.lease == state.lease.number and member.peer.is_same_process(local.peer)


def find_own_candidate(state: PeersSession, local: LocalMember) -> KeyValue | None:
    member, is_own = find_stored(state, local)
    if state.lease is None or (member is not None and not is_own):
        # Another process with the same identifier would have the same key.
        return None
    key = keys.build_candidate_key(local.group, state.lease.number, local.peer.identifier)
    return state.get_group(local).candidates.get(key)


def find_candidate(group: GroupState, identifier: str) -> KeyValue | None:
    own = (each for each in group.candidates.values() if each.value == identifier and keys.is_member_candidate(each))
    return next(own, None)


def list_ahead(group: GroupState, identifier: str) -> list[KeyValue]:
    """Return the members, other than the leader, that would be elected before the given member.

    Other programs that use etcd's election are left out. A hand-over deletes the returned keys, and such a program
    would conclude from the deletion that it has won.
    """
    target = find_candidate(group, identifier)
    if target is None:
        return []
    others = (each for each in group.candidates.values() if each is not group.leader and keys.is_member_candidate(each))
    return [each for each in others if each.create_revision < target.create_revision]


def plan_transaction(
    state: PeersSession, local: LocalMember, lease: GrantedLease, now: float, rules: SessionSettings
) -> Transaction | None:
    if not state.has_valid_lease(now, rules):
        # When the store answers again, all keys are listed first.
        return None
    if local.end_reason or local.is_silent(now, rules):
        return _plan_deletion(state, local, now, rules, why=local.end_reason or "it does not answer")
    if not state.is_current:
        return None
    member, is_own = find_stored(state, local)
    if (member is not None and not is_own) or _is_location_leaving(state, local, now, rules):
        return None
    return (
        _plan_writes(state, local, lease, now, rules)
        or _plan_next_leader(state, local)
        or _plan_withdrawal(state, local, now)
    )


def _plan_writes(
    state: PeersSession, local: LocalMember, lease: GrantedLease, now: float, rules: SessionSettings
) -> Transaction | None:
    """Write the member's missing or outdated keys."""
    group, identifier = local.group, local.peer.identifier
    member = find_stored(state, local)[0]
    key = keys.build_member_key(group, identifier)
    operations: list[Operation] = []
    conditions: list[Condition] = [HasRevision(key=key, mod_revision=0 if member is None else member.revision)]
    if member is None or member.encoded_peer != local.value:
        known = () if member is None else member.peer.registered_services
        wanted = local.peer.registered_services
        added = (each for each in dict.fromkeys(wanted) if each not in known)
        operations += (
            Put(key=store_keys.build_location_key(each), value=each.service_name, lease=lease.number) for each in added
        )
        outdated = tuple(each for each in known if each not in wanted)
        operations += _delete_locations(state, local, outdated, now, rules)
        operations.append(Put(key=key, value=local.value, lease=lease.number))
    if local.peer.may_lead and find_own_candidate(state, local) is None:
        candidate = keys.build_candidate_key(group, lease.number, identifier)
        operations.append(Put(key=candidate, value=identifier, lease=lease.number))
        conditions.append(HasRevision(key=candidate, mod_revision=0))
    return (operations, conditions) if operations else None


def _plan_next_leader(state: PeersSession, local: LocalMember) -> Transaction | None:
    """Put the requested next leader second in line. The candidates before it go to the end."""
    group, own = state.get_group(local), find_own_candidate(state, local)
    asked = group.hand_over
    if own is None or own is not group.leader or asked is None or asked.token != group.token:
        return None
    ahead = list_ahead(group, asked.next_leader)[:MAX_MOVED_CANDIDATES]
    if not ahead:
        return None
    # While this leader's key is there, the others do not lead.
    unchanged = [HasRevision(key=each.key, mod_revision=each.mod_revision) for each in (own, *ahead)]
    return [Delete(key=each.key) for each in ahead], [*unchanged]


def _plan_withdrawal(state: PeersSession, local: LocalMember, now: float) -> Transaction | None:
    """Take a member out of the election, if it may not lead any more or has handed over."""
    own = find_own_candidate(state, local)
    if own is None or now < local.leads_until or not (local.has_stopped or not local.peer.may_lead):
        return None
    reason = local.stop_reason or ("its work has ended" if local.peer.may_lead else "it is on standby")
    why = _put_reason(state, local, reason)
    return [Delete(key=own.key), *why], [HasRevision(key=own.key, mod_revision=own.mod_revision)]


def _plan_deletion(
    state: PeersSession, local: LocalMember, now: float, rules: SessionSettings, *, why: str
) -> Transaction | None:
    """Delete all keys of a member. They stay as long as the member may believe that it leads."""
    if now < local.leads_until:
        return None
    member, is_own = find_stored(state, local)
    own = find_own_candidate(state, local)
    operations: list[Operation] = []
    conditions: list[Condition] = []
    if own is not None:
        operations.append(Delete(key=own.key))
        conditions.append(HasRevision(key=own.key, mod_revision=own.mod_revision))
    if member is not None and is_own:
        key = keys.build_member_key(*local.name)
        operations += (Delete(key=key), *_delete_locations(state, local, member.peer.services, now, rules))
        conditions.append(HasRevision(key=key, mod_revision=member.revision))
    return ([*operations, *_put_reason(state, local, why)], conditions) if operations else None


def _delete_locations(
    state: PeersSession, local: LocalMember, services: tuple[Location, ...], now: float, rules: SessionSettings
) -> list[Operation]:
    """Delete a member's locations, except those that another member serves on a shared port."""

    def is_serving(other: LocalMember) -> bool:
        is_over = (
            other.end_reason
            or other.peer.is_drained
            or other.is_silent(now, rules)
            or other.peer.is_same_process(local.peer)
        )
        return not is_over and (other.has_joined or other.transaction is not None)

    held = {each for each in services for number in state.index.get(each, ()) if is_serving(state.members[number])}
    return [Delete(key=store_keys.build_location_key(each)) for each in services if each not in held]


def _is_location_leaving(state: PeersSession, local: LocalMember, now: float, rules: SessionSettings) -> bool:
    """Return whether one of the member's locations is being removed on behalf of another member."""
    others = (state.members[number] for each in local.services for number in state.index[each])
    return any(each.end_reason or (each.transaction is not None and each.is_silent(now, rules)) for each in others)


def _put_reason(state: PeersSession, local: LocalMember, why: str) -> list[Put]:
    """Record why a key is deleted, except in a full etcd, which would refuse the deletion together with the put."""
    if is_database_full_error(state.last_error):
        return []
    lease = NO_LEASE if state.lease is None else state.lease.number
    reason = encode_end_reason(local.peer.identifier, why)
    return [Put(key=keys.build_end_reason_key(local.group), value=reason, lease=lease)]
