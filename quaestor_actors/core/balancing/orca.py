"""Averages the load that servers report by ORCA (gRPC's load report format), and derives their weights."""

from __future__ import annotations

import math
from collections.abc import Mapping
from typing import NamedTuple

from quaestor_actors.core.location import Location

LOAD_SMOOTHING_FACTOR = 0.3
"""The factor with which the newest load report enters the moving average of a server's load.

Weights that followed each report would swing.
"""

WEIGHT_ROUNDING_BASE = 1.5
"""The base to whose powers server weights are rounded, so that similar servers get equal weights."""

FULL_SERVER_WEIGHT = 0.1
"""The weight of a full server, relative to that of an idle one."""

_MAX_REPORTED_VALUE = 1e9
"""The cap on the numbers in a report, so that no sum overflows."""


class OrcaLoad(NamedTuple):
    """A server's last reported utilisation, and the moving averages of its ORCA load reports."""

    utilization: float
    """The utilisation in the last report: 0 is idle, 1 is full."""
    mean_utilization: float
    mean_calls_per_s: float

    def with_newer_report(self, newest: OrcaLoad) -> OrcaLoad:
        """Return the load with a newer report merged into the moving averages."""
        return OrcaLoad(
            newest.utilization,
            self.mean_utilization + LOAD_SMOOTHING_FACTOR * (newest.mean_utilization - self.mean_utilization),
            self.mean_calls_per_s + LOAD_SMOOTHING_FACTOR * (newest.mean_calls_per_s - self.mean_calls_per_s),
        )


def parse_orca_load(
    *, application_utilization: float, cpu_utilization: float, calls_per_s: float, errors_per_s: float = 0.0
) -> OrcaLoad:
    """Build a load from the numbers of an ORCA report, replacing invalid numbers with 0.

    As in gRPC, the application's own utilisation takes precedence over that of the CPU, and the error rate is added to
    it (gRFC A58). A server that fails at once would otherwise look fast and idle.
    """
    application, cpu, calls, errors = (
        min(number, _MAX_REPORTED_VALUE) if number > 0 else 0.0
        for number in (application_utilization, cpu_utilization, calls_per_s, errors_per_s)
    )
    utilization = (application or cpu) + (min(errors / calls, 1.0) if calls else 0.0)
    return OrcaLoad(utilization, utilization, calls)


def compute_weights(loads: Mapping[Location, OrcaLoad]) -> dict[Location, float]:
    """Return each server's load balancing weight, computed from its ORCA load.

    It follows the server's possible calls per second if all servers report their rates, else its headroom.
    """
    if all(load.mean_calls_per_s >= 1 and load.mean_utilization >= 1 / _MAX_REPORTED_VALUE for load in loads.values()):
        weights = {each: load.mean_calls_per_s / load.mean_utilization for each, load in loads.items()}
    else:
        weights = {each: max(1 - load.mean_utilization, FULL_SERVER_WEIGHT) for each, load in loads.items()}
    mean = sum(weights.values()) / max(1, len(weights))
    return {
        each: WEIGHT_ROUNDING_BASE ** round(math.log(weight / mean, WEIGHT_ROUNDING_BASE))
        for each, weight in weights.items()
    }
