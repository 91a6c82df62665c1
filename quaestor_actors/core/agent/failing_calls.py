"""Detects that a newly deployed process fails clearly more calls than the old version does.

During the trial of a configuration change, the supervisor polls the balancers for their call counts. It compares each
new process with the old ones over the same period, so errors that hit both versions do not count.

A new process whose error rate looks higher becomes *suspect*, and the rollout waits. If the process keeps failing, the
change fails.

Each service is compared separately, and other agents of that service do not count. A renamed agent is compared with its
old members, unless they had to stop first. With session affinity, the new process must fail three quarters of the calls
that succeed elsewhere, because one broken session fails at one member. If a balancer hangs, restarts or has version
0.2.0, the counts of the others decide.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import field, replace
from enum import Enum, auto
from functools import reduce
from types import MappingProxyType
from typing import Annotated, NamedTuple

from quaestor_actors.core.agent.trial import Trial
from quaestor_actors.core.balancing.ejection import (
    EJECTION_ERROR_RATE_MARGIN,
    FIRST_EJECTION_DURATION_S,
    MIN_FAILURES_TO_EJECT,
    SESSION_AFFINITY_EJECTION_MARGIN,
    CallCounts,
    has_clearly_higher_error_rate,
)
from quaestor_actors.core.member.state import SupervisedMember, strip_successor_suffix
from quaestor_actors.core.offer_question import (
    ADDRESS_KEY_FOR_REMOVED_MEMBERS,
    MAX_OLD_ADDRESSES_PER_OFFER_QUERY,
    LocationCallCounts,
    ServiceAddress,
)
from quaestor_actors.core.states import MemberState
from quaestor_actors.util.data_classes import dataclass
from quaestor_actors.util.records import Key

CALL_COUNT_POLL_INTERVAL_S = 0.5

MAX_CALL_REPORT_DELAY_S = 1.0
"""The longest time from the end of a call until a balancer learns of it."""

HIGH_ERROR_RATE_SIGNIFICANCE_LIMIT = 4.0
"""How statistically significant a new process's higher error rate must be to make the rollout wait.

Pure chance reaches this value in about one of 400 comparisons.
"""

SUSPECT_WITHOUT_CALLS_TIMEOUT_S = FIRST_EJECTION_DURATION_S + 2 * MAX_CALL_REPORT_DELAY_S
"""The seconds to wait for further calls to a new process with a suspiciously high error rate.

If none arrive, the process is judged by the calls that it has had. The time is long enough for an ejected process to
get a call on probation.
"""

MAX_WAIT_ON_SUSPECT_PROCESS_S = 10.0
"""The most seconds that a rollout waits to learn whether a new process really fails too many calls."""

WAIT_FOR_FIRST_CALLS_S = 5.0
MIN_CALLS_TO_JUDGE_NEW_PROCESS = 20
"""The number of calls that a new process must have had for its error rate to be judged.

The rollout waits up to `WAIT_FOR_FIRST_CALLS_S` for them if the call counts from the settle time are useless. That
happens if the old and the new process shared a port, or if a restart of the supervisor lost the counts.
"""

MAX_WAIT_FOR_MORE_CALLS_S = 15.0
"""The most seconds that a rollout waits for a new process to get enough calls to judge its error rate.

A process may get few calls because its share still grows slowly, or because clients wait for its answers. The rollout
waits only if some of these calls have failed, or if the process gets hardly any while the old version gets many.
"""

MAX_CALLS_IN_ERROR_RATE_HISTORY = 1_000
"""The number of past calls that count towards a new process's error rate.

Larger counts are scaled down to this number, so that hours of successful calls do not hide that a canary has begun to
fail.
"""

MIN_RECENT_OLD_VERSION_CALLS = 20
"""The minimum number of calls from which the old version's current error rate is computed.

Normally the calls of the last `MAX_CALL_REPORT_DELAY_S` are used. If those are fewer than this number, older calls are
included.
"""

MAX_MONITORED_NEW_PROCESSES = 32
"""The maximum number of an agent's new processes whose error rates are monitored during a change.

If there are more, the ones that began to serve most recently are monitored.
"""

_NO_CALLS = CallCounts()


class LocationVersion(Enum):
    """Whether the old or the new version of an agent serves the calls to a location."""

    OLD = auto()
    NEW = auto()
    BOTH = auto()
    """An old and a new process share the port, so the location's calls say nothing about either."""
    NEW_SOON = auto()
    """The new process has replaced the old one, which still shares its port while it stops."""


