"""Random SIGKILLs to all processes of a running cluster, members and actors.

QUAESTOR_KILLS sets their number, QUAESTOR_KILLS_SEED their targets.
"""

from __future__ import annotations

import os
import random
from collections import Counter, defaultdict
from collections.abc import Iterator
from pathlib import Path

import psutil
import pytest
from support.discovery import discovery
from testbed.cluster import Cluster, make_cluster
from testbed.waiting import wait_until

KILLS = int(os.environ.get("QUAESTOR_KILLS", "40"))
SEED = int(os.environ.get("QUAESTOR_KILLS_SEED", "1"))
RECOVERY_S = 60.0
SETTLED = 20
"""The numbers are settled when this many looks in a row see the same."""


@pytest.fixture
def sample(tmp_path: Path) -> Iterator[Cluster]:
    cluster = make_cluster(tmp_path, workers=3)
    # Short pauses, so that many kills fit into the time.
    cluster.configure(agent_extra="    backoffInitialSeconds: 0.05\n    backoffMaxSeconds: 0.1")
    yield cluster
    cluster.clean_up()


def others(cluster: Cluster) -> list[psutil.Process]:
    """Return all processes of the cluster except the launcher."""
    assert cluster.launcher is not None
    return [process for process in cluster.relatives() if process.pid != cluster.launcher.pid]


def member_of(process: psutil.Process) -> str | None:
    """Return the member to which a session leader belongs, by its mark."""
    try:
        tag = process.environ().get("QUAESTOR_MEMBER")
        alive = process.status() != psutil.STATUS_ZOMBIE and os.getsid(process.pid) == process.pid
    except psutil.NoSuchProcess, psutil.AccessDenied, ProcessLookupError:
        return None
    return tag.rsplit(" ", 2)[0].rpartition("json ")[2] if tag and alive else None


def actor_of(process: psutil.Process) -> str | None:
    """Return the actor in a process's title."""
    try:
        title = " ".join(process.cmdline())
        return title if title.startswith("quaestor: ") and process.status() != psutil.STATUS_ZOMBIE else None
    except psutil.NoSuchProcess:
        return None


def duplicate_members(cluster: Cluster) -> dict[str, list[int]]:
    """Return the members with two live processes; both are checked again after both were found."""
    found: dict[str, list[psutil.Process]] = defaultdict(list)
    for process in others(cluster):
        if (name := member_of(process)) is not None:
            found[name].append(process)
    alive = {
        name: [p.pid for p in claimants if member_of(p)] for name, claimants in found.items() if len(claimants) > 1
    }
    return {name: pids for name, pids in alive.items() if len(pids) > 1}


def is_healthy(cluster: Cluster) -> bool:
    """Return whether every actor runs once and every member serves."""
    document = cluster.status_or_none()
    if document is None:
        return False
    titles = Counter(title for process in others(cluster) if (title := actor_of(process)))
    serving = all(member["state"] == "serving" for member in document["members"])
    running = all(actor["state"] == "running" for actor in document["actors"])
    return serving and running and len(document["actors"]) == 6 and set(titles.values()) == {1}


def descriptors(cluster: Cluster) -> Counter[str | None]:
    """Return the number of descriptors of each process."""
    return Counter({actor_of(p) or member_of(p): p.num_fds() for p in others(cluster)})


def settled_descriptors(cluster: Cluster) -> Counter[str | None]:
    """Return the numbers of descriptors when they have settled: on a busy machine connections come late."""
    seen = [descriptors(cluster)]

    def is_settled() -> bool:
        seen.append(descriptors(cluster))
        return len(seen) > SETTLED and all(each == seen[-1] for each in seen[-SETTLED:])

    wait_until(is_settled, what="descriptors to settle")
    return seen[-1]


@pytest.mark.long
@pytest.mark.timeout(60 + KILLS * 5)
def test__random_kills__no_process_runs_twice_and_the_cluster_recovers(sample: Cluster) -> None:
    sample.launch()
    wait_until(lambda: is_healthy(sample), timeout_s=RECOVERY_S, what="the cluster to be whole")
    before = settled_descriptors(sample)
    chance = random.Random(SEED)
    number = 0
    while number < KILLS:
        victims = wait_until(lambda: others(sample), timeout_s=RECOVERY_S, what="a process to kill")
        try:
            chance.choice(victims).kill()
        except psutil.NoSuchProcess:
            continue
        number += 1
        assert not duplicate_members(sample), f"after kill {number} of seed {SEED}"
        # Sometimes the cluster recovers before the next kill.
        if chance.random() < 0.3:
            wait_until(lambda: is_healthy(sample), timeout_s=RECOVERY_S, what=f"the cluster after kill {number}")
    wait_until(lambda: is_healthy(sample), timeout_s=RECOVERY_S, what="the cluster to be healthy at the end")
    assert not duplicate_members(sample)
    with discovery(sample.balancer_port) as client:
        wait_until(lambda: client.all() == sorted(sample.worker_ports), what="all locations")
    try:
        wait_until(lambda: not _surplus(sample, before), what="no descriptors to be left over")
    except TimeoutError as error:
        raise AssertionError(_targets(sample, _surplus(sample, before))) from error
    assert sample.stop() == 0
    assert not sample.relatives()


def _surplus(cluster: Cluster, before: Counter[str | None]) -> dict[str | None, int]:
    """Return the descriptors by which processes clearly exceed their predecessors at the start."""
    return {name: count - before[name] for name, count in descriptors(cluster).items() if count > before[name] + 4}


def _targets(cluster: Cluster, surplus: dict[str | None, int]) -> dict[str | None, list[str]]:
    """Return the targets of all descriptors of some processes."""
    found: dict[str | None, list[str]] = {}
    for process in others(cluster):
        if (name := actor_of(process) or member_of(process)) in surplus:
            found[name and name.strip()] = sorted(
                str(each.readlink()) for each in Path(f"/proc/{process.pid}/fd").iterdir()
            )
    return found
