"""Keeps an input or a caller from adding to the harm that it has done: its calls wait, or are refused."""

from __future__ import annotations

import math
from collections.abc import Iterator

from quaestor_actors.core.balancing.calls import Call, Caller, Slot
from quaestor_actors.core.balancing.choice import Hindrance
from quaestor_actors.core.balancing.harm import MAX_DEATHS, SERVED_S, Harm, list_deaths_in_turn
from quaestor_actors.core.balancing.members import Member
from quaestor_actors.core.balancing.slot import HELD
from quaestor_actors.core.balancing.stuck_calls import name_calls
from quaestor_actors.core.duration import format_duration

LONE_PAUSE_S = 60.0
"""A pool with one slot can reserve none. A caller that keeps ending its member waits so long after each time."""
LASTING_S = 10.0
"""An abandoned try is reported when it has run for so long."""


# An input


def find_refusal(harm: Harm, call: Call, now: float) -> str:
    """Any sender of the input may read the reason, so it names no caller."""
    fatal = harm.list_fatal(call)
    if len(fatal) < MAX_DEATHS or (death := fatal[-1].death) is None or now >= death.at + harm.memory_s:
        return ""
    if not death.has_only(call.input):
        return ""
    left = format_duration(math.ceil(death.at + harm.memory_s - now), in_sentence=True)
    return f"this request {_describe_deaths(fatal)}, so it is refused for another {left}"


def must_run_alone(harm: Harm, call: Call) -> bool:
    """An input that has cost processes, and is not refused, has shared its member with another suspect."""
    return call.input in harm.by_input and len(harm.list_fatal(call)) >= MAX_DEATHS


def is_repeat(harm: Harm, call: Call, now: float) -> bool:
    """Return whether a call must wait until the pool knows what an earlier try of its input has done."""
    if (slots := harm.by_input.get(call.input)) is None:
        return False
    answered_at = harm.find_answer(call)
    if answered_at == -math.inf and any(each.call.is_stored and each.state in HELD for each in slots):
        # Its caller may have given it up, which nothing shows.
        return True
    abandoned = [each.since for each in slots if harm.takes_room(each) and each.since > answered_at]
    if answered_at > -math.inf and (len(abandoned) <= 1 or call.kinds[-1].answered_at < max(abandoned)):
        # All calls may have this input. It is the cause only if it keeps hanging while others are answered.
        abandoned = []
    if now < answered_at + harm.memory_s:
        return bool(abandoned)
    deaths, cuts = len(harm.list_fatal(call)), sum(harm.awaits_news(each, now) for each in slots)
    is_running = deaths and any(each.call.input == call.input for one in harm.members.values() for each in one.held)
    return bool(abandoned or is_running or (cuts and cuts + deaths >= MAX_DEATHS))


def find_member_hindrance(harm: Harm, call: Call, member: Member) -> Hindrance | None:
    if any(each.is_alone for each in member.held):
        return Hindrance.FULL
    if (slots := harm.by_input.get(call.input)) is None or harm.find_answer(call) > -math.inf:
        return None
    if member.has_overrun:
        # The process would be kept until the repeat has overrun, too.
        return Hindrance.REPEAT
    # Where nothing shows the end of an abandoned try, its repeat could hang one member after the other.
    if any(harm.still_runs(each) and each.address != member.address for each in slots):
        return Hindrance.REPEAT
    return None


# A caller


