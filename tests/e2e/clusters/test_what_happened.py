"""`events`, `explain`, `logs` and `wait` with a real cluster: its processes are killed, and it ends."""

from __future__ import annotations

import json
import os
import re
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import datetime
from pathlib import Path

import jsonschema
import psutil
import pytest
from support.terminal import terminal
from testbed.cluster import QUAESTOR, ROOT, Cluster
from testbed.waiting import wait_until

DEADLINE_S = 60.0


@contextmanager
def following(cluster: Cluster, *arguments: str) -> Iterator[Path]:
    """Run a command that follows changes until the block ends; its output goes to a file."""
    path = cluster.directory / f"{arguments[0]}.out"
    with path.open("wb") as output:
        process = subprocess.Popen([QUAESTOR, *arguments], env=cluster.environment, stdout=output, stderr=output)
    try:
        yield path
        process.send_signal(signal.SIGINT)
        assert process.wait(DEADLINE_S) == 130
    finally:
        process.kill()
        process.wait()


def wait_for(path: Path, pattern: str) -> None:
    wait_until(lambda: re.search(pattern, path.read_text()), DEADLINE_S, f"{pattern} in {path.name}")


def events_of(cluster: Cluster, *arguments: str) -> list[tuple[str, str, str]]:
    """Return subject, state and reason of each event from `quaestor events`."""
    answer = cluster.run("events", "-o", "json", "--lines", "1000", *arguments)
    assert (answer.returncode, answer.stderr) == (0, "")
    document = json.loads(answer.stdout)
    jsonschema.validate(document, json.loads((ROOT / "docs" / "reference" / "schemas" / "events.json").read_text()))
    return [(event["subject"], event["after"], event["reason"]) for event in document["events"]]


@pytest.mark.long
def test__kills__are_shown_by_every_verb_also_after_the_end(cluster: Cluster) -> None:
    cluster.launch()
    assert cluster.run("wait", "--timeout", "20").returncode == 0
    with (
        following(cluster, "events", "-f", "Worker/1") as seen,
        following(cluster, "logs", "-f", "Worker/1") as written,
    ):
        wait_for(seen, "-> serving")
        wait_for(written, "serves on")
        former = cluster.member("Worker/1")["pid"]
        os.kill(former, signal.SIGKILL)
        wait_for(seen, r"starting -> serving +restarted: killed by SIGKILL")
        wait_until(lambda: cluster.member("Worker/1")["pid"] not in {None, former}, DEADLINE_S)
        again = cluster.wait_for_member("Worker/1", "serving")["pid"]
        wait_for(written, f"pid {again}")

    explained = cluster.run("explain", "Worker/1").stdout
    assert explained.startswith("Worker/1: serving for ")
    for part in ("why         killed by SIGKILL", f"pid {again}", "unexpected ends in a row: 1", f"pid {former}\n"):
        assert part in explained
    document = json.loads(cluster.run("explain", "Worker/1", "-o", "json").stdout)
    jsonschema.validate(document, json.loads((ROOT / "docs" / "reference" / "schemas" / "explain.json").read_text()))
    created = psutil.Process(again).create_time()
    assert datetime.fromisoformat(document["process_started"]).timestamp() == pytest.approx(created, abs=1.0)
    assert "2/2 members serving" in cluster.run("explain", "Worker").stdout
    unknown = cluster.run("explain", "Nobody")
    assert (unknown.returncode, "has no member 'Nobody'. Its agents: Worker" in unknown.stderr) == (5, True)

    members = events_of(cluster, "Worker/1")
    supervisor = cluster.actor_pid("agent/Worker")
    os.kill(supervisor, signal.SIGKILL)
    wait_until(lambda: cluster.actor_is_replaced("agent/Worker", supervisor), DEADLINE_S)
    assert events_of(cluster, "Worker/1") == members
    assert ("agents", "running", "its process ended unexpectedly; restarted") in events_of(cluster)

    root = cluster.actor_pid("root")
    os.kill(root, signal.SIGKILL)
    wait_until(lambda: cluster.actor_is_replaced("root", root), DEADLINE_S)
    wait_until(lambda: cluster.run("wait", "--timeout", "5").returncode == 0, DEADLINE_S)
    assert events_of(cluster, "Worker/1") == members
    assert [each[1] for each in events_of(cluster, "test")] == ["running", "running"]

    assert cluster.stop() == 0
    assert events_of(cluster, "--since", "1h", "test")[-1][1:] == ("stopped", "every actor has stopped")
    assert events_of(cluster, "Worker/1")[-1][1] == "stopped"
    assert f"pid {again}\n" in cluster.run("logs", "Worker/1").stdout
    assert cluster.run("wait", "--timeout", "0").returncode == 4
    ended = cluster.run("status")
    assert ended.returncode == 4
    assert re.search(r"\. test stopped at [\d:]+: as commanded; see `quaestor events`\n", ended.stderr)


@pytest.mark.long
def test__wait__can_start_before_the_cluster(cluster: Cluster) -> None:
    with terminal(str(QUAESTOR), "wait", "Worker", environment=cluster.environment) as waiting:
        waiting.expect(lambda text: "waiting for the cluster: away: no cluster is running" in text, "what it waits for")
        cluster.launch()
        assert waiting.end() == 0


@pytest.mark.long
def test__wait__names_the_blocker(cluster: Cluster) -> None:
    cluster.launch()
    with terminal(str(QUAESTOR), "status", lines=4, environment=cluster.environment) as low:
        assert low.end() == 0
        assert low.written.count("cluster test: 2/2 members serving") == 2, "a list that is too long ends with it, too"
    assert cluster.run("stop", "Worker/2").returncode == 0
    assert cluster.run("wait", "--stopped", "Worker/2", "--timeout", "20").returncode == 0
    assert "no member fails; name one" in cluster.run("explain").stderr
    late = cluster.run("wait", "Worker", "--timeout", "0.2")
    assert (late.returncode, late.stdout) == (124, "")
    assert "\n  Worker/2: stopped: stopped by hand" in late.stderr
    assert "Worker/1" not in late.stderr
    assert cluster.run("wait", "Worker/9").returncode == 5
    with terminal(str(QUAESTOR), "wait", "Worker", environment=cluster.environment) as waiting:
        waiting.expect(lambda text: "waiting for Worker/2: stopped: stopped by hand" in text, "who holds it up")
        assert cluster.run("start", "Worker/2").returncode == 0
        assert waiting.end() == 0
