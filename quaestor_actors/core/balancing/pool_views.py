"""Describes a pool for `status`, `explain`, `calls` and trials. Nothing here changes it."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from functools import cache, partial
from heapq import nlargest
from itertools import chain, repeat, zip_longest
from operator import attrgetter
from typing import NamedTuple

from quaestor_actors.core.balancing import restraint
from quaestor_actors.core.balancing.call_record import CallRecord, CallState
from quaestor_actors.core.balancing.calls import Call
from quaestor_actors.core.balancing.choice import Hindrance
from quaestor_actors.core.balancing.distance import FAR_S
from quaestor_actors.core.balancing.ejection import FAILURE_MEMORY_S
from quaestor_actors.core.balancing.kinds import Figures, Kind
from quaestor_actors.core.balancing.members import Member
from quaestor_actors.core.balancing.pace import MemberPace, Pace
from quaestor_actors.core.balancing.pool import Pool
from quaestor_actors.core.balancing.records import make_record, measure_pace
from quaestor_actors.core.balancing.service_health import PoolState
from quaestor_actors.core.offer_question import REMOVED_MEMBERS, KindCounts, LocationCallCounts
from quaestor_actors.core.service_report import Holder

MAX_COMPARED_KINDS = 12


class Use(NamedTuple):
    """A pool's part of a `Standing`."""

    has_members: bool
    has_far_callers: bool
    used_s: float
    called_s: float


def describe(pool: Pool, now: float) -> PoolState:
    members = pool.members.list_open()
    return PoolState(
        slots=sum(each.slots for each in members),
        used_slots=sum(min(each.taken, each.slots) for each in members),
        members=len(members),
        busy_members=sum(each.taken > 0 for each in members),
        waiting=len(pool.waiting),
        held=sum(len(each.held) for each in members),
        blocked_s=max(0.0, now - pool.blocked_since),
        longest_s=pool.longest_s,
        is_resting=pool.is_resting(now),
        max_call_s=pool.orders.max_call_s,
        is_stopped=pool.orders.is_stopped,
        harm=restraint.describe(pool.harm, now),
        idle=pool.idle.describe(now),
    )


def describe_use(pool: Pool, host: str, now: float) -> Use:
    members, trips_s = pool.members.values(), pool.trips_s
    return Use(
        has_members=host in pool.orders.hosts or any(each.is_offered and each.host == host for each in members),
        has_far_callers=2 * sum(each > FAR_S for each in trips_s) > (trips_s.maxlen or 0),
        used_s=min((0.0 if each.held else now - each.granted_at for each in members), default=math.inf),
        called_s=now - pool.called_at,
    )


def list_calls(pool: Pool, now: float, is_wanted: Callable[[Call], bool] = bool) -> Iterator[CallRecord]:
    """Yield the calls at members, and then those that wait: first the oldest of each line."""
    for member in pool.members.values():
        yield from _list_calls_at(member, now, is_wanted)
    explain = cache(lambda first: _explain_wait(pool, first, now))
    lines = [zip(repeat(line[0]), filter(is_wanted, line)) for line in pool.waiting.iter_lines()]
    for first, call in filter(None, chain.from_iterable(zip_longest(*lines))):
        has_own_cause = pool.harm.by_input.keys() & {first.input, call.input}
        waits_for = explain(call if has_own_cause else first)
        yield make_record(call, CallState.WAITING, None, now=now)._replace(waits_for=waits_for)


def _list_calls_at(member: Member, now: float, is_wanted: Callable[[Call], bool] = bool) -> Iterator[CallRecord]:
    given_up = member.given_up if member.is_reporting else member.loose
    for state, slots in (CallState.RUNNING, member.held), (CallState.GIVEN_UP, given_up):
        yield from (make_record(each.call, state, member, now=now) for each in slots if is_wanted(each.call))


def _explain_wait(pool: Pool, call: Call, now: float) -> str:
    found = {pool.find_hindrance(call, each, needs_idle=True, now=now) for each in pool.members.values()}
    last = next((each for each in reversed(Hindrance) if each in found), Hindrance.CLOSED)
    return (pool.orders.obstacle if last is Hindrance.CLOSED else "") or last.value


def estimate_places(pool: Pool, calls: Sequence[Call | None], now: float) -> list[int]:
    """Return 1 for a call that no longer waits, too."""
    estimate = pool.waiting.estimate_places(len(calls), slots=max(1, pool.members.count_slots()), now=now)
    return [1 if each is None or each.slot is not None else estimate(each) for each in calls]


def list_holders(pool: Pool, now: float) -> Iterator[Holder]:
    for address, member in pool.members.items():
        for call in _list_calls_at(member, now):
            yield address, call.caller, call.method, call.work_s, call.state is CallState.GIVEN_UP
        if member.is_reporting:
            yield from ((address, "", "", None, False),) * (member.load.unheld - len(member.load.list_given_up()))


def add_figures(pool: Pool, counts: LocationCallCounts, now: float) -> LocationCallCounts:
    """Add to the counts of a location what a trial needs from its queue."""
    kinds = [pool.kinds.all, *nlargest(MAX_COMPARED_KINDS, pool.kinds.by_name.values(), key=partial(_weigh, now))]
    if counts.address == REMOVED_MEMBERS:
        return replace(
            counts,
            kinds=tuple((each.name, (each.departed.ended, each.departed.failed_calls), (), ()) for each in kinds),
        )

    paces = {each: measure_member(pool, counts.address, each, now) for each in kinds}

    def count(kind: Kind) -> KindCounts:
        total = kind.figures.get(counts.address, Figures()).total
        return kind.name, (total.ended, total.failed_calls), tuple(paces[kind].ended), tuple(paces[kind].running)

    pace = paces[pool.kinds.all]
    return replace(
        counts,
        pace=tuple(pace.ended),
        running=tuple(pace.running),
        stuck_s=pace.stuck_s,
        slots=(pace.slots, sum(each.slots for each in pool.members.values())),
        kinds=tuple(map(count, kinds)),
        former={kind.name: tuple(each.former) for kind, each in paces.items()},
        has_bad_input=now < pool.kinds.bad_input_at + FAILURE_MEMORY_S,
        is_loading=counts.address in list_loading(pool, now),
    )


def list_loading(pool: Pool, now: float) -> list[str]:
    """Return the addresses of the members that pass their health checks, but tell a gateway that they still load."""
    return [each.address for each in pool.members.list_open() if each.is_loading(now)]


def _weigh(now: float, kind: Kind) -> tuple[bool, float]:
    return now < kind.failed_at + FAILURE_MEMORY_S, kind.speeds.sum_work_s()


def measure_member(pool: Pool, address: str, kind: Kind, now: float) -> MemberPace:
    if (member := pool.members.get(address)) is None:
        return MemberPace()
    since = member.tried_since if now < member.tried_until else now
    ended, former, first = kind.speeds.measure(member.process, since=since)
    held = [each for each in member.held if kind in each.call.kinds]
    running = [measure_pace(each, kind, pool.members.count_slots(), now) for each in held[:1]]
    others = Pace() if ended.calls else first, *running
    given_up = [each for each in member.given_up if member.has_reports and kind in each.call.kinds]
    stuck_s = max((now - each.since for each in (*given_up, *(() if ended.calls else held))), default=0.0)
    return MemberPace(ended, max(others, key=attrgetter("work_s")), stuck_s, member.slots, former)
