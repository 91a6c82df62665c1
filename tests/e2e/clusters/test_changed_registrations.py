"""Members whose address changes while they run."""

from __future__ import annotations

import json
import sys

import pytest
from testbed.cluster import Cluster
from testbed.waiting import wait_until


@pytest.mark.long
def test__moved_members__are_checked_at_their_old_address_until_they_are_replaced(cluster: Cluster) -> None:
    agent = f"""
    - agentType: Web
      executablePath: {sys.executable}
      commandLineArguments: "-m http.server --bind {{HostName}} {{Port}}"
      hostName: 127.0.0.1
      ports: {list(cluster.worker_ports)}
      processCount: {len(cluster.worker_ports)}
      probe: http
      probeIntervalSeconds: 0.2
      clusterShutdownAction: Kill
    """
    cluster.write(agent)
    cluster.launch()
    cluster.write(agent.replace("127.0.0.1", "127.0.0.2"))
    cluster.wait_for_output("replace  Web/2: hostName: 127.0.0.1 -> 127.0.0.2")
    moved = {"Web/1": ("127.0.0.2", 2), "Web/2": ("127.0.0.2", 2)}

    def there() -> dict[str, tuple[str, int]]:
        serving = (each for each in cluster.status()["members"] if each["state"] == "serving")
        return {each["member"]: (each["host"], each["incarnation"]) for each in serving}

    wait_until(lambda: there() == moved, timeout_s=60, what="both members to listen at the new address")
    events = json.loads(cluster.run("events", "-o", "json").stdout)["events"]
    changes = [(each["subject"], each["before"], each["after"]) for each in events]
    ends = [changes.index((name, None, "former stopping")) for name in ("Web/1", "Web/2")]
    taken = [changes.index((name, "serving", "serving")) for name in ("Web/1", "Web/2")]
    assert taken[0] < ends[0] < taken[1] < ends[1]