class MonitoredLocation(NamedTuple):
    """A location whose error rate is monitored during a change, with the member that serves it.

    If an old and a new process share the location's port, the fields describe the new process.
    """

    service_address: ServiceAddress
    old_or_new_version: LocationVersion
    member: str
    incarnation: int


@dataclass(frozen=True, slots=True, kw_only=True)
class CallCountSnapshot:
    """The call counts of an agent's locations, as the balancers have returned them in one poll."""

    monitored_locations: tuple[MonitoredLocation, ...]
    call_counts: tuple[LocationCallCounts, ...]
    """The numbers of finished and failed calls that each balancer has reported for each location.

    If this agent replaces another agent, that agent's locations are included, and count as the old version.
    """


@dataclass(frozen=True, slots=True, kw_only=True)
class _ErrorRateComparison:
    """The calls to one new process and to the old version in the same period, to compare error rates."""

    new_version_calls: CallCounts = _NO_CALLS
    old_version_calls: CallCounts = _NO_CALLS
    ignore_call_reports_until: float = 0.0
    """The time from which reported calls are counted for the new process.

    Earlier reports may be about the previous process on the port.
    """
    was_ejected_before_new_process: bool = False
    """Whether the location's ejection is inherited from the old process, not caused by the new one."""
    is_ejected: bool = False
    suspected_since: float | None = None
    calls_since_error_rate_rose: CallCounts = _NO_CALLS
    """The calls to the new process since its error rate became suspect.

    Late reports of earlier calls are left out.
    """


@dataclass(frozen=True, slots=True, kw_only=True)
class CallMonitorState:
    """The state of the comparison of old and new error rates during one configuration change."""

    call_counts_of_stopped_old_version: Annotated[Mapping[str, CallCounts], Key("former_calls")] = field(
        default_factory=lambda: MappingProxyType({})
    )
    """The old version's last call counts by service, kept for comparison after all old members have stopped.

    Every service of the old version has an entry, which is zero while old members still serve.
    """
    recent_old_version_calls: Mapping[str, tuple[tuple[float, CallCounts], ...]] = field(
        default_factory=lambda: MappingProxyType({})
    )
    """The old version's recent call counts by service, each with the time of its poll."""
    totals: Mapping[ServiceAddress, Mapping[str, CallCounts]] = field(default_factory=lambda: MappingProxyType({}))
    """The cumulative call counts from the last poll, by location and balancer."""
    error_rate_comparisons: Mapping[tuple[ServiceAddress, int], _ErrorRateComparison] = field(
        default_factory=lambda: MappingProxyType({})
    )
    """The comparison of each new process's error rate with the old version's, by location and incarnation."""
    were_call_counts_lost_in_restart: bool = False
    """Whether the supervisor has just restarted, and so has lost the call counts of the trial so far.

    The next poll of the balancers resets this flag.
    """
    wait_for_traffic_deadline: float = 0.0
    too_few_calls_since: float | None = None
    has_too_few_calls: bool = False
    """Whether a new process has had too few calls so far for its error rate to be judged."""
    is_wait_for_traffic_over: bool = False
    """Whether the rollout no longer waits for calls to a new process: enough came, or time ran out."""


class _LocationCallsSinceLastPoll(NamedTuple):
    """The calls to one location since the previous poll, and those that got it ejected, if any."""

    calls: CallCounts = _NO_CALLS
    """The finished and failed calls to the location since the previous poll."""
    call_counts_at_ejection: CallCounts | None = None


class _OldVersionCallBaseline(NamedTuple):
    """The call counts of a service's old version at one poll, as the baseline for the new version."""

    calls: CallCounts
    """The finished and failed calls to the old version since the previous poll."""
    recent_call_counts: CallCounts
    counts_when_last_member_stopped: CallCounts = _NO_CALLS
    """The last call counts of the old version, if no old member is left."""
    tolerated_error_rate_difference: float = EJECTION_ERROR_RATE_MARGIN


