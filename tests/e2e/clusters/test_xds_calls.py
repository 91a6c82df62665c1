"""Stock gRPC clients that find a service by xDS: no call is lost, and none goes to a member that is withheld."""

from __future__ import annotations

import os
import signal
import time

import pytest
from e2e.clusters.steady_calls import MEMBERS, SERVICE, configure, expect_client, steady_calls
from testbed.cluster import Cluster
from testbed.waiting import wait_until

FIRST = f"{SERVICE}/1"


def command(cluster: Cluster, *arguments: str) -> None:
    done = cluster.run(*arguments)
    assert done.returncode == 0, done.stderr + done.stdout


def kill_a_member(cluster: Cluster) -> None:
    former = cluster.member(FIRST)["pid"]
    os.kill(former, signal.SIGKILL)
    wait_until(lambda: cluster.member(FIRST)["pid"] != former, what="a replacement")
    cluster.wait_for_member(FIRST, "serving")


def drain_a_member_and_bring_it_back(cluster: Cluster) -> None:
    command(cluster, "drain", FIRST)
    command(cluster, "start", FIRST)


def scale(cluster: Cluster) -> None:
    command(cluster, "scale", SERVICE, str(2 * MEMBERS))
    command(cluster, "scale", SERVICE, "1")


def change_the_configuration(cluster: Cluster) -> None:
    configure(cluster, version="2")
    command(cluster, "apply", "--yes")


def kill_the_balancer(cluster: Cluster, name: str = "balancer") -> None:
    former = cluster.actor_pid(name)
    os.kill(former, signal.SIGKILL)
    wait_until(lambda: cluster.actor_is_replaced(name, former), what="another balancer")


def replace_the_balancer(cluster: Cluster) -> None:
    for _ in range(2):
        kill_the_balancer(cluster)
        expect_client(cluster)
    # The client hears of this from the last balancer.
    restart_a_member(cluster)


def restart_a_member(cluster: Cluster) -> None:
    command(cluster, "restart", FIRST)


def restart_all_in_turn(cluster: Cluster) -> None:
    command(cluster, "restart", SERVICE, "--rolling")


@pytest.mark.long
def test__steady_calls__whatever_happens__none_is_lost_or_late(cluster: Cluster) -> None:
    configure(cluster)
    cluster.launch()
    with steady_calls(cluster) as steady:
        for happen in (kill_a_member, drain_a_member_and_bring_it_back, restart_all_in_turn, replace_the_balancer):
            happen(cluster)
        change_the_configuration(cluster)
        scale(cluster)
    assert (steady.failures, steady.late) == ([], {})
    command(cluster, "scale", SERVICE, str(MEMBERS))
    # Members restart while the client may hear nothing. Then a call's one repeat can reach the ending member, too.
    restarts = []
    with steady_calls(cluster) as steady:
        for _ in range(2):
            kill_the_balancer(cluster)
            began = time.monotonic()
            restart_a_member(cluster)
            restarts.append((began, time.monotonic()))
    for at, _, status in steady.failures:
        assert status.startswith("UNAVAILABLE")
        assert any(began < at < ended for began, ended in restarts), "the loss of the balancer alone has cost a call"
