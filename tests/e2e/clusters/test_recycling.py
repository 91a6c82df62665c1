"""Members that are replaced although they serve: by age or memory, also when busy, and each by a successor."""

from __future__ import annotations

from testbed.cluster import Cluster
from testbed.waiting import wait_until


def states_of(cluster: Cluster) -> list[tuple[str, str]]:
    """Return member and state from every line of the launcher."""
    found = []
    for line in cluster.output.splitlines():
        words = line.split()
        if len(words) > 2 and words[1].startswith("Worker/"):
            found.append((words[1], words[2]))
    return found


def most_away(changes: list[tuple[str, str]]) -> int:
    """Return the largest number of members that had served and were away at the same time."""
    serving: set[str] = set()
    away: set[str] = set()
    most = 0
    for member, state in changes:
        if state == "serving":
            serving.add(member)
            away.discard(member)
        elif member in serving:
            away.add(member)
            most = max(most, len(away))
    return most


def test__large_member__is_replaced(cluster: Cluster) -> None:
    cluster.configure(
        cluster_extra="  heartBeatIntervalSeconds: 0.3",
        agent_extra="    recyclingMemoryMegabytes: 5",
    )
    cluster.launch()
    cluster.wait_for_output("recycled: it uses ")
    wait_until(lambda: cluster.member("Worker/1")["restarts"] >= 1, what="the replacement")
    assert most_away(states_of(cluster)) == 0
