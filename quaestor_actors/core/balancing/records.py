"""Makes the record of a call, and learns from each try that has ended: whose fault it was, and how long calls take."""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping
from types import MappingProxyType
from typing import NamedTuple

from quaestor_actors.core.balancing.call_record import CallRecord, CallState
from quaestor_actors.core.balancing.call_result import ANSWERS, FAILURES, UNSENT, End
from quaestor_actors.core.balancing.calls import Call, Slot
from quaestor_actors.core.balancing.ejection import CallCounts
from quaestor_actors.core.balancing.harm import Harm
from quaestor_actors.core.balancing.kinds import Fault, Kind, Kinds
from quaestor_actors.core.balancing.members import Member
from quaestor_actors.core.balancing.pace import Pace, count_needed_slots, measure_call
from quaestor_actors.core.balancing.slot import SlotState
from quaestor_actors.core.balancing.spoiled import Streak


class Evidence(NamedTuple):
    """What a try tells ejection about its member."""

    member: Member
    network: str
    has_failed: bool
    counts: bool
    """False if the try is only for the member's figures."""
    affects_streak: bool
    siblings: Mapping[str, CallCounts] = MappingProxyType({})
    """For a failure: the recent calls of the same kind, by address."""


class EndedTry(NamedTuple):
    record: CallRecord
    """Its state is ENDED, unless another try follows."""
    end: End
    evidence: Evidence | None = None


def make_record(
    call: Call, state: CallState, member: Member | None, end: End | None = None, *, now: float
) -> CallRecord:
    """`member` is that of the call's slot, or else of its last try. The adapter adds the time and the service."""
    slot = None if end in UNSENT else call.slot
    if slot is None and call.slot is not None:
        member = None
    work_s = call.worked_s + (0.0 if slot is None else now - slot.since)
    return CallRecord(
        at=0.0,
        id=call.id,
        service="",
        caller=call.caller.name,
        method=call.method,
        size=call.size,
        address="" if member is None else member.address,
        member="" if member is None else member.offer.name,
        release="" if member is None else member.offer.release,
        wait_s=max(0.0, now - call.began_at - work_s),
        work_s=work_s,
        tries=call.earlier_tries + (slot is not None),
        state=state,
        result=end.result if end is not None and state is CallState.ENDED else None,
        is_background=call.is_background,
        kind=call.kinds[-1].name,
        is_bad_input=end is End.INVALID,
        is_too_late=end is End.UNREAD and call.left_s < math.inf and call.may_leave,
        is_stored=call.is_stored,
    )


def judge_try(slot: Slot, member: Member, ended: EndedTry, kinds: Kinds, harm: Harm, now: float) -> EndedTry:
    """Tell a try's kinds, its caller and its member how it has fared. Return it with the evidence for ejection."""
    if slot.is_cut or slot.is_abandoned:
        harm.watch(slot)
    if ended.end in ANSWERS:
        harm.record_answer(slot, ended.end, now)
        return _take_answer(slot, member, ended, kinds, now)
    if ended.end.result not in FAILURES or ended.end in UNSENT:
        return ended
    fault = kinds.record_failure(slot.call.kinds[-1], slot.call.caller, member.address, now)
    ended = ended._replace(record=ended.record._replace(is_bad_input=fault is Fault.CALLER))
    if ended.end is End.FAILED and fault is not Fault.CALLER:
        is_new = slot.call.input and harm.find_answer(slot.call) == -math.inf
        member.streaks.use(slot.call.kinds[-1].name, Streak).record_failure(
            slot.call.input if is_new else object(), now
        )
    # The supervisor deals with a crash or an overrun, and the client with its connections.
    if ended.end in {End.FAILED, End.LATE} or _is_timeout(slot, ended.end, now):
        return ended._replace(evidence=_take_failure(slot.call, member, ended.end, fault, now))
    return ended


def _take_answer(slot: Slot, member: Member, ended: EndedTry, kinds: Kinds, now: float) -> EndedTry:
    call, (every, kind) = slot.call, slot.call.kinds
    work_s = 0.0 if ended.end is End.REJECTED else now - slot.since
    is_cheap = kind.is_cheap(call.caller, work_s, now)
    kind.record_answer(call.caller, member.address, sent_at=slot.since, work_s=work_s, now=now)
    call.caller.record_answer(member.address, sent_at=slot.since)
    member.failures_in_a_row, member.answered_at = 0, now
    if call.is_proxied and ended.end is End.ANSWERED:
        member.prove(call.http_method)
    if ended.end is not End.REJECTED and not is_cheap:
        # The first call of a path has the kind of all unknown paths.
        for name in {every.name, kind.name, kind.name if kind.releases else call.method}:
            member.streaks.use(name, Streak).record_answer()
        kinds.record_release(kind, call.method, member.offer.release)
    _count_try([every] if is_cheap else call.kinds, member, has_failed=False)
    is_telling = kinds.is_telling(kind, now) and not is_cheap
    evidence = Evidence(member, call.client.network, has_failed=False, counts=is_telling, affects_streak=is_telling)
    return EndedTry(ended.record._replace(kind="") if is_cheap else ended.record, ended.end, evidence)


def _take_failure(call: Call, member: Member, end: End, fault: Fault, now: float) -> Evidence:
    call.caller.record_failure(member.address, now)
    member.failures_in_a_row += 1
    member.unjudged_failures += end is End.FAILED
    if member.fails(call.caller):
        call.caller.try_others_first(member.address, now)
    if fault is not Fault.CALLER:
        _count_try(call.kinds, member, has_failed=True)
    return Evidence(
        member,
        call.client.network,
        has_failed=True,
        counts=fault is Fault.MEMBER,
        # A timeout may have been too short, or the client's network at fault.
        affects_streak=end is End.FAILED,
        siblings={address: each.recent_calls for address, each in call.kinds[-1].figures.items()},
    )


def _count_try(kinds: Iterable[Kind], member: Member, *, has_failed: bool) -> None:
    for kind in kinds if member.is_offered else ():
        kind.get_figures(member.address).count(has_failed=has_failed)


def _is_timeout(slot: Slot, end: End, now: float) -> bool:
    """A client that is late to tell of a deadline may have missed the answer, or may never have sent the call."""
    has_run = end is End.EXPIRED_RUNNING and slot.state is SlotState.GIVEN_UP
    return has_run and slot.call.has_expired(now) and now <= slot.call.ends_at


def time_call(slot: Slot, member: Member, now: float) -> None:
    process, all_slots = member.process, member.siblings.count_slots()
    for kind in slot.call.kinds if member.is_offered else ():
        kind.speeds.record(process, measure_pace(slot, kind, all_slots, now), now)


def measure_pace(slot: Slot, kind: Kind, all_slots: int, now: float) -> Pace:
    """Return the pace of a call so far, as one of its kinds sees it."""
    call = slot.call
    arrivals = kind.arrivals - slot.arrivals[call.kinds.index(kind)]
    due_per_s = 0.0 if call.is_background else call.caller.calls / call.timeout_s
    work_s = now - slot.since
    return measure_call(work_s, count_needed_slots(work_s, arrivals, due_per_s, slots=all_slots))
