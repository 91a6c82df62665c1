"""Detects that a newly deployed process fails clearly more calls than the old version does, or is ejected.

During the trial of a configuration change, the supervisor polls the balancers for their call counts. It compares each
new process with the old ones of all hosts over the same period, so errors that hit both versions do not count.
`slow_calls.py` compares the durations.

A new process whose error rate looks higher becomes *suspect*, and the rollout waits. If the process keeps failing, the
change fails.

Each service is compared separately, and with a queue also each method or path. This host's other agents of that
service do not count. A renamed agent is compared with its old members, unless they had to stop first. With session
affinity, the new process must fail three quarters of the calls that succeed elsewhere, because one broken session fails
at one member. If a balancer hangs or restarts, the counts of the others decide.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import field, replace
from enum import Enum, auto
from functools import reduce
from typing import Annotated, NamedTuple

from quaestor_actors.core.agent.slow_calls import Growth, PaceComparison, compare_pace
from quaestor_actors.core.agent.trial import Trial
from quaestor_actors.core.balancing.ejection import (
    AFFINITY_MARGIN,
    ERROR_MARGIN,
    EVIDENCE,
    FIRST_EJECTION_S,
    MIN_FAILURES_TO_EJECT,
    CallCounts,
    is_clearly_worse,
)
from quaestor_actors.core.balancing.pace import Pace
from quaestor_actors.core.member.state import Member, to_member_id
from quaestor_actors.core.offer_question import (
    MAX_OLD_ADDRESSES,
    OTHER_HOSTS,
    REMOVED_MEMBERS,
    LocationCallCounts,
    ServiceAddress,
)
from quaestor_actors.core.states import MemberState
from quaestor_actors.util.drafts import draft, draftable, freeze
from quaestor_actors.util.records import Key

POLL_INTERVAL_S = 0.5
REPORT_DELAY_S = 1.0
"""The longest time from the end of a call until a balancer learns of it."""
SUSPECT_EVIDENCE = 4.0
"""Pure chance reaches this in about one of 400 comparisons."""
EVIDENCE_WITHOUT_SUCCESS = 7.0
"""Enough against a process that has failed every call. Slow calls may not yield `EVIDENCE` within a trial.

If both versions fail often, chance reaches this in less than one of 1,000 comparisons.
"""
SUSPECT_SILENCE_S = FIRST_EJECTION_S + 2 * REPORT_DELAY_S
"""Then a suspect without further calls is judged by those that it has had. An ejected one gets its probation first."""
MAX_SUSPECT_WAIT_S = 10.0
"""Then a suspect passes. One that is still ejected fails, whatever the old version does."""
MIN_CALLS = 20
"""An error rate needs so many. That of the old version covers `REPORT_DELAY_S`, or reaches back until it has them."""
FIRST_CALLS_WAIT_S = 5.0
"""For `MIN_CALLS`, if the counts of the settle time are useless: the port was shared, or the supervisor lost them."""
MORE_CALLS_WAIT_S = 15.0
"""For `MIN_CALLS`, if some have failed, or the process gets hardly any while the old version gets many.

Its share may still grow slowly, or clients wait for its answers.
"""
MAX_CALLS = 1_000
"""Larger counts are scaled down, so that hours of good calls do not hide that a canary has begun to fail."""
MAX_NEW_PROCESSES = 32
"""Of more, the youngest are monitored."""

_NO_CALLS = CallCounts()
_ASSUMED_CALLS = CallCounts(MIN_CALLS, 0)
_DUMMY_ADDRESSES = REMOVED_MEMBERS, OTHER_HOSTS


class LocationVersion(Enum):
    OLD = auto()
    NEW = auto()
    BOTH = auto()
    """An old and a new process share the port, so the location's calls say nothing about either."""
    NEW_SOON = auto()
    """The new process has replaced the old one, which still shares its port while it stops."""


class MonitoredLocation(NamedTuple):
    """On a shared port, the fields describe the new process."""

    address: ServiceAddress
    version: LocationVersion
    member: str
    incarnation: int


class CallPoll(NamedTuple):
    locations: tuple[MonitoredLocation, ...]
    counts: tuple[LocationCallCounts, ...]
    """Of each balancer. The locations of an agent that this one replaces are among them, as the old version."""


