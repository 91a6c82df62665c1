"""The load that a server reports by ORCA, and the weights that follow from it."""

from __future__ import annotations

import math
from collections.abc import Mapping
from typing import NamedTuple

from quaestor_actors.core.location import Location

NEWEST_PART = 0.3
"""How much the newest report counts in a weight. Weights that followed each report would swing."""

STEP = 1.5
"""Weights are powers of this factor, so that equal servers have equal ones."""

LEAST_HEADROOM = 0.1
"""A full server keeps this weight, compared with an idle one."""

_MOST = 1e9
"""Larger numbers in a report are cut, so that no sum overflows."""


class OrcaLoad(NamedTuple):
    """The last report of a server, and the means of the recent ones."""

    utilization: float
    """0 is idle, 1 is full."""
    mean_utilization: float
    mean_calls_per_s: float

    def followed_by(self, newest: OrcaLoad) -> OrcaLoad:
        """Return the load after another report."""
        return OrcaLoad(
            newest.utilization,
            self.mean_utilization + NEWEST_PART * (newest.mean_utilization - self.mean_utilization),
            self.mean_calls_per_s + NEWEST_PART * (newest.mean_calls_per_s - self.mean_calls_per_s),
        )


def orca_load_from_wire(*, application_utilization: float, cpu_utilization: float, calls_per_s: float) -> OrcaLoad:
    """Return a report with 0 for every impossible number. As in gRPC, the application's own measure comes first."""
    application, cpu, calls = (
        min(number, _MOST) if number > 0 else 0.0 for number in (application_utilization, cpu_utilization, calls_per_s)
    )
    return OrcaLoad(application or cpu, application or cpu, calls)


def find_weights(loads: Mapping[Location, OrcaLoad]) -> dict[Location, float]:
    """Return the weight of each server: the calls that it could end per second if all tell that, else its headroom."""
    if all(load.mean_calls_per_s >= 1 and load.mean_utilization >= 1 / _MOST for load in loads.values()):
        weights = {each: load.mean_calls_per_s / load.mean_utilization for each, load in loads.items()}
    else:
        weights = {each: max(1 - load.mean_utilization, LEAST_HEADROOM) for each, load in loads.items()}
    mean = sum(weights.values()) / max(1, len(weights))
    return {each: STEP ** round(math.log(weight / mean, STEP)) for each, weight in weights.items()}
