"""Fetches one page of `quaestor top`: the members' resource usage, with problems listed first."""

from __future__ import annotations

import time
from collections.abc import Sequence

from quaestor_actors.operations.queries.hosts import RunningCluster
from quaestor_actors.operations.queries.loads import add_member_loads
from quaestor_actors.operations.queries.measurements import UsageSampler
from quaestor_actors.operations.queries.selection import restrict_status_to_selectors
from quaestor_actors.operations.views.listing import OutputListing
from quaestor_actors.operations.views.top import TopRow, build_top_listing

CPU_SAMPLE_PERIOD_S = 0.5
"""The seconds over which `quaestor top` measures CPU usage for one page."""


def fetch_top_listing(cluster: RunningCluster, selectors: Sequence[str]) -> OutputListing[TopRow]:
    """Measure the members' resource usage and return one page of `quaestor top`.

    Raises:
        NotRunningError: the cluster has stopped, or does not answer.
        ConflictError: a selector names no member and no agent.
    """
    status, measurements = restrict_status_to_selectors(cluster.fetch_status(), selectors), UsageSampler()
    measurements.record_baseline(status)
    ends_at = time.monotonic() + CPU_SAMPLE_PERIOD_S
    with_loads = add_member_loads(cluster, status)
    time.sleep(max(0.0, ends_at - time.monotonic()))
    return build_top_listing(with_loads, measurements.measure(status))
