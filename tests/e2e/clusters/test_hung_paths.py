"""A path that never answers holds up only the agent that needs it: whole clusters, over real mounts."""

from __future__ import annotations

import json
import os
import re
import shutil
import signal
import urllib.error
import urllib.request
from pathlib import Path

import pytest
from support import hung_mounts
from testbed.cluster import Cluster
from testbed.ports import free_port
from testbed.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.skipif(bool(hung_mounts.why_not()), reason=hung_mounts.why_not())]

SLEEPER = {"executablePath": "sleep", "commandLineArguments": "600", "probe": "none", "settleSeconds": 0}
TOKEN = "t" * 32


@pytest.fixture
def share(tmp_path):
    (tmp_path / "share").mkdir()
    return tmp_path / "share"


@pytest.fixture
def mounts(cluster):
    with hung_mounts.hung_mounts() as made:
        cluster.prefix = made.prefix
        yield made


def write(path: Path, text: str, mode=0o600):
    path.with_name("new").write_text(text)
    path.with_name("new").chmod(mode)
    path.with_name("new").replace(path)


def configure(cluster: Cluster, agents, *, settings=None, **more):
    agents = {
        name: keys if "schedule" in keys else {**SLEEPER, **keys} for name, keys in {"Shop": {}, **agents}.items()
    }
    document = {"clusterConfig": {"name": cluster.name, **(settings or {})}, "agents": agents, **more}
    write(cluster.directory / "quaestor.cluster.config.yml", json.dumps(document))


def members(cluster: Cluster):
    return {each["member"].removesuffix("/1"): each for each in cluster.status()["members"]}


def wait_for_new_process(cluster: Cluster, name: str, pid: int):
    wait_until(
        lambda: (one := members(cluster)[name])["state"] == "serving" and one["pid"] != pid, what=f"a new {name}"
    )


def assert_shop_is_supervised(cluster: Cluster):
    pid = cluster.wait_for_member("Shop/1", "serving")["pid"]
    os.kill(pid, signal.SIGKILL)
    wait_for_new_process(cluster, "Shop", pid)


def assert_no_actor_was_replaced(cluster: Cluster):
    assert [each["name"] for each in cluster.status()["actors"] if each["restarts"]] == []


def assert_down_works(cluster: Cluster):
    down = cluster.run("down", "--members", "--timeout", "40")
    assert down.returncode == 0, down.stderr + cluster.output
    assert cluster.run("status").returncode == 4


def test__directory_or_program_hangs__only_its_agent_waits_and_recovers(cluster, mounts, share):
    shutil.copy("/bin/sh", share / "sh")
    write(share / "program", "#!/bin/sh\nexec sleep 600\n", 0o700)
    write(cluster.directory / "script", f"#!{share}/sh\nexec sleep 600\n", 0o700)
    needs = {"Directory": share, "Program": share / "program", "Script": share / "sh"}
    configure(
        cluster,
        {
            "Directory": {"workingDirectory": str(share)},
            "Program": {"executablePath": str(share / "program")},
            "Script": {"executablePath": "./script"},
        },
    )
    cluster.launch()
    before = members(cluster)
    # A shell that still reads its script would hang in the mount itself.
    wait_until(lambda: len([each for each in cluster.processes() if each.name() == "sleep"]) == len(before))
    mounts.hang(share)
    for each in before.values():
        os.kill(each["pid"], signal.SIGKILL)
    wait_for_new_process(cluster, "Shop", before["Shop"]["pid"])
    waiting = {name: f"{path} does not answer; it starts when that is fixed" for name, path in needs.items()}
    wait_until(lambda: waiting.items() <= {name: each["reason"] for name, each in members(cluster).items()}.items())
    assert_no_actor_was_replaced(cluster)
    assert re.search(rf"of {cluster.name} cannot start since \S+ {share}", cluster.run("doctor").stdout)
    mounts.detach(share)
    assert cluster.run("wait", "--timeout", "40").returncode == 0
    assert {each["failed_starts"] for each in members(cluster).values()} == {0}
    assert len([each for each in cluster.processes() if each.name() == "sleep"]) == len(before)


@pytest.mark.before_release
def test__files_hang_at_the_first_launch__their_agents_follow_later(cluster, mounts, share):
    write(share / "app.env", "PASSWORD=tulip-garden\n")
    write(share / "more.yml", json.dumps({"agents": {"Included": SLEEPER}}))
    configure(cluster, {"Secret": {"envFile": str(share / "app.env")}}, include=str(share / "more.yml"))
    mounts.hang(share)
    cluster.launch(wait_for="serving")
    assert_shop_is_supervised(cluster)
    assert members(cluster)["Secret"]["reason"].startswith(f"{share}/app.env does not answer")
    assert f"{share}/more.yml does not answer" in cluster.output
    mounts.release(share)
    for name in ("Secret/1", "Included/1"):
        cluster.wait_for_member(name, "serving")


def get(port, path):
    request = urllib.request.Request(f"http://127.0.0.1:{port}{path}", headers={"Authorization": f"Bearer {TOKEN}"})
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=20) as answer:
            return answer.status, json.load(answer)
    except urllib.error.HTTPError as error:
        with error:
            return error.code, json.load(error)


def assert_works_without_logs(cluster: Cluster, port: int):
    """Check the commands and the API of a cluster whose log directory hangs, and change its configuration."""
    logs = cluster.directory / "log" / cluster.name
    assert_shop_is_supervised(cluster)
    assert f"{logs} does not answer" in cluster.run("status").stdout
    assert "Shop/1" in cluster.run("explain", "Shop/1").stdout
    for command in ("logs", "events", "history"):
        assert cluster.run(command).stderr == f"quaestor: {logs} does not answer\n"
        assert get(port, f"/v1/{command}") == (500, {"error": f"{logs} does not answer"})
    assert get(port, "/v1/status")[0] == 200
    assert cluster.run("run-now", "Job").returncode == 0
    assert cluster.run("scale", "Shop", "2").returncode == 0
    assert_no_actor_was_replaced(cluster)


def configure_with_api(cluster: Cluster) -> int:
    port = free_port()
    write(cluster.directory / "tokens", f"tests operate {TOKEN}\n")
    talker = {"executablePath": "sh", "commandLineArguments": "-c 'echo started as $$; exec sleep 600'"}
    job = {"executablePath": "true", "schedule": "manual"}
    configure(cluster, {"Shop": talker, "Job": job}, settings={"api": {"port": port, "tokensFile": "tokens"}})
    return port


@pytest.mark.before_release
def test__log_directory_hangs_beyond_sigkill__members_are_kept_and_down_works(cluster, mounts):
    port = configure_with_api(cluster)
    cluster.launch()
    # A mount that appears in the middle of a write would be noticed too late. A dead one has been there before.
    wait_until(lambda: cluster.status()["change"]["result"] == "good" and "api on" in cluster.output)
    mounts.hang(cluster.directory / "log", is_killable=False)
    assert_works_without_logs(cluster, port)
    assert_down_works(cluster)
