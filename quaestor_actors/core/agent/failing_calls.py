"""Whether a process of a new version fails clearly more calls than the old version.

While a change is on trial, the supervisor takes *looks* at what the balancers have counted. Each new process is
compared with the old ones over the same looks, so a failure of both versions counts against neither. The first sign
against a process begins a *doubt*, during which the agent waits. The change fails if the process goes on failing.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from enum import Enum, auto
from functools import reduce
from types import MappingProxyType
from typing import NamedTuple

from quaestor_actors.core.agent.trial import Trial
from quaestor_actors.core.balancing.ejection import (
    AFFINITY_MARGIN,
    FEW_FAILURES,
    FIRST_DELAY_S,
    MARGIN,
    Calls,
    fails_clearly_more,
)
from quaestor_actors.core.member.state import Member, MemberState, own_name
from quaestor_actors.core.offer_question import DEPARTED, MOST_REPLACED, CountedCalls, Place

LOOK_EVERY_S = 0.5

LATE_S = 1.0
"""A balancer may hear of a call so long after its end."""

DOUBT_EVIDENCE = 4.0
"""The evidence that begins a doubt. Chance gives it about once in 400 comparisons."""

SILENCE_S = FIRST_DELAY_S + 2 * LATE_S
"""A doubted process may be ejected. If not even its probation has brought a call by then, its earlier calls decide."""

LONGEST_WAIT_S = 10.0
"""The agent goes on after a doubt has been undecided for so long."""

GAP_WAIT_S = 5.0
SEEN_CALLS = 20
"""If the calls of the settling time say nothing, the agent waits for this time, or until a new process has had so many.
That is so on a shared port, and after a supervisor and its looks were lost."""

FEW_CALLS_WAIT_S = 15.0
"""A slow start gives a new process few calls, and so does a client that waits for its answers. If some of them have
failed, or it has hardly any while the old version has many, the agent waits for more, for at most this time."""

REMEMBERED_CALLS = 1_000
"""Earlier calls of a new process fade, so that a canary's good hours do not hide its failures."""

LATEST_CALLS = 20
"""The old version's latest calls are those of `LATE_S`, and at least so many."""

MOST_NEW = 32
"""So many processes of the new version are watched: the last ones that began to serve."""

_NONE = Calls()


class Version(Enum):
    """Whose calls a location has."""

    OLD = auto()
    NEW = auto()
    BOTH = auto()
    """Two processes share its port, so its calls say nothing about either."""
    NEW_SOON = auto()
    """The same, but the new one has taken over, and the old one stops."""


class Watched(NamedTuple):
    """A location of the agent, and the process behind it. The new one stands for two that share a port."""

    place: Place
    version: Version
    member: str
    incarnation: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Look:
    """The balancers' answer about the agent's locations."""

    watched: tuple[Watched, ...]
    counted: tuple[CountedCalls, ...]
    """Also of members that a new agent replaces. Those are of the old version."""


@dataclass(frozen=True, slots=True, kw_only=True)
class _Comparison:
    """The calls of one new location, and those of the old version in the same time."""

    own: Calls = _NONE
    old: Calls = _NONE
    begins_at: float = 0.0
    """Earlier reports may be about the previous process on its port."""
    inherits_ejection: bool = False
    """The location was ejected before this process had it alone."""
    is_ejected: bool = False
    doubted_at: float | None = None
    later: Calls = _NONE
    """Its calls since the doubt began, without late reports of earlier ones."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Watch:
    """What the looks of one change have shown."""

    former: Mapping[str, Calls] = field(default_factory=lambda: MappingProxyType({}))
    """The services that the old version has offered, each with its last calls as soon as it is gone."""
    latest: Mapping[str, tuple[tuple[float, Calls], ...]] = field(default_factory=lambda: MappingProxyType({}))
    """The old version's latest calls, by service, each with the time of its look."""
    totals: Mapping[Place, Mapping[str, Calls]] = field(default_factory=lambda: MappingProxyType({}))
    """Of the last look, by balancer."""
    comparisons: Mapping[tuple[Place, int], _Comparison] = field(default_factory=lambda: MappingProxyType({}))
    """By location and incarnation."""
    is_resumed: bool = False
    """The looks of an earlier supervisor are lost, and there is no new one yet."""
    waits_until: float = 0.0
    few_calls_since: float | None = None
    has_few_calls: bool = False
    """A new process needs more calls for a judgement."""
    has_seen_calls: bool = False
    """A new process has had enough calls, or the wait for them is over."""


class _Seen(NamedTuple):
    """What one look says about a location."""

    calls: Calls = _NONE
    """Since the look before."""
    ejected_for: Calls | None = None


class _Old(NamedTuple):
    """What one look says about the old version of a service."""

    calls: Calls
    """Since the look before."""
    latest: Calls
    former: Calls = _NONE
    """Its last calls, if it is gone."""
    margin: float = MARGIN