@draftable
class _Comparison:
    """The calls to one new process, and to the old version in the same period."""

    new: CallCounts = _NO_CALLS
    old: CallCounts = _NO_CALLS
    counts_after: float = 0.0
    """Earlier reports may be about the previous process on the port."""
    inherits_ejection: bool = False
    ejected_since: float | None = None
    suspected_since: float | None = None
    later: CallCounts = _NO_CALLS
    """The calls since it became suspect, without late reports of earlier ones."""

    @property
    def is_ejected(self) -> bool:
        return self.ejected_since is not None


@draftable
class CallMonitor:
    """The comparisons of one change."""

    former_calls: Annotated[Mapping[str, CallCounts], Key("former_calls")] = field(default_factory=dict)
    """The last counts of each service of the old version. They are zero while old members still serve."""
    recent_old: Mapping[str, tuple[tuple[float, CallCounts], ...]] = field(default_factory=dict)
    """By service, each with the time of its poll."""
    totals: Mapping[ServiceAddress, Mapping[str, CallCounts]] = field(default_factory=dict)
    """At the last poll, by location and balancer."""
    comparisons: Mapping[tuple[ServiceAddress, int], _Comparison] = field(default_factory=dict)
    """By location and incarnation."""
    paces: Mapping[str, PaceComparison] = field(default_factory=dict)
    """By service, for those with a queue."""
    offered: frozenset[str] = frozenset()
    """The services that a balancer has offered, and so may know calls of."""
    has_lost_counts: bool = False
    """The supervisor has restarted since the last poll."""
    first_calls_until: float = 0.0
    few_calls_since: float | None = None
    has_few_calls: bool = False
    is_loading: bool = False
    """A new process has said so in place of an answer. After `startupWaitSeconds`, that counts as a failure."""
    has_waited: bool = False
    """Enough first calls have come, or their time is over."""

    def is_in_doubt(self, now: float) -> bool:
        """Return whether a new process is suspect or ejected, or has had too few calls."""
        if self.is_loading or any(each.is_in_doubt for each in self.paces.values()):
            return True
        if any(each.is_ejected for each in self.comparisons.values()):
            return True
        awaits_calls = self.has_few_calls or (now < self.first_calls_until and not self.has_waited)
        times = (each.suspected_since for each in self.comparisons.values())
        return awaits_calls or any(since is not None and now < since + MAX_SUSPECT_WAIT_S for since in times)

    def list_remarks(self) -> Iterator[str]:
        """Say how long calls take with both versions, and whether there were too few to judge."""
        for service in sorted(self.offered):
            if service in self.paces and (times := self.paces[service].describe_times()):
                yield f"{service}: {times}"
            calls = sum(each.new.ended for ((name, _), _), each in self.comparisons.items() if name == service)
            if calls < MIN_CALLS:
                yield f"{service}: the trial saw too few calls to judge: {calls}, and it takes {MIN_CALLS}"


class _Sample(NamedTuple):
    """The calls to one location since the previous poll, and those that got it ejected, if any."""

    calls: CallCounts
    ejected_for: CallCounts | None


class _Baseline(NamedTuple):
    """A service's old version at one poll."""

    calls: CallCounts = _NO_CALLS
    recent: CallCounts = _NO_CALLS
    former: CallCounts = _NO_CALLS
    margin: float = ERROR_MARGIN
    is_assumed: bool = False
    """Nobody has counted `former`."""


def list_processes_to_compare(trial: Trial, processes: list[Member]) -> list[tuple[Member, LocationVersion]]:
    serving = [each for each in processes if each.state is MemberState.SERVING and not each.foreign]
    ports = Counter(each.port for each in processes if each.process is not None and not each.foreign)
    shared = {port for port, count in ports.items() if count > 1}
    old = [each for each in serving if each.fingerprint == (trial.last_good or {}).get(to_member_id(each.member_id))]
    # From its start on, to know whether the location was ejected before.
    sharing = [each for each in processes if each.state is MemberState.STARTING and each.port in shared - {None}]
    new = sorted(filter(trial.tries, (*serving, *sharing)), key=lambda each: -each.since)

    def find_version(process: Member) -> LocationVersion:
        if process.port not in shared:
            return LocationVersion.NEW
        has_taken_over = process.member_id == to_member_id(process.member_id)
        return LocationVersion.NEW_SOON if has_taken_over else LocationVersion.BOTH

    return [
        *[(each, LocationVersion.OLD) for each in old if each.port not in shared][:MAX_OLD_ADDRESSES],
        *((each, find_version(each)) for each in new[:MAX_NEW_PROCESSES]),
    ]


