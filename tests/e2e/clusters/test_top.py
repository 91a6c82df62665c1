"""`quaestor top` with a real cluster: in a terminal with keys, and elsewhere."""

from __future__ import annotations

import json
import os
import signal
from pathlib import Path

import jsonschema
import pytest
from e2e.clusters.tmux import tmux
from support.terminal import terminal
from testbed.cluster import QUAESTOR, ROOT, Cluster
from testbed.waiting import wait_until


def test__one_page__off_a_terminal(shared: Cluster) -> None:
    answer = shared.run("top")
    assert (answer.returncode, answer.stderr) == (0, "")
    service, head, machine, _, titles, *rows = answer.stdout.splitlines()
    assert service.startswith("service Worker: ")
    assert head.startswith("cluster test: 2/2 members serving")
    assert machine.startswith("this machine: load ")
    assert titles.split() == ["MEMBER", "STATE", "SINCE", "CPU%", "MEM", "LOAD", "PID", "RESTARTS", "WHY"]
    assert {row.split()[0] for row in rows} == {"Worker/1", "Worker/2"}
    document = json.loads(shared.run("top", "-o", "json").stdout)
    jsonschema.validate(document, json.loads((ROOT / "docs" / "reference" / "schemas" / "top.json").read_text()))
    for member in document["members"]:
        assert member["load"] == 0.0
        assert member["cpu_percent"] >= 0.0
        assert member["memory_bytes"] > 1_000_000
    assert "Worker/1" not in shared.run("top", "Worker/2").stdout


@pytest.mark.long
def test__hanging_balancer__is_reported_and_the_rest_is_shown(shared: Cluster) -> None:
    balancer = shared.actor_pid("balancer")
    os.kill(balancer, signal.SIGSTOP)
    try:
        page, doctor = shared.run("top").stdout, shared.run("doctor")
    finally:
        os.kill(balancer, signal.SIGCONT)
    assert (doctor.returncode, "it is not known how the calls fare" in doctor.stdout) == (3, True)
    assert "balancer: does not answer, so loads and error rates may be missing" in page
    assert "Worker/2  serving" in page


@pytest.mark.long
def test__at_80_by_24__keys_command_the_selected_member(shared: Cluster, tmp_path: Path) -> None:
    with tmux(tmp_path, columns=80, lines=24, environment=shared.environment) as window:
        window.start(str(QUAESTOR), "top")
        window.expect(lambda text: text.endswith("? help  q quit") and "Worker/2" in text, "the keys on the last line")
        window.press("Down")
        for key, verb, outcome in (("s", "stop", "stopped"), ("a", "start", "serving"), ("d", "drain", "drained")):
            window.press(key)
            window.expect(lambda text, verb=verb: f"{verb} Worker/" in text and "? y: yes" in text, "a question")
            window.press("y")
            window.expect(lambda text, done=outcome: text.splitlines()[-2].endswith(f": {done}"), outcome)
        (name,) = {row["member"] for row in shared.status()["members"] if row["state"] == "drained"}
        window.press("Enter")
        window.expect(lambda text: f"logs -f {name}" in text and text.count("Worker serves on") == 2, "its log")
        window.press("r")
        window.expect(lambda text: f"restart {name}? y: yes" in text, "a question beside the log")
        window.press("n")
        window.expect(lambda text: text.endswith("q back"), "the keys beside the log")
        window.press("q")
        window.expect(lambda text: "? help  q quit" in text, "the members")
        assert shared.member(name)["incarnation"] == 2
        window.press("q")
        assert window.end() == 0
        assert shared.run("start", name).returncode == 0
        # The last page stays on the first screen, without the keys.
        window.expect(lambda text: name in text and "q quit" not in text, "the last page")


@pytest.mark.long
def test__hanging_root__keys_have_their_effect(shared: Cluster) -> None:
    root = shared.actor_pid("root")
    with terminal(str(QUAESTOR), "top", "-n", "0.2", environment=shared.environment) as shown:
        shown.expect(lambda text: "by what is wrong" in text, "the first page")
        os.kill(root, signal.SIGSTOP)
        try:
            shown.expect(lambda text: "this is the last answer: " in text, "that nothing answers")
            shown.type("\r")
            shown.expect(lambda text: "Worker serves on" in text, "the log, which is a file of this host")
        finally:
            os.kill(root, signal.SIGCONT)
        assert shown.terminate() == 128 + signal.SIGTERM
        assert "\x1b[?1049l" in shown.written


def test__ctrl_z__gives_the_terminal_back_until_fg(shared: Cluster, tmp_path: Path) -> None:
    with tmux(tmp_path, columns=80, lines=24, environment={**shared.environment, "PS1": "$ "}) as window:
        window.start("bash", "--norc", "--noprofile", "-i")
        window.press(f"{QUAESTOR} top")
        window.press("Enter")
        window.expect(lambda text: "q quit" in text, "the members")
        window.press("C-z")
        window.expect(lambda text: "Stopped" in text and "q quit" not in text, "the shell")
        window.press("echo $((6*7)) && fg")
        window.press("Enter")
        window.expect(lambda text: "q quit" in text and "Stopped" not in text, "the members again")
        window.press("q")
        window.expect(lambda text: "42" in text and "q quit" not in text, "the shell, which echoes what is typed")


def test__ctrl_c__does_not_affect_the_cluster(shared: Cluster) -> None:
    pids = {member["pid"] for member in shared.status()["members"]}
    with terminal(str(QUAESTOR), "top", environment=shared.environment) as shown:
        shown.expect(lambda text: "Worker/1" in text, "the first page")
        assert shown.press_ctrl_c() == 130
        assert shown.written.endswith(shown.written.rpartition("\x1b[?1049l")[2])
    assert {member["pid"] for member in shared.status()["members"]} == pids
    assert shared.launcher is not None
    assert shared.launcher.poll() is None


def test__cluster_ends__its_last_status_stays_with_a_message(running: Cluster) -> None:
    with terminal(str(QUAESTOR), "top", "-n", "0.2", environment=running.environment) as shown:
        shown.expect(lambda text: "Worker/1" in text, "the first page")
        assert running.stop() == 0
        shown.expect(lambda text: "this is the last answer" in text, "that it is gone")
        assert shown.press_ctrl_c() == 130
    wait_until(lambda: running.run("top").returncode == 4, 20.0, "no cluster")
