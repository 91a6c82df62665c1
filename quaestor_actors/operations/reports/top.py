"""One page of `quaestor top`: the members and their use of the machine, troubled members first."""

from __future__ import annotations

import time
from collections.abc import Sequence
from pathlib import Path

from quaestor_actors.operations.queries.hosts import fetch_status_in
from quaestor_actors.operations.queries.loads import add_loads
from quaestor_actors.operations.queries.measurements import Measurements
from quaestor_actors.operations.queries.selection import only
from quaestor_actors.operations.views.listing import ShownList
from quaestor_actors.operations.views.top import TopRow, top_listing

PERIOD_S = 0.5
"""The page shows the processor time of this period."""


def top_list(directory: Path, selectors: Sequence[str]) -> ShownList[TopRow]:
    """Return one page, after a measurement.

    Raises:
        NotRunningError: the cluster has ended, or does not answer.
        ConflictError: a selector names no member and no agent.
    """
    shown, measurements = only(fetch_status_in(directory), selectors), Measurements()
    measurements.begin(shown)
    time.sleep(PERIOD_S)
    return top_listing(add_loads(directory, shown), measurements.measure(shown))