def has_old_failed(poll: CallPoll) -> bool:
    """Return whether the old processes have had calls, and have failed all of them."""
    old = {each.address for each in poll.locations if each.version is LocationVersion.OLD}
    calls = _sum(CallCounts(*each.total) for each in poll.counts if (each.service, each.address) in old)
    return calls.ended == calls.failed_calls >= MIN_FAILURES_TO_EJECT


def split_by_kind(poll: CallPoll) -> CallPoll:
    """Add each kind of a queue's calls as a service of its own, such as `Model (POST /predict)`."""
    counts, locations = list[LocationCallCounts](), list(poll.locations)
    for service in dict.fromkeys(each.service for each in poll.counts):
        own = [each for each in poll.counts if each.service == service]
        counts += map(_drop_bad_input, own) if any(each.has_bad_input for each in own) else own
        for kind, is_main in _list_kinds(own).items():
            name = f"{service} ({kind})"
            counts += [found for each in own for found in _select_kind(each, kind, name, is_main=is_main)]
            locations += [
                at._replace(address=(name, at.address[1])) for at in poll.locations if at.address[0] == service
            ]
    return CallPoll(tuple(locations), tuple(counts))


def _list_kinds(counts: Iterable[LocationCallCounts]) -> dict[str, bool]:
    """Return the kinds of one service if it has several, each with whether it may be the real work, and gets remarks.

    That holds for the kind with the most work, and the one with the longest calls.
    """
    calls, paces = Counter[str](), defaultdict[str, Pace](Pace)
    for name, (ended, _), pace, _ in (kind for each in counts for kind in each.kinds[1:]):
        calls[name], paces[name] = calls[name] + ended, paces[name].add(Pace(*pace))
    # The first call of a path is a kind of its own.
    kinds = [name for name, ended in calls.items() if ended > 1]
    timed = [name for name in kinds if paces[name].calls]
    busiest = max(timed, key=lambda name: paces[name].work_s, default="")
    longest = max(timed, key=lambda name: paces[name].mean_s, default="")
    return {name: name in {busiest, longest} for name in kinds} if len(kinds) > 1 else {}


def _drop_bad_input(counts: LocationCallCounts) -> LocationCallCounts:
    """A server cannot tell bad input from other failures, so only the calls of the queue are left."""
    total = counts.kinds[0][1] if counts.kinds else (0, 0)
    return replace(counts, source=f"{counts.source} queue", total=total, is_from_server=False)


def _select_kind(counts: LocationCallCounts, kind: str, name: str, *, is_main: bool) -> Iterator[LocationCallCounts]:
    for _, total, pace, running in (each for each in counts.kinds if each[0] == kind):
        former = {"": counts.former.get(kind, ())}
        own = replace(
            counts, service=name, total=total, pace=pace, running=running, former=former, is_from_server=False
        )
        # An ejection and a stuck call are judged once, with all calls.
        yield replace(own, is_offered=is_main and counts.is_offered, ejected_for=None, stuck_s=0.0)


def compare(
    before: CallMonitor, poll: CallPoll, now: float, *, has_stopped_old: bool, may_rest: bool = False
) -> tuple[CallMonitor, dict[MonitoredLocation, str]]:
    """Return the monitor after a poll, and the processes that fail the change, each with the reason.

    With `has_stopped_old`, an old process that served has stopped first, perhaps before any poll. With `may_rest`, the
    old version runs on demand. If none of its calls are known then, it is taken to have answered them.
    """
    monitor = draft(before)
    counts: dict[ServiceAddress, list[LocationCallCounts]] = {}
    for counted in poll.counts:
        counts.setdefault((counted.service, counted.address), []).append(counted)
    samples = {at: _merge_balancers(found, before.totals.get(at, {})) for at, found in counts.items()}
    monitor.totals = {at: {each.source: CallCounts(*each.total) for each in found} for at, found in counts.items()}
    new = [each for each in poll.locations if each.version is not LocationVersion.OLD]

    baselines = defaultdict[str, _Baseline](_Baseline)
    for service in {service for service, _ in samples}:
        not_old = {(service, key) for key in _DUMMY_ADDRESSES} | {each.address for each in new}
        old = [each for at, each in samples.items() if at[0] == service and at not in not_old]
        if old or has_stopped_old or may_rest or service in monitor.former_calls:
            baselines[service] = _add_old_calls(monitor, service, old, poll, now)
        if may_rest and not old and baselines[service].former < _ASSUMED_CALLS:
            baselines[service] = baselines[service]._replace(former=_ASSUMED_CALLS, is_assumed=True)

    comparisons, failures = {}, {}
    for each in new:
        key, (service, _) = (each.address, each.incarnation), each.address
        known, sample = before.comparisons.get(key), samples.get(each.address)
        if each.version is not LocationVersion.NEW or (known is None and each.address in before.totals):
            # An ejection that begins while it shares the port is its own.
            inherits = (sample is None or sample.ejected_for is not None) and (known is None or known.inherits_ejection)
            comparisons[key] = _Comparison(counts_after=now + REPORT_DELAY_S, inherits_ejection=inherits)
        elif sample is None:
            comparisons[key] = known or _Comparison()
        else:
            comparisons[key] = _add_new_calls(known or _Comparison(), sample, baselines[service], now)
            if reason := _explain_failure(comparisons[key], baselines[service], service, now):
                failures[each] = reason
    monitor.comparisons = comparisons
    monitor.offered |= {each.service for each in poll.counts if each.is_offered}
    monitor.is_loading = any(counted.is_loading for each in new for counted in counts.get(each.address, ()))
    _wait_for_calls(monitor, new, now)
    return freeze(monitor, before), failures


