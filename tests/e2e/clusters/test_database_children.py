"""A real process that has left its member's session and overwritten its environment, as a database's children do."""

from __future__ import annotations

import shutil
from contextlib import suppress

import psutil
import pytest
from testbed.cluster import Cluster
from testbed.waiting import wait_until


@pytest.mark.long
def test__never_run_twice__such_a_child_ends_at_a_restart_and_with_the_cluster(cluster: Cluster) -> None:
    pids = cluster.directory / "pids"
    pids.touch()
    (cluster.directory / "db.sh").write_text(f"env -i setsid sh -c 'echo $$ >> {pids}; exec sleep 1000' & wait")
    cluster.write(
        f"""
        - agentType: Db
          executablePath: {shutil.which("sh")}
          commandLineArguments: {cluster.directory}/db.sh
          probe: none
          neverRunTwice: true
          clusterShutdownAction: Kill
        """
    )
    children: list[psutil.Process] = []

    def list_running(count: int) -> list[bool]:
        wait_until(lambda: len(pids.read_text().split()) == count, what=f"child {count}")
        children.extend(psutil.Process(int(pid)) for pid in pids.read_text().split()[len(children) :])
        return [each.is_running() and each.status() != psutil.STATUS_ZOMBIE for each in children]

    try:
        cluster.launch()
        assert list_running(1) == [True]
        assert cluster.run("restart", "Db").returncode == 0
        assert list_running(2) == [False, True]
        cluster.stop()
        assert list_running(2) == [False, False]
    finally:
        for each in children:
            with suppress(psutil.NoSuchProcess):
                each.kill()