def is_limited(harm: Harm, call: Call, now: float) -> bool:
    """Return whether a call must leave the remaining slots to callers whose calls succeed."""
    if (caller := call.caller) not in harm.by_caller:
        return False
    harmful = _list_harmful(harm, caller, now)
    overdue = [each for each in harm.by_caller[caller] if each.is_overdue and each.state in HELD and not each.death]
    inputs = {_identify(each.call) for each in harmful}
    # A caller that was answered before may have had bad luck once. The retry of that one input is no further risk.
    is_unproven = caller.answered_at == -math.inf and inputs and _identify(call) not in inputs
    if len(inputs.union(_identify(each.call) for each in overdue)) <= 1 and not is_unproven:
        return False
    if not (needed := _count_needed(harm, caller, now)):
        return False
    lost = {each for each in harm.deaths if not each.is_replaced and now < each.at + harm.memory_s}
    living = sum(each.slots for each in harm.members.values() if each.death not in lost)
    total = living + sum(each.room for each in lost) + harm.resting_room
    deaths = {each.death for each in harm.by_caller[caller] if each.death and not each.death.is_forgiven}
    if total <= 1 and keeps_harming(harm, caller, now):
        return any(now < each.at + LONE_PAUSE_S for each in deaths)
    given_up = sum(each.death is None and each.state not in HELD for each in harmful)
    cuts = sum(harm.awaits_news(each, now) for each in harm.by_caller[caller])
    cost = caller.held + given_up + cuts + sum(each.room for each in deaths & lost)
    return cost >= max(1, total - min(needed, total // 2))


def keeps_harming(harm: Harm, caller: Caller, now: float) -> bool:
    """Return whether different inputs of a caller have done harm since its last answer."""
    harmful = _list_harmful(harm, caller, now)
    return len({_identify(each.call) for each in harmful if each.since >= caller.answered_at}) > 1


def is_harmful(harm: Harm, caller: Caller, now: float) -> bool:
    """Return whether different inputs of a caller have done harm, while the calls of another one succeed."""
    return (
        len({_identify(each.call) for each in _list_harmful(harm, caller, now)}) > 1
        and _count_needed(harm, caller, now) > 0
    )


def _count_needed(harm: Harm, caller: Caller, now: float) -> int:
    """Return the slots that the other callers have lately used at once, of those whose calls succeed."""
    others = (each for each in harm.served if each is not caller and now < each.answered_at + SERVED_S)
    return sum(each.peak[0] for each in others if not keeps_harming(harm, each, now))


def _list_harmful(harm: Harm, caller: Caller, now: float) -> list[Slot]:
    slots = harm.by_caller.get(caller, ())
    fatal = {*list_deaths_in_turn(slots), *(each for each in slots if each.death and each.death.has_hung)}
    return [each for each in slots if harm.takes_room(each) or (each in fatal and _may_be_cause(harm, each, now))]


def _may_be_cause(harm: Harm, slot: Slot, now: float) -> bool:
    if (death := slot.death) is None or death.is_forgiven or now >= death.at + harm.memory_s:
        return False
    return not any(find_refusal(harm, each.call, now) for each in death.suspects if each.call.input != slot.call.input)


def _identify(call: Call) -> bytes | str:
    return call.input or call.id


# For the operator


def describe(harm: Harm, now: float) -> tuple[float, str] | None:
    """Return for how long the pool has held back any input or caller, and the worst of these."""
    if not (reports := list(_iter_reports(harm, now))):
        return None
    more = f" (and {len(reports) - 1} more like that)" if len(reports) > 1 else ""
    return now - min(since for since, _ in reports), reports[0][1] + more


def _iter_reports(harm: Harm, now: float) -> Iterator[tuple[float, str]]:
    for caller in sorted(harm.by_caller, key=lambda each: -len(harm.by_caller[each])):
        harmful = [each for each in _list_harmful(harm, caller, now) if each.death or now >= each.since + LASTING_S]
        if len(inputs := {_identify(each.call) for each in harmful}) <= 1:
            continue
        if _count_needed(harm, caller, now):
            reason = (
                f"{len(inputs)} different requests have crashed or hung members, the last {name_calls(harmful[-1:])}"
            )
            yield _find_start(harmful), f"{reason}; their caller must leave slots to the others"
    for slots in reversed(harm.by_input.values()):
        if slots and find_refusal(harm, slots[0].call, now):
            fatal, period = list_deaths_in_turn(slots), f"badInputSeconds ({harm.memory_s:g} s)"
            yield _find_start(fatal), f"{name_calls(fatal[-1:])} {_describe_deaths(fatal)}; it is refused for {period}"
        repeated = (each for each in slots if each.is_repeated and harm.takes_room(each))
        for slot in (each for each in repeated if now >= each.since + LASTING_S):
            yield slot.since, f"{name_calls([slot])} still runs after its caller has left; its repeats wait"


def _find_start(slots: list[Slot]) -> float:
    return slots[1].death.at if slots[1].death else slots[1].since


def _describe_deaths(fatal: list[Slot]) -> str:
    return f"has crashed or hung {len(fatal)} processes"
