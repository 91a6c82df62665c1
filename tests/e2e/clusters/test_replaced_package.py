"""pip replaces the package under a running cluster, and under a peers daemon."""

from __future__ import annotations

import json
import os
import signal
from pathlib import Path

import pytest
from support.installed_copy import install
from testbed.api_cluster import ApiClient
from testbed.cluster import Cluster
from testbed.groups import run_groups
from testbed.ports import free_port
from testbed.waiting import wait_until

from quaestor_actors.cli.doctor.peers import check_peers_daemon_version


def spoil(package: Path) -> None:
    """Install a version of which the running one can use nothing."""
    for file in package.rglob("*.py"):
        file.write_text("raise ImportError('of the next version')")
    for file in (*package.glob("web/page/*"), package / "web" / "api" / "openapi.json"):
        file.unlink()


def sleeper(seconds: int) -> str:
    keys = f"executablePath: sleep, commandLineArguments: '{seconds}', probe: none, settleSeconds: 0.1"
    return f"- {{agentType: Sleeper, {keys}}}\n"


def find_restarts(cluster: Cluster) -> list[str]:
    findings = json.loads(cluster.run("doctor", "-c", str(cluster.directory), "-o", "json").stdout)["findings"]
    return [each["remedy"] for each in findings if each["check"] == "restart"]


@pytest.mark.long
def test__replaced_package__a_new_tree_starts_with_parts_that_were_never_loaded(cluster: Cluster) -> None:
    package = install(cluster.directory / "site")
    cluster.prefix = ("env", f"PYTHONPATH={package.parent}")
    cluster.write(sleeper(600))
    cluster.launch()
    cluster.prefix = ()
    assert cluster.status()["restart_due"] is False
    spoil(package)

    (cluster.directory / "counter.py").write_text("from quaestor_actors.actor import Actor\nclass Counter(Actor): ...")
    (cluster.directory / "tokens").write_text("deploy-bot operate deploy-bot-may-do-everything")
    (cluster.directory / "tokens").chmod(0o600)
    api = ApiClient(free_port())
    job = "- {agentType: Job, executablePath: 'true', schedule: '0 0 1 1 *'}\n"
    extra = f"api: {{port: {api.port}, tokensFile: tokens}}"
    cluster.write(f"{sleeper(600)}{job}", cluster_extra=f"{extra}\nactors: {{counter: {{class: 'counter:Counter'}}}}")
    cluster.wait_for_output("api on http")
    root = cluster.actor_pid("root")
    os.kill(root, signal.SIGKILL)
    for name in ("root", "api", "actor/counter"):
        wait_until(
            lambda name=name: cluster.actor_is_replaced("root", root) and cluster.actor_is_replaced(name, 0), what=name
        )

    assert cluster.run("run-now", "Job").returncode == 0
    assert api.get("/v1/status").document["restart_due"] is True
    assert "restart due: " in cluster.run("status").stdout
    (remedy,) = find_restarts(cluster)
    assert f"`quaestor cluster -c {cluster.directory}`" in remedy
    assert [api.get(path).status for path in ("/v1/openapi.json", "/v1/plan")] == [200, 200]
    with api.opened("GET", "/page/main.js", None) as page:
        assert page.status == 200
    assert "Traceback" not in cluster.output + (cluster.directory / "log" / "test" / "system.log").read_text()


@pytest.mark.long
def test__replaced_package__the_peers_daemon_and_its_etcd_start_again(tmp_path: Path) -> None:
    package = install(tmp_path / "site")
    with run_groups(tmp_path / "peers") as groups:
        inside = ("env", f"--chdir={tmp_path}", f"PYTHONPATH={package.parent}")
        assert groups.start_daemon(inside=inside).returncode == 0
        leader = groups.start("shop", "a", lease_s=30)
        leader.expect(leads=True)
        assert not list(check_peers_daemon_version(groups.show(), installed=groups.show()["version"]))

        spoil(package)
        os.kill(groups.daemon(), signal.SIGKILL)
        wait_until(lambda: leader.ask("term.write('bills', '1')").get("answer", ...) is None, what="a write")
        assert leader.ask("cluster.state('stock').get('pears')")["answer"] is None
        (finding,) = check_peers_daemon_version(groups.show(), installed=groups.show()["version"])
        assert str(package) in finding.what
        assert "Traceback" not in (groups.folder / "daemon.log").read_text()
