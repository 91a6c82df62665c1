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

MAX_CANDIDATES_MOVED_PER_WRITE = 50
"""The maximum number of election candidates that one transaction moves to the end of the line.

The transaction deletes their keys, and each deletion also needs a condition.
"""

KeyTransaction = tuple[list[Operation], list[Condition]]


def find_stored_member(state: PeersSession, local: LocalMember) -> tuple[StoredMember | None, bool]:
    """Return the store's entry for a local member's identifier, and whether the entry is that member's own.

    The entry is its own if it names the same process and is under the current lease.
    """
    member = state.get_group(local).members.get(local.peer_record.identifier)
    if member is None or state.lease is None:
        return member, False
    return member, member.lease == state.lease.number and member.peer.is_same_process(local.peer_record)


def find_own_candidate(state: PeersSession, local: LocalMember) -> KeyValue | None:
    """Return the key with which a local member takes part in the election, or None if it does not."""
    member, is_own = find_stored_member(state, local)
    if state.lease is None or (member is not None and not is_own):
        # Another process with the same identifier would have the same key.
        return None
    key = keys.build_candidate_key(local.group, state.lease.number, local.peer_record.identifier)
    return state.get_group(local).candidates.get(key)


def find_candidate(group: GroupState, identifier: str) -> KeyValue | None:
    """Return the key with which a member takes part in the election."""
    own = (each for each in group.candidates.values() if each.value == identifier and keys.is_member_candidate(each))
    return next(own, None)


def list_candidates_ahead(group: GroupState, identifier: str) -> list[KeyValue]:
    """Return the members, other than the leader, that would be elected before the given member.

    Other programs that use etcd's election are left out. A hand-over deletes the returned keys, and such a program
    would conclude from the deletion that it has won.
    """
    target = find_candidate(group, identifier)
    if target is None:
        return []
    others = (each for each in group.candidates.values() if each is not group.leader and keys.is_member_candidate(each))
    return [each for each in others if each.create_revision < target.create_revision]


def plan_next_transaction(
    state: PeersSession, local: LocalMember, lease: GrantedLease, now: float, rules: SessionSettings
) -> KeyTransaction | None:
    """Return the next transaction on the member's keys, if one is due and possible."""
    if not state.has_valid_lease(now, rules):
        # When the store answers again, all keys are listed first.
        return None
    if local.membership_end_reason or local.has_heartbeat_timed_out(now, rules):
        return _plan_key_deletion(state, local, now, rules, why=local.membership_end_reason or "it does not answer")
    if not state.are_keys_up_to_date:
        return None
    member, is_own = find_stored_member(state, local)
    if (member is not None and not is_own) or _is_location_being_removed(state, local, now, rules):
        return None
    return (
        _plan_key_writes(state, local, lease, now, rules)
        or _plan_making_candidate_next_leader(state, local)
        or _plan_election_exit(state, local, now)
    )


def _plan_key_writes(
    state: PeersSession, local: LocalMember, lease: GrantedLease, now: float, rules: SessionSettings
) -> KeyTransaction | None:
    """Return the transaction that writes the member's missing or outdated keys."""
    group, identifier = local.group, local.peer_record.identifier
    member = find_stored_member(state, local)[0]
    key = keys.build_member_key(group, identifier)
    operations: list[Operation] = []
    conditions: list[Condition] = [HasRevision(key=key, mod_revision=0 if member is None else member.revision)]
    if member is None or member.encoded_peer != local.value:
        known = () if member is None else member.peer.registered_services
        wanted = local.peer_record.registered_services
        added = (each for each in dict.fromkeys(wanted) if each not in known)
        operations += (
            Put(key=store_keys.build_location_key(each), value=each.service_name, lease=lease.number) for each in added
        )
        outdated = tuple(each for each in known if each not in wanted)
        operations += _plan_location_deletes(state, local, outdated, now, rules)
        operations.append(Put(key=key, value=local.value, lease=lease.number))
    if local.peer_record.may_lead and find_own_candidate(state, local) is None:
        candidate = keys.build_candidate_key(group, lease.number, identifier)
        operations.append(Put(key=candidate, value=identifier, lease=lease.number))
        conditions.append(HasRevision(key=candidate, mod_revision=0))
    return (operations, conditions) if operations else None


