"""Secrets and included files in a real cluster: they change like the configuration, and no value shows anywhere."""

from __future__ import annotations

import json
import signal

import psutil
import pytest
from testbed.api_cluster import ApiClient, api_keys
from testbed.ports import free_port
from testbed.waiting import wait_until

AGENTS = """
  Web:
    executablePath: /bin/sh
    commandLineArguments: >-
      -c 'case $PASSWORD in *wrong) echo Error: refused $PASSWORD; sleep 0.5; exit 1;; esac; exec sleep 1000'
    envFile: web.env
    probe: exec
    probeCommand: sh -c 'case $PASSWORD in ""|*wrong) echo no login with $PASSWORD; exit 1;; esac'
    processCount: 2
    settleSeconds: 0.5
include: conf.d/*.yml
"""


def set_password(cluster, value, *, mode=0o600):
    new = cluster.directory / "new.env"
    new.write_text(f"PASSWORD=horse-{value}\n")
    new.chmod(mode)
    new.rename(cluster.directory / "web.env")


def passwords(cluster):
    members = (cluster.wait_for_member(f"Web/{number}", "serving") for number in (1, 2))
    return [psutil.Process(member["pid"]).environ()["PASSWORD"].removeprefix("horse-") for member in members]


def wait_for_result(cluster, number, result):
    def is_so():
        change = (cluster.status_or_none() or {}).get("change") or {}
        return (change.get("number"), change.get("result")) == (number, result)

    wait_until(is_so, what=f"configuration {number} to be {result}")


@pytest.mark.long
def test__secret__changes_member_by_member_goes_back_if_it_fails_and_shows_nowhere(cluster):
    port = free_port()
    set_password(cluster, "first")
    cluster.write(AGENTS, cluster_extra=api_keys(cluster.directory, port))
    cluster.launch()
    wait_for_result(cluster, 1, "good")
    assert passwords(cluster) == ["first"] * 2

    set_password(cluster, "second", mode=0o644)
    cluster.wait_for_output("run: chmod 600")
    (cluster.directory / "web.env").chmod(0o600)
    wait_for_result(cluster, 2, "good")
    assert passwords(cluster) == ["second"] * 2
    events = json.loads(cluster.run("events", "Web", "-o", "json").stdout)["events"]
    turns = [each["subject"] for each in events if each["after"] in {"successor starting", "former stopping"}]
    assert turns == ["Web/1", "Web/1", "Web/2", "Web/2"]

    before = [cluster.member(f"Web/{number}")["pid"] for number in (1, 2)]
    set_password(cluster, "wrong")
    wait_for_result(cluster, 3, "rolled_back")
    # The next launcher must know the former value, too.
    root = cluster.actor_pid("root")
    cluster.stop(signal.SIGKILL)
    cluster.launch(wait_for="is in force again")
    # The previous tree answers until the launcher replaces it.
    wait_until(lambda: cluster.actor_pid("root") != root, what="the new tree")
    wait_for_result(cluster, 3, "rolled_back")
    cluster.wait_for_member("Web/2", "serving")
    assert cluster.run("restart", "Web/2").returncode == 0
    assert (passwords(cluster), cluster.member("Web/1")["pid"]) == (["second"] * 2, before[0])

    commands = ["plan", "check", "status -o json", "events", "explain Web/1", "history", "history 3", "doctor"]
    shown = {command: cluster.run(*command.split()) for command in commands}
    assert "Web/1: envFile: PASSWORD changed" in shown["plan"].stdout
    assert "Error: refused ***" in shown["history 3"].stdout
    texts = {command: each.stdout + each.stderr for command, each in shown.items()}
    api = ApiClient(port, "deploy-bot")
    for path in ("status", "plan", "events", "history", "overview"):
        texts[path] = json.dumps(api.get(f"/v1/{path}").document)
    texts["explanation"] = json.dumps(api.get("/v1/explain", select="Web/1").document)
    assert "PASSWORD" in texts["plan"]
    texts["ps"] = str([each.info for each in psutil.process_iter(["cmdline"])])
    texts["launcher"] = cluster.output
    logs = (file for file in (cluster.directory / "log").rglob("*") if file.is_file() and not file.match("Web-?.log"))
    texts |= {str(file): file.read_text(errors="replace") for file in logs}
    assert [name for name, text in texts.items() if "horse-" in text] == []
