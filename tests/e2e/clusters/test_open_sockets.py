"""The open ports and files of a running cluster, and what other processes can do with them."""

from __future__ import annotations

import stat
import tempfile
from pathlib import Path

import psutil
import pytest
from support.discovery import discovery
from support.hostile_frames import attack
from testbed.cluster import Cluster
from testbed.waiting import wait_until

FRAMES_PER_PORT = 1000


def listening(cluster: Cluster) -> set[tuple[str, int]]:
    """Return the addresses on which the launcher, the actors and the members listen."""
    return {
        (each.laddr.ip.removeprefix("::ffff:"), each.laddr.port)
        for process in cluster.processes()
        for each in process.net_connections("inet")
        if each.status == psutil.CONN_LISTEN
    }


def test__every_port__is_on_loopback(shared: Cluster) -> None:
    addresses = {address for address, _ in listening(shared)}
    assert addresses <= {"127.0.0.1", "::1"}


def test__every_file__is_private(shared: Cluster) -> None:
    for folder in (shared.directory / "run", shared.directory / "log" / shared.name):
        assert stat.S_IMODE(folder.stat().st_mode) == 0o700
    cookie = shared.directory / "run" / shared.name / "cookie"
    assert stat.S_IMODE(cookie.stat().st_mode) == 0o600
    assert len(cookie.read_bytes()) == 32


def test__the_cookie__is_in_no_argument_and_no_member(cluster: Cluster) -> None:
    secret = "5a" * 32
    cluster.environment_extra["QUAESTOR_COOKIE"] = secret
    cluster.launch()
    member = psutil.Process(cluster.wait_for_member("Worker/1", "serving")["pid"])
    assert member in cluster.processes()
    for process in cluster.processes():
        assert secret not in " ".join(process.cmdline())
    assert secret not in " ".join(member.environ().values())
    assert secret not in cluster.output


@pytest.mark.long
def test__thousand_hostile_frames_on_every_port__have_no_effect(shared: Cluster) -> None:
    before = shared.status()
    with tempfile.TemporaryDirectory() as folder, discovery(shared.balancer_port) as client:
        wait_until(lambda: len(client.all()) == 2, what="both locations")
        canary = Path(folder) / "canary"
        ports = sorted(port for _, port in listening(shared))
        assert len(ports) >= 10
        for seed, port in enumerate(ports):
            attack(port, count=FRAMES_PER_PORT, seed=seed, canary=canary)
            assert client.all() == sorted(shared.worker_ports)
        assert not canary.exists()
    # The root may still have a thousand connections to accept before that of the command.
    after = wait_until(shared.status_or_none, what="a status")
    # `since` comes from two clocks, and may differ by a millisecond.
    times = {"for_s": None, "since": None}
    assert [actor | times for actor in after["actors"]] == [actor | times for actor in before["actors"]]
    assert [member["pid"] for member in after["members"]] == [member["pid"] for member in before["members"]]
    assert shared.run("restart", "Worker/1").returncode == 0