def list_processes_to_compare(
    change: Trial, all_processes: list[SupervisedMember]
) -> list[tuple[SupervisedMember, LocationVersion]]:
    """Return the old and new processes whose error rates are compared, each with its version."""
    serving = [each for each in all_processes if each.state is MemberState.SERVING and not each.has_foreign_process]
    ports = Counter(each.port for each in all_processes if each.process is not None and not each.has_foreign_process)
    shared = {port for port, count in ports.items() if count > 1}
    previous = change.last_good_fingerprints or {}
    old = [each for each in serving if each.fingerprint == previous.get(strip_successor_suffix(each.member_id))]
    # From its start on, to know whether the location was ejected before.
    sharing = [each for each in all_processes if each.state is MemberState.STARTING and each.port in shared - {None}]
    new = sorted(filter(change.is_process_running_new_spec, (*serving, *sharing)), key=lambda each: -each.since)

    def find_version(process: SupervisedMember) -> LocationVersion:
        if process.port not in shared:
            return LocationVersion.NEW
        return (
            LocationVersion.NEW_SOON
            if process.member_id == strip_successor_suffix(process.member_id)
            else LocationVersion.BOTH
        )

    return [
        *[(each, LocationVersion.OLD) for each in old if each.port not in shared][:MAX_OLD_ADDRESSES_PER_OFFER_QUERY],
        *((each, find_version(each)) for each in new[:MAX_MONITORED_NEW_PROCESSES]),
    ]


def compare_error_rates(
    monitor: CallMonitorState, snapshot: CallCountSnapshot, now: float, *, has_stopped_old: bool
) -> tuple[CallMonitorState, dict[MonitoredLocation, str]]:
    """Compare the error rates of the new processes with the old version's, after a poll of call counts.

    Return the new state, and the processes that fail the change, each with the reason.

    Args:
        monitor: the state so far.
        snapshot: the balancers' answer.
        now: monotonic seconds.
        has_stopped_old: whether an old process that served has stopped first, perhaps before any poll.
    """
    by_place: dict[ServiceAddress, list[LocationCallCounts]] = {}
    for counted in snapshot.call_counts:
        by_place.setdefault((counted.service, counted.address), []).append(counted)
    seen = {place: _merge_balancer_counts(found, monitor.totals.get(place, {})) for place, found in by_place.items()}
    new = [each for each in snapshot.monitored_locations if each.old_or_new_version is not LocationVersion.OLD]
    not_old = {each.service_address for each in new}
    olds: dict[str, _OldVersionCallBaseline] = {}
    for service in {service for service, _ in seen}:
        members = [
            each
            for at, each in seen.items()
            if at[0] == service and at[1] != ADDRESS_KEY_FOR_REMOVED_MEMBERS and at not in not_old
        ]
        if members or has_stopped_old or service in monitor.call_counts_of_stopped_old_version:
            departed_calls = [
                CallCounts(*each.total) for each in by_place.get((service, ADDRESS_KEY_FOR_REMOVED_MEMBERS), ())
            ]
            monitor, olds[service] = _update_old_version_calls(monitor, service, members, departed_calls, now)
            if any(each.has_affinity for each in snapshot.call_counts if each.service == service):
                olds[service] = olds[service]._replace(tolerated_error_rate_difference=SESSION_AFFINITY_EJECTION_MARGIN)
    comparisons: dict[tuple[ServiceAddress, int], _ErrorRateComparison] = {}
    failures: dict[MonitoredLocation, str] = {}
    for each in new:
        key, (service, _) = (each.service_address, each.incarnation), each.service_address
        before, found = monitor.error_rate_comparisons.get(key), seen.get(each.service_address)
        if each.old_or_new_version is not LocationVersion.NEW or (
            before is None and each.service_address in monitor.totals
        ):
            # An ejection that begins while it shares the port is its own.
            inherits = (found is None or found.call_counts_at_ejection is not None) and (
                before is None or before.was_ejected_before_new_process
            )
            comparisons[key] = _ErrorRateComparison(
                ignore_call_reports_until=now + MAX_CALL_REPORT_DELAY_S, was_ejected_before_new_process=inherits
            )
        elif found is None or service not in olds:
            comparisons[key] = before or _ErrorRateComparison()
        else:
            comparisons[key] = _update_error_rate_comparison(
                before or _ErrorRateComparison(), found, olds[service], now
            )
            if reason := _explain_error_rate_failure(comparisons[key], olds[service], service, now):
                failures[each] = reason
    totals = {place: {each.source: CallCounts(*each.total) for each in found} for place, found in by_place.items()}
    monitor = replace(monitor, totals=MappingProxyType(totals), error_rate_comparisons=MappingProxyType(comparisons))
    return _update_wait_for_enough_traffic(monitor, new, now), failures


