"""Faults that send the calls of stock clients to the wrong members."""

from __future__ import annotations

from repo.mutants.planting import Fault

_CALLS = ("tests/e2e/clusters/test_xds_calls.py",)
_WEIGHTS = ("tests/unit/core/balancing/test_weights.py",)

FAULTS_OF_XDS_CALLS = (
    Fault(
        name="xds calls: clients hear of changes too late",
        file="adapters/xds/control_plane.py",
        old="asyncio.get_running_loop().call_soon(self._publish_changed_services)",
        new="asyncio.get_running_loop().call_later(0.5, self._publish_changed_services)",
        tests=_CALLS,
    ),
    Fault(
        name="xds calls: members get fewer calls because others wait there",
        file="core/balancing/weights.py",
        old="    in_work = min(requests, report.request_capacity)\n",
        new="    in_work = requests\n",
        tests=_WEIGHTS,
    ),
    Fault(
        name="xds calls: chance changes weights",
        file="core/balancing/weights.py",
        old="if abs(steps - member.weight_steps_above_average) > MIN_STEPS_OFF_TO_CHANGE_WEIGHT + noise_steps:",
        new="if abs(steps - member.weight_steps_above_average) > MIN_STEPS_OFF_TO_CHANGE_WEIGHT:",
        tests=_WEIGHTS,
    ),
)