def _plan_making_candidate_next_leader(state: PeersSession, local: LocalMember) -> KeyTransaction | None:
    """Return the transaction that puts the requested next leader second in line in the election.

    The candidates before it go to the end of the line.
    """
    group, own = state.get_group(local), find_own_candidate(state, local)
    asked = group.hand_over
    if own is None or own is not group.leader or asked is None or asked.token != group.token:
        return None
    ahead = list_candidates_ahead(group, asked.next_leader)[:MAX_CANDIDATES_MOVED_PER_WRITE]
    if not ahead:
        return None
    # While this leader's key is there, the others do not lead.
    unchanged = [HasRevision(key=each.key, mod_revision=each.mod_revision) for each in (own, *ahead)]
    return [Delete(key=each.key) for each in ahead], [*unchanged]


def _plan_election_exit(state: PeersSession, local: LocalMember, now: float) -> KeyTransaction | None:
    """Return the transaction that takes a member out of the election, if it must no longer lead.

    That is the case if the member may not lead any more, or has handed over.
    """
    own = find_own_candidate(state, local)
    if (
        own is None
        or now < local.leadership_expires_at
        or not (local.has_stopped_leading or not local.peer_record.may_lead)
    ):
        return None
    why = _build_end_reason_put(
        state, local, local.stop_reason or ("its work has ended" if local.peer_record.may_lead else "it is on standby")
    )
    return [Delete(key=own.key), *why], [HasRevision(key=own.key, mod_revision=own.mod_revision)]


def _plan_key_deletion(
    state: PeersSession, local: LocalMember, now: float, rules: SessionSettings, *, why: str
) -> KeyTransaction | None:
    """Return the transaction that deletes all keys of a member.

    The keys stay as long as the member may believe that it leads.
    """
    if now < local.leadership_expires_at:
        return None
    member, is_own = find_stored_member(state, local)
    own = find_own_candidate(state, local)
    operations: list[Operation] = []
    conditions: list[Condition] = []
    if own is not None:
        operations.append(Delete(key=own.key))
        conditions.append(HasRevision(key=own.key, mod_revision=own.mod_revision))
    if member is not None and is_own:
        key = keys.build_member_key(*local.name)
        operations += (Delete(key=key), *_plan_location_deletes(state, local, member.peer.services, now, rules))
        conditions.append(HasRevision(key=key, mod_revision=member.revision))
    return ([*operations, *_build_end_reason_put(state, local, why)], conditions) if operations else None


def _plan_location_deletes(
    state: PeersSession, local: LocalMember, services: tuple[Location, ...], now: float, rules: SessionSettings
) -> list[Operation]:
    """Return the deletes for a member's locations, except those that another member serves on a shared port."""

    def is_serving(other: LocalMember) -> bool:
        is_over = (
            other.membership_end_reason
            or other.peer_record.is_drained
            or other.has_heartbeat_timed_out(now, rules)
            or other.peer_record.is_same_process(local.peer_record)
        )
        return not is_over and (other.has_joined or other.pending_transaction_number is not None)

    held = {
        each
        for each in services
        for number in state.connections_by_name_or_location.get(each, ())
        if is_serving(state.local_members[number])
    }
    return [Delete(key=store_keys.build_location_key(each)) for each in services if each not in held]


def _is_location_being_removed(state: PeersSession, local: LocalMember, now: float, rules: SessionSettings) -> bool:
    """Return whether one of the member's locations is being removed on behalf of another member."""
    others = (
        state.local_members[number] for each in local.services for number in state.connections_by_name_or_location[each]
    )
    return any(
        each.membership_end_reason
        or (each.pending_transaction_number is not None and each.has_heartbeat_timed_out(now, rules))
        for each in others
    )


def _build_end_reason_put(state: PeersSession, local: LocalMember, why: str) -> list[Put]:
    """Return the etcd put that records why a member's key is deleted.

    The list is empty if etcd is full, because etcd would then refuse the deletion together with the put.
    """
    if is_database_full_error(state.last_error):
        return []
    lease = NO_LEASE if state.lease is None else state.lease.number
    return [
        Put(
            key=keys.build_end_reason_key(local.group),
            value=encode_end_reason(local.peer_record.identifier, why),
            lease=lease,
        )
    ]
