"""The keys of a member that joined here: what the store has, and the next change of it."""

from __future__ import annotations

from quaestor_actors.core.etcd.space import is_full_refusal
from quaestor_actors.core.follower import Lease
from quaestor_actors.core.location import Location
from quaestor_actors.core.peers import keys
from quaestor_actors.core.peers.group import Group, Member, reason_value
from quaestor_actors.core.peers.session_state import Local, Session, SessionRules
from quaestor_actors.core.registry import location_key
from quaestor_actors.core.store import NO_LEASE, Condition, Delete, HasRevision, KeyValue, Operation, Put

MAX_ORDERED = 50
"""How many candidates are deleted at once. Each also needs a condition."""

Change = tuple[list[Operation], list[Condition]]


def member_of(state: Session, local: Local) -> tuple[Member | None, bool]:
    """Return the member with this name in the store, and whether it is this one, under the present lease."""
    member = state.group_of(local).members.get(local.peer.identifier)
    if member is None or state.lease is None:
        return member, False
    return member, member.lease == state.lease.number and member.peer.is_same_process(local.peer)


def candidate_of(state: Session, local: Local) -> KeyValue | None:
    """Return the key with which the member takes part in the election; None: it does not."""
    member, is_own = member_of(state, local)
    if state.lease is None or (member is not None and not is_own):
        # Another process with the same identifier would have the same key.
        return None
    key = keys.candidate_key(local.group, state.lease.number, local.peer.identifier)
    return state.group_of(local).candidates.get(key)


def candidate_named(group: Group, identifier: str) -> KeyValue | None:
    """Return the key with which a member takes part in the election."""
    own = (each for each in group.candidates.values() if each.value == identifier and keys.is_of_member(each))
    return next(own, None)


def ahead_of(group: Group, identifier: str) -> list[KeyValue]:
    """Return the members' candidates between the leader and another one, which would lead before that one.

    Other programs in the election are not among them: they would take the loss of their key for the win.
    """
    target = candidate_named(group, identifier)
    if target is None:
        return []
    others = (each for each in group.candidates.values() if each is not group.leader and keys.is_of_member(each))
    return [each for each in others if each.create_revision < target.create_revision]


def next_change(state: Session, local: Local, lease: Lease, now: float, rules: SessionRules) -> Change | None:
    """Return the next change, if one is due and possible."""
    if not state.is_entitled(now, rules):
        # When the store answers again, all keys are listed first.
        return None
    if local.over or local.is_silent(now, rules):
        return _withdraw(state, local, now, rules, why=local.over or "it does not answer")
    if not state.is_current:
        return None
    member, is_own = member_of(state, local)
    if (member is not None and not is_own) or _is_occupied(state, local, now, rules):
        return None
    return _enter(state, local, lease, now, rules) or _order_candidates(state, local) or _stand_back(state, local, now)


def _enter(state: Session, local: Local, lease: Lease, now: float, rules: SessionRules) -> Change | None:
    """Write the member's keys, as far as they are missing or outdated."""
    group, identifier = local.group, local.peer.identifier
    member = member_of(state, local)[0]
    key = keys.member_key(group, identifier)
    operations: list[Operation] = []
    conditions: list[Condition] = [HasRevision(key=key, mod_revision=0 if member is None else member.revision)]
    if member is None or member.value != local.value:
        known = () if member is None else member.peer.services
        added = (each for each in dict.fromkeys(local.services) if each not in known)
        operations += (
            Put(key=location_key.key_of(each), value=each.service_name, lease=lease.number) for each in added
        )
        outdated = tuple(each for each in known if each not in local.services)
        operations += _removed(state, local, outdated, now, rules)
        operations.append(Put(key=key, value=local.value, lease=lease.number))
    if local.peer.may_lead and candidate_of(state, local) is None:
        candidate = keys.candidate_key(group, lease.number, identifier)
        operations.append(Put(key=candidate, value=identifier, lease=lease.number))
        conditions.append(HasRevision(key=candidate, mod_revision=0))
    return (operations, conditions) if operations else None


def _order_candidates(state: Session, local: Local) -> Change | None:
    """Have the wanted next leader follow the present one: the candidates between them join the end of the line."""
    group, own = state.group_of(local), candidate_of(state, local)
    asked = group.hand_over
    if own is None or own is not group.leader or asked is None or asked.token != group.token:
        return None
    ahead = ahead_of(group, asked.to)[:MAX_ORDERED]
    if not ahead:
        return None
    # While this leader's key is there, the others do not lead.
    unchanged = [HasRevision(key=each.key, mod_revision=each.mod_revision) for each in (own, *ahead)]
    return [Delete(key=each.key) for each in ahead], [*unchanged]


def _stand_back(state: Session, local: Local, now: float) -> Change | None:
    """Take the member out of the election, if it may not lead any more, or has handed over."""
    own = candidate_of(state, local)
    if own is None or now < local.until or not (local.has_stopped or not local.peer.may_lead):
        return None
    why = _why(state, local, local.stop_why or ("its work has ended" if local.peer.may_lead else "it is on standby"))
    return [Delete(key=own.key), *why], [HasRevision(key=own.key, mod_revision=own.mod_revision)]


def _withdraw(state: Session, local: Local, now: float, rules: SessionRules, *, why: str) -> Change | None:
    """Delete all keys of the member. While it may believe that it leads, they stay."""
    if now < local.until:
        return None
    member, is_own = member_of(state, local)
    own = candidate_of(state, local)
    operations: list[Operation] = []
    conditions: list[Condition] = []
    if own is not None:
        operations.append(Delete(key=own.key))
        conditions.append(HasRevision(key=own.key, mod_revision=own.mod_revision))
    if member is not None and is_own:
        key = keys.member_key(*local.name)
        operations += (Delete(key=key), *_removed(state, local, member.peer.services, now, rules))
        conditions.append(HasRevision(key=key, mod_revision=member.revision))
    return ([*operations, *_why(state, local, why)], conditions) if operations else None


def _removed(
    state: Session, local: Local, services: tuple[Location, ...], now: float, rules: SessionRules
) -> list[Operation]:
    """Return the removal of locations of a member, except where another one serves, too: processes can share a port."""

    def serves(other: Local) -> bool:
        is_over = other.over or other.is_silent(now, rules) or other.peer.is_same_process(local.peer)
        return not is_over and (other.has_joined or other.changing is not None)

    held = {each for each in services for number in state.numbers.get(each, ()) if serves(state.locals[number])}
    return [Delete(key=location_key.key_of(each)) for each in services if each not in held]


def _is_occupied(state: Session, local: Local, now: float, rules: SessionRules) -> bool:
    """Return whether one of the member's locations is just being removed for another one."""
    others = (state.locals[number] for each in local.services for number in state.numbers[each])
    return any(each.over or (each.changing is not None and each.is_silent(now, rules)) for each in others)


def _why(state: Session, local: Local, why: str) -> list[Put]:
    """Return the put of the reason for a deletion; none for a full etcd, which would refuse the deletion with it."""
    if is_full_refusal(state.trouble):
        return []
    lease = NO_LEASE if state.lease is None else state.lease.number
    return [Put(key=keys.why_key(local.group), value=reason_value(local.peer.identifier, why), lease=lease)]
