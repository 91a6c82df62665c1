"""Short chaos runs with a fixed plan on a small cluster, and the command itself."""

from __future__ import annotations

import json
import os
import subprocess
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from testbed.cluster import QUAESTOR, make_cluster

from quaestor_actors.chaos.cluster import ChaosCluster
from quaestor_actors.chaos.disk import WriteProtectedDisk
from quaestor_actors.chaos.plan import ChaosStep, PlannedFault
from quaestor_actors.chaos.run import ChaosRunResult, run_chaos_plan
from quaestor_actors.config import CLUSTER_FILE
from quaestor_actors.operations.queries.hosts import RunningCluster

COMMAND_TIMEOUT_S = 110.0


def carry_out(folder: Path, *steps: Sequence[PlannedFault], edit: Callable[[str], str] = str) -> ChaosRunResult:
    """Inject these faults into a cluster with two workers and a balancer, and return the result.

    The faults of a step happen at once. `edit` may change the text of the cluster's file.
    """
    file = make_cluster(folder).directory / CLUSTER_FILE
    file.write_text(edit(file.read_text()))
    plan = [
        ChaosStep(number=number, delay_s=0.0, planned_faults=tuple(actions))
        for number, actions in enumerate(steps, start=1)
    ]
    with ChaosCluster(
        folder,
        environ=os.environ,
        fetch_tree=lambda path: RunningCluster(path).fetch_tree(),
        make_disk=WriteProtectedDisk,
    ) as cluster:
        # pytest shows the timeline if an assertion fails.
        return run_chaos_plan(cluster, plan, seconds=None, print_line=print)


@dataclass(frozen=True, kw_only=True)
class Ended:
    """The result of the command."""

    code: int
    verdict: dict[str, Any]
    """The JSON report."""
    out: str
    err: str


def chaos(folder: Path, *arguments: str) -> Ended:
    """Run `quaestor chaos` to its end."""
    report = folder / "report.json"
    done = subprocess.run(
        [QUAESTOR, "chaos", "--report", report, *arguments],
        capture_output=True,
        text=True,
        timeout=COMMAND_TIMEOUT_S,
        check=False,
    )
    verdict = json.loads(report.read_text()) if report.exists() and report.stat().st_size else {}
    return Ended(code=done.returncode, verdict=verdict, out=done.stdout, err=done.stderr)