def compare_paces(
    before: CallMonitor, poll: CallPoll, now: float, *, growth: Growth, settle_s: float
) -> tuple[CallMonitor, dict[MonitoredLocation, str]]:
    """Return the same as `compare`, for the durations of calls."""
    paces, failures = dict(before.paces), dict[MonitoredLocation, str]()
    for service in {each.service for each in poll.counts if each.pace}:
        changed = [
            each for each in poll.locations if each.address[0] == service and each.version is not LocationVersion.OLD
        ]
        new = {each.address[1]: each for each in changed if each.version is LocationVersion.NEW}
        paces[service] = compare_pace(
            paces.get(service, PaceComparison()),
            [each for each in poll.counts if each.service == service and each.pace],
            new=new,
            shared=[each.address[1] for each in changed],
            growth=growth,
            settle_s=settle_s,
            now=now,
        )
        if failure := paces[service].failure:
            failures |= dict.fromkeys(new.values(), f"its new process is too slow for {service}: {failure}")
    return replace(before, paces=paces), failures


def _wait_for_calls(monitor: CallMonitor, new: list[MonitoredLocation], now: float) -> None:
    shares_calls = any(monitor.recent_old.values()) and any(each.version is LocationVersion.NEW_SOON for each in new)
    if monitor.has_lost_counts or shares_calls:
        monitor.first_calls_until, monitor.has_lost_counts = now + FIRST_CALLS_WAIT_S, False
    comparisons = [(service, each) for ((service, _), _), each in monitor.comparisons.items()]
    with_enough = {service for service, each in comparisons if each.new.ended >= MIN_CALLS}
    monitor.has_waited |= bool(with_enough) or 0 < monitor.first_calls_until <= now
    monitor.has_few_calls = False
    if any(_needs_more_calls(each) for service, each in comparisons if service not in with_enough):
        if monitor.few_calls_since is None:
            monitor.few_calls_since = now
        monitor.has_few_calls = now < monitor.few_calls_since + MORE_CALLS_WAIT_S


def _needs_more_calls(comparison: _Comparison) -> bool:
    new, old = comparison.new, comparison.old
    is_starved = new.ended < MIN_FAILURES_TO_EJECT and old.ended >= 2 * MIN_CALLS
    return is_starved or (old.ended > 0 and _fails_more(new, old, ERROR_MARGIN))


def _sum(calls: Iterable[CallCounts]) -> CallCounts:
    return reduce(CallCounts.add, calls, _NO_CALLS)


def _merge_balancers(counts: list[LocationCallCounts], before: Mapping[str, CallCounts]) -> _Sample:
    from_server = [each for each in counts if each.is_from_server]
    totals = [(each.source, CallCounts(*each.total)) for each in from_server or counts]
    growths = [total.subtract(before.get(source, total)) for source, total in totals]
    # The other balancers have begun to count anew.
    growths = [each for each in growths if 0 <= each.failed_calls <= each.ended]
    # Each balancer has the server's own counts, and the further failures that its clients have seen.
    calls = max(growths, key=lambda each: each.failed_calls, default=_NO_CALLS) if from_server else _sum(growths)
    ejections = (CallCounts(*each.ejected_for) for each in counts if each.ejected_for is not None)
    return _Sample(calls, max(ejections, default=None))


