"""A typical Python server whose threads are all busy: the agent does not restart it, so it loses no work."""

from __future__ import annotations

import os
import signal
import sys

import grpc
import pytest
from support import pool_server
from testbed.cluster import Cluster
from testbed.ports import free_port
from testbed.waiting import wait_until

POOL = """
  - agentType: Pool
    executablePath: {python}
    commandLineArguments: "{server} {{Port}} --threads 2"
    ports: [{port}]
    serviceNames: [Pool]
    probeIntervalSeconds: 0.2
    probeTimeoutSeconds: 0.5
    startupWaitSeconds: 30
    clusterShutdownAction: Kill
"""


@pytest.mark.long
def test__all_threads_busy__is_not_restarted__but_killed_at_once_when_it_hangs(cluster: Cluster) -> None:
    port = free_port()
    cluster.write(POOL.format(python=sys.executable, server=pool_server.__file__, port=port))
    cluster.launch()
    before = cluster.member("Pool/1")
    done = cluster.directory / "done"
    with grpc.insecure_channel(f"localhost:{port}") as channel:
        work = channel.unary_unary(pool_server.WORK)
        requests = [work.future(str(done).encode(), wait_for_ready=True) for _ in range(4)]
        wait_until(lambda: cluster.member("Pool/1")["reason"].startswith("busy: "), what="the member to be busy")
        done.touch()
        assert [request.result(60) for request in requests] == [b"done"] * 4
    wait_until(lambda: cluster.member("Pool/1")["reason"].startswith("was busy"), what="the member to answer")
    after = cluster.member("Pool/1")
    assert (after["pid"], after["state"], after["restarts"]) == (before["pid"], "serving", 0)
    os.kill(before["pid"], signal.SIGSTOP)
    # The grace period is 45 s, which is too long for the test.
    wait_until(lambda: cluster.member("Pool/1")["restarts"] == 1, timeout_s=30, what="the hung member to be replaced")
    told = "no answer within 0.5 s; unhealthy; killed by SIGKILL"
    wait_until(lambda: told in cluster.output, what="the launcher to say why")


@pytest.mark.long
def test__no_progress_for_long__is_replaced(cluster: Cluster) -> None:
    port = free_port()
    agent = POOL.format(python=sys.executable, server=pool_server.__file__, port=port)
    cluster.write(f"{agent}    maxBusySeconds: 1\n")
    cluster.launch()
    with grpc.insecure_channel(f"localhost:{port}") as channel:
        work = channel.unary_unary(pool_server.WORK)
        stuck = [work.future(str(cluster.directory / "never").encode()) for _ in range(2)]
        wait_until(lambda: cluster.member("Pool/1")["restarts"] == 1, timeout_s=30, what="the replacement")
        assert all(request.exception(10).code() is grpc.StatusCode.UNAVAILABLE for request in stuck)
    wait_until(
        lambda: "answered no health check for 1 s; unhealthy" in cluster.output,
        what="the launcher to say why",
    )