def _update_wait_for_enough_traffic(
    monitor: CallMonitorState, new: list[MonitoredLocation], now: float
) -> CallMonitorState:
    """Update how long the rollout waits for the new processes to get enough calls to be judged."""
    has_calls = any(monitor.recent_old_version_calls.values())
    has_gap = monitor.were_call_counts_lost_in_restart or (
        has_calls and any(each.old_or_new_version is LocationVersion.NEW_SOON for each in new)
    )
    waits_until = now + WAIT_FOR_FIRST_CALLS_S if has_gap else monitor.wait_for_traffic_deadline
    has_enough = any(
        each.new_version_calls.ended >= MIN_CALLS_TO_JUDGE_NEW_PROCESS
        for each in monitor.error_rate_comparisons.values()
    )
    has_seen_calls = monitor.is_wait_for_traffic_over or has_enough or 0 < waits_until <= now
    has_few_calls = not has_enough and any(map(_needs_more_calls, monitor.error_rate_comparisons.values()))
    since = now if has_few_calls and monitor.too_few_calls_since is None else monitor.too_few_calls_since
    return replace(
        monitor,
        were_call_counts_lost_in_restart=False,
        wait_for_traffic_deadline=waits_until,
        too_few_calls_since=since,
        has_too_few_calls=has_few_calls and since is not None and now < since + MAX_WAIT_FOR_MORE_CALLS_S,
        is_wait_for_traffic_over=has_seen_calls,
    )


def _needs_more_calls(comparison: _ErrorRateComparison) -> bool:
    own, old = comparison.new_version_calls, comparison.old_version_calls
    is_starved = own.ended < MIN_FAILURES_TO_EJECT and old.ended >= 2 * MIN_CALLS_TO_JUDGE_NEW_PROCESS
    return is_starved or (old.ended > 0 and _has_higher_error_rate(own, old, EJECTION_ERROR_RATE_MARGIN))


def should_wait_for_more_calls(monitor: CallMonitorState, now: float) -> bool:
    """Return whether the rollout must wait, because a new process is suspect or has had too few calls."""
    awaits_calls = monitor.has_too_few_calls or (
        now < monitor.wait_for_traffic_deadline and not monitor.is_wait_for_traffic_over
    )
    return awaits_calls or any(
        each.suspected_since is not None and now < each.suspected_since + MAX_WAIT_ON_SUSPECT_PROCESS_S
        for each in monitor.error_rate_comparisons.values()
    )


def _sum_calls(calls: Iterable[CallCounts]) -> CallCounts:
    return reduce(CallCounts.add, calls, _NO_CALLS)


def _merge_balancer_counts(
    call_counts: list[LocationCallCounts], before: Mapping[str, CallCounts]
) -> _LocationCallsSinceLastPoll:
    """Merge all balancers' call counts for one location into the calls since the previous poll."""

    def iter_new_calls_per_balancer(counts: Iterable[LocationCallCounts]) -> Iterator[CallCounts]:
        for each in counts:
            growth = CallCounts(*each.total).subtract(before.get(each.source, CallCounts(*each.total)))
            # Otherwise the balancer has begun to count anew.
            if 0 <= growth.failed_calls <= growth.ended:
                yield growth

    from_server = [each for each in call_counts if each.is_from_server]
    ejections = (CallCounts(*each.ejected_for) for each in call_counts if each.ejected_for is not None)
    # Each balancer has the server's own counts, and the further failures that its clients have seen.
    own = max(iter_new_calls_per_balancer(from_server), key=lambda each: each.failed_calls, default=_NO_CALLS)
    return _LocationCallsSinceLastPoll(
        own if from_server else _sum_calls(iter_new_calls_per_balancer(call_counts)), max(ejections, default=None)
    )


def _update_old_version_calls(
    monitor: CallMonitorState,
    service: str,
    members: list[_LocationCallsSinceLastPoll],
    departed_calls: list[CallCounts],
    now: float,
) -> tuple[CallMonitorState, _OldVersionCallBaseline]:
    """Add one poll's calls to the baseline with which a service's new processes are compared.

    The baseline counts the calls to the service's old members. Once all of them have stopped, it uses their last known
    counts.
    """
    calls, latest = _sum_calls(each.calls for each in members), monitor.recent_old_version_calls.get(service, ())
    ejections = [each.call_counts_at_ejection for each in members if each.call_counts_at_ejection is not None]
    if members and len(ejections) == len(members):
        # They get too few calls to show that they still fail.
        latest = ((now, _sum_calls(ejections)),)
    elif calls.ended:
        latest = (*latest, (now, calls))
        while (
            latest[0][0] <= now - MAX_CALL_REPORT_DELAY_S
            and _sum_calls(each for _, each in latest[1:]).ended >= MIN_RECENT_OLD_VERSION_CALLS
        ):
            latest = latest[1:]
    # Balancers forget departed members by and by, so the greatest number is the best one.
    previous = (
        _NO_CALLS
        if members
        else max([monitor.call_counts_of_stopped_old_version.get(service, _NO_CALLS), *departed_calls])
    )
    monitor = replace(
        monitor,
        call_counts_of_stopped_old_version=MappingProxyType(
            {**monitor.call_counts_of_stopped_old_version, service: previous}
        ),
        recent_old_version_calls=MappingProxyType({**monitor.recent_old_version_calls, service: latest}),
    )
    return monitor, _OldVersionCallBaseline(calls, _sum_calls(each for _, each in latest), previous)


