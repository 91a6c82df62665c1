"""`quaestor cluster -c current`, while the link `current` changes to the next release."""

from __future__ import annotations

import json
import os
import shutil
import signal
from pathlib import Path

import pytest
from support.directories import point_at
from testbed.cluster import Cluster
from testbed.waiting import wait_until

CONFIGURATION = """
clusterConfig: {name: test}
agents:
  - agentType: App
    executablePath: app.sh
    probe: none
    clusterShutdownAction: Kill
"""


@pytest.fixture
def current(cluster: Cluster) -> Path:
    """Return a link to the first of three releases, which differ only in their programs."""
    for number in "123":
        release = cluster.directory / "releases" / number
        release.mkdir(parents=True)
        (release / "app.sh").write_text(f"#!/bin/sh\necho release {number}\nexec sleep 100000\n")
        (release / "app.sh").chmod(0o700)
        (release / "quaestor.cluster.config.yml").write_text(CONFIGURATION)
    link = cluster.directory / "current"
    link.symlink_to("releases/1")
    return link


def wait_for_release(cluster: Cluster, number: int) -> None:
    log = cluster.directory / "log" / "test" / "App-1.log"
    wait_until(lambda: log.read_text().endswith(f"release {number}\n"), what=f"release {number}")


@pytest.mark.long
def test__link_to_the_next_release__is_followed(cluster: Cluster, current: Path) -> None:
    cluster.start_launcher("cluster", "-c", current)
    cluster.wait_for_output("members serve")
    assert cluster.run("plan", "-c", str(current.resolve())).stdout == ""
    point_at(current, "releases/2")
    # The launcher notices the link without a signal.
    wait_for_release(cluster, 2)
    point_at(current, "releases/3")
    assert cluster.launcher is not None
    cluster.launcher.send_signal(signal.SIGHUP)
    wait_for_release(cluster, 3)
    cluster.wait_for_member("App/1", "serving")
    point_at(current, "releases/1")
    applied = cluster.run("apply", "--yes")
    assert applied.returncode == 0, applied.stderr
    wait_for_release(cluster, 1)
    # The next launcher adopts the members, which are outdated.
    cluster.launcher.kill()
    cluster.launcher.wait(30)
    point_at(current, "releases/2")
    cluster.start_launcher("cluster", "-c", current)
    wait_for_release(cluster, 2)
    assert cluster.stop() == 0


@pytest.mark.long
def test__release_that_fails__leaves_the_members_in_the_one_before(cluster: Cluster, current: Path) -> None:
    for release in current.resolve().parent.iterdir():
        (release / "quaestor.cluster.config.yml").write_text(f"{CONFIGURATION}    settleSeconds: 1\n")
    (current.parent / "releases" / "2" / "app.sh").write_text("#!/bin/sh\nexit 3\n")
    cluster.start_launcher("cluster", "-c", current)
    cluster.wait_for_output("members serve")

    def result_of(number: int) -> str | None:
        entries = json.loads(cluster.run("history", "-o", "json").stdout)["entries"]
        return next((entry["result"] for entry in entries if entry["number"] == number), None)

    wait_until(lambda: result_of(1) == "good", what="the first configuration")
    point_at(current, "releases/2")
    wait_until(lambda: result_of(2) == "rolled_back", what="the end of the trial")
    former = cluster.wait_for_member("App/1", "serving")["pid"]
    os.kill(former, signal.SIGKILL)
    wait_until(lambda: cluster.member("App/1")["pid"] not in {None, former}, what="the next process")
    wait_for_release(cluster, 1)
    (current.parent / "releases/3/quaestor.cluster.config.yml").write_text(f"{CONFIGURATION}    settleSeconds: 0.5\n")
    point_at(current, "releases/3")
    wait_for_release(cluster, 3)
    answer = cluster.run("rollback", "1", "--yes")
    assert answer.returncode == 0, answer.stderr
    wait_for_release(cluster, 1)
    assert f"to keep the rollback, point the link {current} at " in answer.stderr
    assert "restore" not in answer.stderr, "the link brings the old file back"
    shutil.rmtree(gone := current.with_name("releases") / "2")
    answer = cluster.run("rollback", "2", "--yes")
    assert (answer.returncode, f"{gone}, the release of configuration 2, is gone" in answer.stderr) == (5, True)


def test__next_release__is_checked_and_planned_as_if_it_were_linked(cluster: Cluster, current: Path) -> None:
    first, second, third = sorted(current.resolve().parent.iterdir())
    current.with_name("shared").mkdir()
    name = "quaestor.cluster.config.yml"
    for release in first, second:
        (release / name).write_text(f"{CONFIGURATION}    workingDirectory: ../shared\n")
    # As `rsync --link-dest` leaves a file that has not changed.
    (third / name).unlink()
    (third / name).hardlink_to(first / name)
    (third / "app.sh").unlink()
    cluster.start_launcher("cluster", "-c", current)
    cluster.wait_for_output("members serve")
    assert cluster.run("check", "-c", str(second)).stdout == f"{second / name}: ok\n"
    assert "App/1: release: " in cluster.run("plan", "-c", str(second)).stdout
    assert f"looked for {third}/app.sh" in cluster.run("check", "-c", str(third)).stderr
    assert cluster.stop() == 0
    assert cluster.run("check", "-c", str(second)).stdout == f"{second / name}: ok\n"