def list_processes(change: Trial, everyone: list[Member]) -> list[tuple[Member, Version]]:
    """Return the processes whose calls count, each with the version of its location."""
    serving = [each for each in everyone if each.state is MemberState.SERVING and not each.foreign]
    ports = Counter(each.port for each in everyone if each.process is not None and not each.foreign)
    shared = {port for port, count in ports.items() if count > 1}
    former = change.former or {}
    old = [each for each in serving if each.fingerprint == former.get(own_name(each.member_id))]
    # From its start on, to know whether the location was ejected before.
    sharing = [each for each in everyone if each.state is MemberState.STARTING and each.port in shared - {None}]
    new = sorted(filter(change.is_tried_by, (*serving, *sharing)), key=lambda each: -each.since)

    def find_version(process: Member) -> Version:
        if process.port not in shared:
            return Version.NEW
        return Version.NEW_SOON if process.member_id == own_name(process.member_id) else Version.BOTH

    return [
        *[(each, Version.OLD) for each in old if each.port not in shared][:MOST_REPLACED],
        *((each, find_version(each)) for each in new[:MOST_NEW]),
    ]


def judge(watch: Watch, look: Look, now: float, *, has_stopped_old: bool) -> tuple[Watch, dict[Watched, str]]:
    """Return the state after a look, and the processes that fail the change, each with the reason.

    Args:
        watch: the state so far.
        look: the balancers' answer.
        now: monotonic seconds.
        has_stopped_old: whether an old process that served has stopped first, perhaps before any look.
    """
    by_place: dict[Place, list[CountedCalls]] = {}
    for counted in look.counted:
        by_place.setdefault((counted.service, counted.address), []).append(counted)
    seen = {place: _see(found, watch.totals.get(place, {})) for place, found in by_place.items()}
    new = [each for each in look.watched if each.version is not Version.OLD]
    not_old = {each.place for each in new}
    olds: dict[str, _Old] = {}
    for service in {service for service, _ in seen}:
        members = [each for at, each in seen.items() if at[0] == service and at[1] != DEPARTED and at not in not_old]
        if members or has_stopped_old or service in watch.former:
            departed = [Calls(*each.total) for each in by_place.get((service, DEPARTED), ())]
            watch, olds[service] = _follow_old(watch, service, members, departed, now)
            if any(each.has_affinity for each in look.counted if each.service == service):
                olds[service] = olds[service]._replace(margin=AFFINITY_MARGIN)
    comparisons: dict[tuple[Place, int], _Comparison] = {}
    failures: dict[Watched, str] = {}
    for each in new:
        key, (service, _) = (each.place, each.incarnation), each.place
        before, found = watch.comparisons.get(key), seen.get(each.place)
        if each.version is not Version.NEW or (before is None and each.place in watch.totals):
            # An ejection that begins while it shares the port is its own.
            inherits = (found is None or found.ejected_for is not None) and (before is None or before.inherits_ejection)
            comparisons[key] = _Comparison(begins_at=now + LATE_S, inherits_ejection=inherits)
        elif found is None or service not in olds:
            comparisons[key] = before or _Comparison()
        else:
            comparisons[key] = _compare(before or _Comparison(), found, olds[service], now)
            if reason := _find_failure(comparisons[key], olds[service], service, now):
                failures[each] = reason
    totals = {place: {each.source: Calls(*each.total) for each in found} for place, found in by_place.items()}
    watch = replace(watch, totals=MappingProxyType(totals), comparisons=MappingProxyType(comparisons))
    return _wait_for_calls(watch, new, now), failures


def _wait_for_calls(watch: Watch, new: list[Watched], now: float) -> Watch:
    """Return the state with the time until which the agent waits for the first calls that say something."""
    has_calls = any(watch.latest.values())
    has_gap = watch.is_resumed or (has_calls and any(each.version is Version.NEW_SOON for each in new))
    waits_until = now + GAP_WAIT_S if has_gap else watch.waits_until
    has_enough = any(each.own.ended >= SEEN_CALLS for each in watch.comparisons.values())
    has_seen_calls = watch.has_seen_calls or has_enough or 0 < waits_until <= now
    has_few_calls = not has_enough and any(map(_needs_more_calls, watch.comparisons.values()))
    since = now if has_few_calls and watch.few_calls_since is None else watch.few_calls_since
    return replace(
        watch,
        is_resumed=False,
        waits_until=waits_until,
        few_calls_since=since,
        has_few_calls=has_few_calls and since is not None and now < since + FEW_CALLS_WAIT_S,
        has_seen_calls=has_seen_calls,
    )


def _needs_more_calls(comparison: _Comparison) -> bool:
    own, old = comparison.own, comparison.old
    is_starved = own.ended < FEW_FAILURES and old.ended >= 2 * SEEN_CALLS
    return is_starved or (old.ended > 0 and _is_higher(own, old, MARGIN))


