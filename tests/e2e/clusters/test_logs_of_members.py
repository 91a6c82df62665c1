"""`quaestor logs` of a running cluster: lines by their times, and after users have removed or renamed a log."""

from __future__ import annotations

import json
from collections.abc import Iterator
from datetime import datetime
from pathlib import Path

import pytest
from testbed.cluster import Cluster, make_cluster
from testbed.waiting import wait_until

TALKER = """#!/bin/sh
i=0; while :; do i=$((i+1)); echo "line $i"; sleep 0.1; done
"""


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    cluster = make_cluster(tmp_path)
    (tmp_path / "talker.sh").write_text(TALKER)
    (tmp_path / "talker.sh").chmod(0o700)
    cluster.write(
        """
        - agentType: Talker
          executablePath: talker.sh
          processCount: 2
          probe: none
          clusterShutdownAction: Kill
        """
    )
    try:
        yield cluster
    finally:
        cluster.clean_up()


def lines(cluster: Cluster, member: str) -> list[str]:
    return cluster.run("logs", member).stdout.splitlines()


@pytest.mark.long
def test__log_removed_or_renamed__output_continues_and_is_reported_once(cluster: Cluster) -> None:
    cluster.launch()
    logs = cluster.directory / "log" / "test"
    for number in (1, 2):
        wait_until(lambda number=number: "line 1" in lines(cluster, f"Talker/{number}"), what="the first line")
    # The supervisor has checked the logs once.
    wait_until(lambda: "line 12" in lines(cluster, "Talker/2"), what="a second's output")
    (logs / "Talker-1.log").unlink()
    (logs / "Talker-2.log").rename(logs / "kept")
    for number in (1, 2):
        wait_until(lambda number=number: lines(cluster, f"Talker/{number}"), what="what follows")
        assert "line 1" not in lines(cluster, f"Talker/{number}")
    assert (logs / "kept").read_text().startswith("line 1\n")
    wait_until(lambda: len(lines(cluster, "Talker/1")) > 20, what="more of it")
    events = json.loads(cluster.run("events", "-o", "json").stdout)["events"]
    told = [(each["subject"], each["after"]) for each in events if each["after"].startswith("log ")]
    assert sorted(told) == [("Talker/1", "log removed"), ("Talker/2", "log renamed")]
    assert cluster.run("doctor").returncode == 0
    written = ((logs / "kept").read_text() + (logs / "Talker-2.log").read_text()).split()[1::2]
    assert written == [str(number + 1) for number in range(len(written))]
    assert cluster.stop() == 0


CLOCK = """#!/bin/sh
while printf '%s %0{length}d\\n' "$(date +%s.%N)" 0; do sleep 0.1; done
"""
"""Each line says when it was written, and continues up to a length."""


def timed_lines(cluster: Cluster, *arguments: str) -> list[tuple[str, float, float]]:
    """Return of each line the member, the time by `quaestor logs`, and the time that the line says.

    Lines without a known time are left out: a supervisor may be killed between a rotation and its notes.
    """
    written = cluster.run("logs", "-o", "json", *arguments).stdout.splitlines()
    found = [json.loads(line) for line in written]
    return [
        (line["member"], datetime.fromisoformat(line["time"]).timestamp(), float(line["text"].split()[0]))
        for line in found
        if line["time"] is not None
    ]


def test__logs__chooses_lines_by_number_and_time(cluster: Cluster) -> None:
    (cluster.directory / "talker.sh").write_text(CLOCK.format(length=1))
    cluster.launch()
    for member in ("Talker/1", "Talker/2"):
        wait_until(lambda member=member: len({at for _, at, _ in timed_lines(cluster, member)}) > 1, what="two times")
    cluster.run("stop", "Talker")
    log = (cluster.directory / "log/test/Talker-1.log").read_text()
    # Scripts read what the member has written.
    assert cluster.run("logs", "Talker/1").stdout == log
    assert cluster.run("logs", "talker/1", "-n2", "--no-times").stdout.splitlines() == log.splitlines()[-2:]
    everything = timed_lines(cluster)
    assert {member for member, _, _ in everything} == {"Talker/1", "Talker/2"}
    times = [at for _, at, _ in timed_lines(cluster, "--all")]
    assert times == sorted(times)
    _, first, _ = timed_lines(cluster, "Talker/1", "--all")[0]
    later = timed_lines(cluster, "Talker/1", "--since", str(first + 0.001))
    earlier = timed_lines(cluster, "Talker/1", "--until", str(first + 0.001))
    assert [f"{said:.9f}" for _, _, said in (*earlier, *later)] == [
        f"{float(each.split()[0]):.9f}" for each in log.splitlines()
    ]
    assert earlier
    assert later
    wrong = cluster.run("logs", "Tolker")
    assert (wrong.returncode, "Did you mean Talker?" in wrong.stderr) == (5, True)
