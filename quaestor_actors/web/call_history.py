"""The last hour of a service's calls, from the tallies of all balancers, as points for charts."""

from __future__ import annotations

import math
from collections.abc import Sequence

from quaestor_actors.actors.services import group_by_members, select_counting
from quaestor_actors.core.balancing.tally import HISTORY_S, STEP_S, Row, add_rows, unpack_rows
from quaestor_actors.core.metrics.counter_files import CALL_DURATION_BUCKETS as BUCKETS
from quaestor_actors.core.service_report import ServiceReport
from quaestor_actors.operations.views.services import count_calls
from quaestor_actors.operations.views.text import format_timestamp
from quaestor_actors.web.documents import CallSampleDocument

MAX_SAMPLES = 120


def build_call_samples(reports: Sequence[ServiceReport], now: float) -> list[CallSampleDocument]:
    """Return the steps since the first call. A young history has shorter ones."""
    end = now // STEP_S * STEP_S
    groups = [
        [row for each in select_counting(group) for row in unpack_rows(each["history"]) if row.at < end]
        for group in group_by_members(reports)
    ]
    if not any(groups):
        return []
    # Another host's clock may be far behind.
    first = max(min(row.at for rows in groups for row in rows), end - HISTORY_S)
    step_s = STEP_S * math.ceil((end - first) / STEP_S / MAX_SAMPLES)
    steps = {at: [list[Row]() for _ in groups] for at in range(int(first // step_s * step_s), int(end), step_s)}
    for place, rows in enumerate(groups):
        for row in rows:
            if found := steps.get(int(row.at // step_s * step_s)):
                found[place].append(row)
    return [_describe(list(map(add_rows, found)), at, min(step_s, end - at)) for at, found in steps.items()]


def _describe(groups: Sequence[Row], at: float, seconds: float) -> CallSampleDocument:
    row, members = add_rows(groups), [each.mean_members for each in groups if each.mean_members is not None]

    def estimate(histogram: Sequence[float], share: float) -> float | None:
        return (found := BUCKETS.estimate_quantile_s(histogram, share)) and round(found, 4)

    return {
        "at": format_timestamp(at),
        "for_s": seconds,
        "calls": count_calls(row),
        "wait_median_s": estimate(row.wait, 0.5),
        "wait_p99_s": estimate(row.wait, 0.99),
        "work_median_s": estimate(row.work, 0.5),
        "work_p99_s": estimate(row.work, 0.99),
        "busy_members": round(sum(each.average_busy(seconds) for each in groups), 2),
        "members": round(sum(members), 2) if members else None,
    }