def has_doubt(watch: Watch, now: float) -> bool:
    """Return whether the agent has to wait for more calls."""
    awaits_calls = watch.has_few_calls or (now < watch.waits_until and not watch.has_seen_calls)
    return awaits_calls or any(
        each.doubted_at is not None and now < each.doubted_at + LONGEST_WAIT_S for each in watch.comparisons.values()
    )


def _sum(calls: Iterable[Calls]) -> Calls:
    return reduce(Calls.plus, calls, _NONE)


def _see(counted: list[CountedCalls], before: Mapping[str, Calls]) -> _Seen:
    """Return what all balancers together say about a location."""

    def list_growths(counts: Iterable[CountedCalls]) -> Iterator[Calls]:
        for each in counts:
            growth = Calls(*each.total).minus(before.get(each.source, Calls(*each.total)))
            # Otherwise the balancer has begun to count anew.
            if 0 <= growth.failed <= growth.ended:
                yield growth

    from_server = [each for each in counted if each.is_from_server]
    ejections = (Calls(*each.ejected_for) for each in counted if each.ejected_for is not None)
    # Each balancer has the server's own counts, and the further failures that its clients have seen.
    own = max(list_growths(from_server), key=lambda each: each.failed, default=_NONE)
    return _Seen(own if from_server else _sum(list_growths(counted)), max(ejections, default=None))


def _follow_old(
    watch: Watch, service: str, members: list[_Seen], departed: list[Calls], now: float
) -> tuple[Watch, _Old]:
    """Take in a look at the old members of a service, and at those that have left it."""
    calls, latest = _sum(each.calls for each in members), watch.latest.get(service, ())
    ejections = [each.ejected_for for each in members if each.ejected_for is not None]
    if members and len(ejections) == len(members):
        # They get too few calls to show that they still fail.
        latest = ((now, _sum(ejections)),)
    elif calls.ended:
        latest = (*latest, (now, calls))
        while latest[0][0] <= now - LATE_S and _sum(each for _, each in latest[1:]).ended >= LATEST_CALLS:
            latest = latest[1:]
    # Balancers forget departed members by and by, so the greatest number is the best one.
    former = _NONE if members else max([watch.former.get(service, _NONE), *departed])
    watch = replace(
        watch,
        former=MappingProxyType({**watch.former, service: former}),
        latest=MappingProxyType({**watch.latest, service: latest}),
    )
    return watch, _Old(calls, _sum(each for _, each in latest), former)


def _compare(before: _Comparison, seen: _Seen, old: _Old, now: float) -> _Comparison:
    """Return a comparison after one more look."""
    if now <= before.begins_at:
        return before
    part = REMEMBERED_CALLS / max(before.own.ended, REMEMBERED_CALLS)
    own, others = (Calls(round(each.ended * part), round(each.failed * part)) for each in (before.own, before.old))
    own = own.plus(seen.calls)
    ejected_for = None if before.inherits_ejection else seen.ejected_for
    if ejected_for is not None and not before.is_ejected and ejected_for.error_rate > own.error_rate:
        # It gets too few calls from now on to outweigh its earlier successes.
        own = ejected_for
    after = replace(
        before,
        own=own,
        old=others.plus(old.calls),
        inherits_ejection=before.inherits_ejection and seen.ejected_for is not None,
        is_ejected=ejected_for is not None,
    )
    if not _is_doubtful(after, old):
        return replace(after, doubted_at=None, later=_NONE)
    if after.doubted_at is None:
        return replace(after, doubted_at=now)
    return replace(after, later=after.later.plus(seen.calls)) if now >= after.doubted_at + LATE_S else after


def _is_higher(own: Calls, others: Calls, margin: float) -> bool:
    return fails_clearly_more(own, others, evidence=0.0, margin=margin)


def _is_doubtful(comparison: _Comparison, old: _Old) -> bool:
    own = comparison.own
    if not _is_higher(own, old.latest, old.margin):
        # The old version may have begun to fail a moment ago.
        return False
    has_evidence = fails_clearly_more(own, max(comparison.old, old.former), evidence=DOUBT_EVIDENCE, margin=old.margin)
    return comparison.is_ejected or (has_evidence and own.failed >= FEW_FAILURES)


def _find_failure(comparison: _Comparison, old: _Old, service: str, now: float) -> str:
    """Return why a process fails the change; empty: it does not."""
    own, later, others = comparison.own, comparison.later, max(comparison.old, old.former)
    if comparison.doubted_at is None or not fails_clearly_more(own, others, margin=old.margin):
        return ""
    goes_on = _is_higher(later, others, old.margin) if later.ended else now >= comparison.doubted_at + SILENCE_S
    if not goes_on:
        return ""
    return (
        f"its new process failed {own.failed} of {own.ended} calls of {service}, "
        f"and the old version {others.failed} of {others.ended}"
    )