def _update_error_rate_comparison(
    before: _ErrorRateComparison, sample: _LocationCallsSinceLastPoll, old: _OldVersionCallBaseline, now: float
) -> _ErrorRateComparison:
    """Add one poll's calls to a new process's comparison, and update whether the process is suspect."""
    if now <= before.ignore_call_reports_until:
        return before
    part = MAX_CALLS_IN_ERROR_RATE_HISTORY / max(before.new_version_calls.ended, MAX_CALLS_IN_ERROR_RATE_HISTORY)
    own, others = (
        CallCounts(round(each.ended * part), round(each.failed_calls * part))
        for each in (before.new_version_calls, before.old_version_calls)
    )
    own = own.add(sample.calls)
    ejected_for = None if before.was_ejected_before_new_process else sample.call_counts_at_ejection
    if ejected_for is not None and not before.is_ejected and ejected_for.error_rate > own.error_rate:
        # It gets too few calls from now on to outweigh its earlier successes.
        own = ejected_for
    after = replace(
        before,
        new_version_calls=own,
        old_version_calls=others.add(old.calls),
        was_ejected_before_new_process=before.was_ejected_before_new_process
        and sample.call_counts_at_ejection is not None,
        is_ejected=ejected_for is not None,
    )
    if not _is_error_rate_suspicious(after, old):
        return replace(after, suspected_since=None, calls_since_error_rate_rose=_NO_CALLS)
    if after.suspected_since is None:
        return replace(after, suspected_since=now)
    return (
        replace(after, calls_since_error_rate_rose=after.calls_since_error_rate_rose.add(sample.calls))
        if now >= after.suspected_since + MAX_CALL_REPORT_DELAY_S
        else after
    )


def _has_higher_error_rate(own: CallCounts, others: CallCounts, margin: float) -> bool:
    return has_clearly_higher_error_rate(own, others, evidence=0.0, margin=margin)


def _is_error_rate_suspicious(comparison: _ErrorRateComparison, old: _OldVersionCallBaseline) -> bool:
    own = comparison.new_version_calls
    if not _has_higher_error_rate(own, old.recent_call_counts, old.tolerated_error_rate_difference):
        # The old version may have begun to fail a moment ago.
        return False
    has_evidence = has_clearly_higher_error_rate(
        own,
        max(comparison.old_version_calls, old.counts_when_last_member_stopped),
        evidence=HIGH_ERROR_RATE_SIGNIFICANCE_LIMIT,
        margin=old.tolerated_error_rate_difference,
    )
    return comparison.is_ejected or (has_evidence and own.failed_calls >= MIN_FAILURES_TO_EJECT)


def _explain_error_rate_failure(
    comparison: _ErrorRateComparison, old: _OldVersionCallBaseline, service: str, now: float
) -> str:
    """Return why a new process's error rate fails the change, or an empty string if it does not."""
    own, later, others = (
        comparison.new_version_calls,
        comparison.calls_since_error_rate_rose,
        max(comparison.old_version_calls, old.counts_when_last_member_stopped),
    )
    if comparison.suspected_since is None or not has_clearly_higher_error_rate(
        own, others, margin=old.tolerated_error_rate_difference
    ):
        return ""
    keeps_failing = (
        _has_higher_error_rate(later, others, old.tolerated_error_rate_difference)
        if later.ended
        else now >= comparison.suspected_since + SUSPECT_WITHOUT_CALLS_TIMEOUT_S
    )
    if not keeps_failing:
        return ""
    return (
        f"its new process failed {own.failed_calls} of {own.ended} calls of {service}, "
        f"and the old version {others.failed_calls} of {others.ended}"
    )