def _add_old_calls(monitor: CallMonitor, service: str, old: list[_Sample], poll: CallPoll, now: float) -> _Baseline:
    calls, recent = _sum(each.calls for each in old), monitor.recent_old.get(service, ())
    ejections = [each.ejected_for for each in old if each.ejected_for is not None]
    if old and len(ejections) == len(old):
        # They get too few calls to show that they still fail.
        recent = ((now, _sum(ejections)),)
    elif calls.ended:
        recent = (*recent, (now, calls))
        while recent[0][0] <= now - REPORT_DELAY_S and _sum(each for _, each in recent[1:]).ended >= MIN_CALLS:
            recent = recent[1:]
    counts = [each for each in poll.counts if each.service == service]
    # Balancers forget departed members by and by, so the greatest number is the best one.
    departed = [CallCounts(*each.total) for each in counts if each.address == REMOVED_MEMBERS]
    former = _NO_CALLS if old else max([monitor.former_calls.get(service, _NO_CALLS), *departed])
    monitor.former_calls = {**monitor.former_calls, service: former}
    monitor.recent_old = {**monitor.recent_old, service: recent}
    has_affinity = any(each.has_affinity for each in counts)
    margin = AFFINITY_MARGIN if has_affinity else ERROR_MARGIN
    return _Baseline(calls, _sum(each for _, each in recent), former, margin)


def _add_new_calls(before: _Comparison, sample: _Sample, baseline: _Baseline, now: float) -> _Comparison:
    if now <= before.counts_after:
        return before
    comparison, part = draft(before), MAX_CALLS / max(before.new.ended, MAX_CALLS)
    comparison.new = _scale(before.new, part).add(sample.calls)
    comparison.old = _scale(before.old, part).add(baseline.calls)
    ejected_for = None if before.inherits_ejection else sample.ejected_for
    if ejected_for is not None and not before.is_ejected and ejected_for.error_rate > comparison.new.error_rate:
        # It gets too few calls from now on to outweigh its earlier successes.
        comparison.new = ejected_for
    comparison.inherits_ejection &= sample.ejected_for is not None
    comparison.ejected_since = None if ejected_for is None else before.ejected_since or now
    if not _is_suspect(comparison, baseline):
        comparison.suspected_since, comparison.later = None, _NO_CALLS
    elif comparison.suspected_since is None:
        comparison.suspected_since = now
    elif now >= comparison.suspected_since + REPORT_DELAY_S:
        comparison.later = comparison.later.add(sample.calls)
    return freeze(comparison, before)


def _scale(calls: CallCounts, part: float) -> CallCounts:
    return CallCounts(round(calls.ended * part), round(calls.failed_calls * part))


def _fails_more(new: CallCounts, old: CallCounts, margin: float) -> bool:
    return is_clearly_worse(new, old, evidence=0.0, margin=margin)


def _is_suspect(comparison: _Comparison, baseline: _Baseline) -> bool:
    new, old = comparison.new, max(comparison.old, baseline.former)
    if not _fails_more(new, baseline.recent, baseline.margin):
        # The old version may have begun to fail a moment ago.
        return False
    has_evidence = is_clearly_worse(new, old, evidence=SUSPECT_EVIDENCE, margin=baseline.margin)
    return comparison.is_ejected or (has_evidence and new.failed_calls >= MIN_FAILURES_TO_EJECT)


def _explain_failure(comparison: _Comparison, baseline: _Baseline, service: str, now: float) -> str:
    new, old = comparison.new, max(comparison.old, baseline.former)
    since, later = comparison.suspected_since, comparison.later
    evidence = EVIDENCE if new.failed_calls < new.ended else EVIDENCE_WITHOUT_SUCCESS
    failed = f"its new process failed {new.failed_calls} of {new.ended} calls of {service}"
    if comparison.ejected_since is not None and now >= comparison.ejected_since + MAX_SUSPECT_WAIT_S:
        return f"{failed}, and is ejected"
    if since is None or not is_clearly_worse(new, old, evidence=evidence, margin=baseline.margin):
        return ""
    keeps_failing = _fails_more(later, old, baseline.margin) if later.ended else now >= since + SUSPECT_SILENCE_S
    before = "is at rest" if baseline.is_assumed else f"{old.failed_calls} of {old.ended}"
    return f"{failed}, and the old version {before}" if keeps_failing else ""
