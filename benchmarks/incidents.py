"""Measures what deploys, a killed member and lost hosts cost the HTTP clients of a pool on three hosts. It needs root.

Exit code: 0 if every target is kept; 1 if one is not; 2 if something could not be measured; 130 after Ctrl+C.
"""

from __future__ import annotations

import argparse
import sys
import time
from collections.abc import Callable, Sequence
from functools import partial
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple

from balancing.children import Child, ChildError
from balancing.goals import Goal, is_broken
from balancing.spread_pool import Host, SpreadPool, run_spread_pool
from balancing.web_calls import draw_exponential
from balancing.web_pool import SETTLE_S
from balancing.whole_run import BROKEN_GOAL, NOTHING_MEASURED, conditions, run, say
from measure.names import names_among
from peers.ours import CLUSTER_FILE
from testbed.switched_networks import why_impossible

_CALLS = 750
_BUSY_WORKERS = 1.5
"""The two members of one host can carry that alone."""
_CALM_S = 5.0
_DEADLINE_S = 120.0


def _deploy(release: str, exit_code: int, pool: SpreadPool) -> None:
    for host in pool.hosts:
        file = host.directory / CLUSTER_FILE
        file.write_text(file.read_text().replace("{Port}", f"{{Port}} {release}"))
    if (done := pool.hosts[0].run("apply", "--hosts", "all", "--yes")).returncode != exit_code:
        raise ChildError(f"the deploy has exited with {done.returncode}: {done.stdout}{done.stderr}")


def _kill_member(pool: SpreadPool) -> None:
    if (done := pool.hosts[0].run("signal", "KILL", "W/1@a1")).returncode:
        raise ChildError(f"the member was not killed: {done.stdout}{done.stderr}")


def _lose_host(pool: SpreadPool, *, has_queue: bool) -> None:
    (service,) = pool.hosts[0].status()["services"]
    host = next(each for each in pool.hosts[:2] if (each.host == service["queue_host"]) == has_queue)
    pool.networks.isolate(host.host)
    host.cut_power()


class _Incident(NamedTuple):
    cause: Callable[[SpreadPool], None]
    may_lose: int | None
    """A crash may cost the calls that were running. None: there is no target."""


_INCIDENTS = {
    "good-release": _Incident(partial(_deploy, "2", 0), 0),
    "release-exits": _Incident(partial(_deploy, "exits", 1), 0),
    "release-fails": _Incident(partial(_deploy, "fails", 1), None),
    "killed-member": _Incident(_kill_member, 1),
    "lost-host": _Incident(partial(_lose_host, has_queue=False), 2),
    "lost-queue-host": _Incident(partial(_lose_host, has_queue=True), 2),
}


def _measure_incident(name: str, directory: Path) -> list[Goal]:
    cause, may_lose = _INCIDENTS[name]
    calls = draw_exponential(1, _CALLS, busy_workers=_BUSY_WORKERS)
    with (
        run_spread_pool(directory, "web_worker", Host(), Host(), Host(has_members=False)) as pool,
        Child("web_client", prefix=pool.networks.prefix("near"), ADDRESS=pool.gateway("a3"), BY_SLOT="") as client,
    ):
        client.ask(deadline_s=_DEADLINE_S, calls=[])
        zero = time.monotonic() + SETTLE_S
        client.tell(calls=[(zero + each.at_s, each.work_s) for each in calls])
        time.sleep(SETTLE_S + _CALM_S)
        cause(pool)
        if time.monotonic() > zero + calls[-1].at_s:
            raise ChildError(f"{name} has lasted longer than the calls")
        results = client.hear(deadline_s=_DEADLINE_S)
    answered = [each for each in results if "error" not in each]
    lost, slowest_s = len(results) - len(answered), max(each["took_s"] for each in answered)
    pause_s = max(later - earlier for earlier, later in pairwise(sorted(each["ended"] for each in answered)))
    print(f"{name:16}{len(results):10}{lost:10}{pause_s:18.1f}{slowest_s:19.1f}", flush=True)
    return [] if may_lose is None else [Goal(title=f"{name}: lost", measured=lost, limit=may_lose, unit="calls")]


def _measure(directory: Path, names: Sequence[str]) -> int:
    if why := why_impossible():
        say(why)
        return NOTHING_MEASURED
    print(f"{conditions()}\n\n{'':16}{'calls':>10}{'lost':>10}{'longest pause, s':>18}{'slowest answer, s':>19}")
    goals = [goal for name in names for goal in _measure_incident(name, directory)]
    print("\ntargets", *(each.line for each in goals), sep="\n")
    return BROKEN_GOAL if is_broken(goals) else 0


def main() -> int:
    """Run the measurements."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    names = tuple(_INCIDENTS)
    parser.add_argument("--only", type=names_among(names), default=names, metavar="A,B", help=", ".join(names))
    return run(partial(_measure, names=parser.parse_args().only))


if __name__ == "__main__":
    sys.exit(main())
