"""Real hosts are drained, rebooted, undrained and rebalanced."""

from __future__ import annotations

import json
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import grpc
import jsonschema
import pytest
from testbed.api_cluster import ApiClient, api_keys
from testbed.groups import Groups, run_groups
from testbed.host_cluster import PATIENCE_S, HostCluster, all_joined, make_hosts, start_hosts
from testbed.ports import free_port
from testbed.waiting import wait_until

from quaestor_actors.client import Balancers
from quaestor_actors.operations.queries.etcd_members import fetch_etcd_voters

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]

MEMBER = Path(__file__).with_name("drained_member.py")
SCHEMA = json.loads((Path(__file__).parents[3] / "docs/reference/schemas/maintenance.json").read_text())
Make = Callable[..., list[HostCluster]]


@pytest.fixture
def make(tmp_path: Path) -> Iterator[Make]:
    """Give a function that configures hosts, each with a balancer and a peers daemon of its own."""
    with ExitStack() as stack:

        def configure(count: int, *agents: dict[str, Any], extra: str = "") -> list[HostCluster]:
            port = free_port()
            every = [{"agentType": "LoadBalancer"}, *agents]
            hosts = make_hosts(
                tmp_path,
                addresses=[f"127.0.0.{number + 1}" for number in range(count)],
                agents="".join(f"- {json.dumps(each)}\n" for each in every),
                cluster_extra=f"applyChanges: manual\n{extra}",
            )
            for host in hosts:
                groups = stack.enter_context(run_groups(host.directory / "peers"))
                host.environment_extra["QUAESTOR_PEERS_DIR"], host.balancer_port = str(groups.folder), port
                (host.directory / "quaestor.loadbalancer.config.yml").write_text(
                    f"loadBalancerConfig: {{port: {port}}}"
                )
                stack.callback(host.clean_up)
            return hosts

        yield configure


def server(group: str = "") -> dict[str, Any]:
    return {
        "agentType": "Web",
        "executablePath": sys.executable,
        "commandLineArguments": f"{MEMBER} Web {{HostName}} {{Port}} {group}",
        "serviceNames": ["Web"],
        "drainSeconds": 1,
        "startupWaitSeconds": 120,
        "settleSeconds": 0.1,
    }


def script(name: str, text: str, **keys: Any) -> dict[str, Any]:
    probe = {} if "schedule" in keys else {"probe": "none"}
    return {"agentType": name, "executablePath": "sh", "commandLineArguments": f"-c '{text}'", **probe, **keys}


def managed_etcd() -> str:
    return f"etcd: {{port: {free_port()}, peerPort: {free_port()}, dataDirectory: data, leaseTtlSeconds: 20}}"


def run(host: HostCluster, command: str, code: int = 0) -> str:
    done = host.run(*command.split())
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout + done.stderr


def discover(host: HostCluster, service: str) -> set[str]:
    """Return the hosts of the members that a host's balancer offers."""
    with Balancers([f"{host.address}:{host.balancer_port}"]) as balancers:
        return {f"a{each.host_name[-1]}" for each in balancers.discover(service)}


def places(host: HostCluster, agent: str) -> list[tuple[str, str]]:
    found = (each for name, each in sorted(host.members().items()) if name.startswith(f"{agent}/"))
    # A host that is slow to start shows only itself at first.
    return [(each.get("cluster_host", host.host), each["state"]) for each in found]


def reboot(host: HostCluster) -> None:
    host.cut_power()
    host.clean_up()
    shutil.rmtree(host.directory / "run")
    host.launch()
    wait_until(lambda: places(host, "Web").count((host.host, "serving")), 2 * PATIENCE_S, "its member")


def test__drained_host__hands_over_its_services_and_leaders_until_it_is_undrained(make: Make, tmp_path: Path) -> None:
    hosts = make(3, {**server("shop"), "maxSurge": 0, "dependsOn": {"KeyValueStore": "serving"}}, extra=managed_etcd())
    start_hosts(hosts)

    def list_offers() -> list[set[str]]:
        return [discover(each, service) for each in hosts for service in ("Web", "Joined")]

    def find_etcd_leader() -> HostCluster | None:
        voters = fetch_etcd_voters(hosts[0].directory / "run" / hosts[0].name, ())
        return next((host for host in hosts for each in voters if each.is_leader and each.host == host.address), None)

    wait_until(lambda: list_offers() == [{"a1", "a2", "a3"}] * 6, PATIENCE_S, "all members in discovery")
    drained = wait_until(find_etcd_leader, PATIENCE_S, "a leader of etcd")
    name, (other, third) = drained.host, (each for each in hosts if each is not drained)
    groups, rest = Groups(other.directory / "peers"), {other.host, third.host}
    assert "handed" in (groups.ask({"hand_over": {"group": "shop", "to": f"Web/1@{name}"}}) or {})

    port, busy = other.members()[f"Web/1@{name}"]["port"], tmp_path / "busy"
    with grpc.insecure_channel(f"{drained.address}:{port}") as channel:
        call = channel.unary_unary("/Calls/Where").future(bytes(busy))
        wait_until(busy.exists, PATIENCE_S, "the call")
        command = f"hosts drain {name} --timeout"
        assert any("Web/1 has 1 running call; repeat" in run(other, f"{command} {s}", 124) for s in (5, 10, 30, 60))
        busy.unlink()
        call.result()
    assert f"{name} is drained, and may be switched off" in run(other, f"hosts drain {name.upper()}")
    assert list_offers() == [rest] * 6
    assert groups.group()["leader"]["identifier"] != f"Web/1@{name}"
    assert find_etcd_leader() is not drained
    assert (other.hosts()[name]["drained"], bool(other.hosts()[name]["coordinates"])) == (True, False)
    assert "drained by hand" in run(other, "hosts")
    assert f"2 of its 3 members, and {name} is drained" in run(other, f"hosts drain {third.host}", 5)

    reboot(drained)
    run(drained, f"restart Web@{name} --rolling")
    assert f"{name}: drained by hand" in run(drained, "status")
    assert discover(other, "Web") == discover(other, "Joined") == rest
    run(other, f"hosts undrain {name}")
    wait_until(lambda: list_offers() == [{"a1", "a2", "a3"}] * 6, PATIENCE_S, "all members in discovery again")
    assert "undrained" in run(other, f"events {name}")


@pytest.mark.before_release
def test__floating_members__move_with_their_state_and_between_runs(make: Make, tmp_path: Path) -> None:
    runs, hold, once = tmp_path / "runs", tmp_path / "hold", tmp_path / "once"
    job = (
        f"echo begin >> {runs}; while [ -e {hold} ]; do touch {hold}.seen; sleep 0.1; done; sleep 1; echo end >> {runs}"
    )
    on_a2 = {"count": 1, "prefer": ["a2"], "spread": False}
    first, second = hosts = make(
        2,
        script("Job", job, schedule="* * * * * *", overlappingRuns="queue", floating={"prefer": ["a2"]}),
        script("Pair", "test ! -e broken && exec sleep 9999", floating={**on_a2, "count": 2}, workingDirectory="."),
        script("Stopped", "exec sleep 9999", floating=on_a2),
        script("Once", f"echo ran >> {once}", restart="temporary", floating=on_a2),
        extra=managed_etcd().replace("{", "{hosts: [a2], "),
    )
    second.launch()
    wait_until(lambda: places(second, "Once") == [("a2", "stopped")] and runs.exists(), 2 * PATIENCE_S, "the starts")
    first.launch()
    wait_until(lambda: len(second.status()["coordination"]["hosts"]) == 2 and all_joined(hosts), PATIENCE_S, "a1")
    run(first, "stop Stopped")
    assert "a2 has the only member of etcd; nothing was changed" in run(first, "hosts drain a2", 5)
    assert not first.hosts()["a2"]["drained"]

    hold.touch()
    wait_until(hold.with_suffix(".seen").exists, PATIENCE_S, "a run that lasts")
    count = runs.read_text().count("begin")
    wait_until(lambda: "finishes its run" in run(first, "hosts drain a2 --force --timeout 2", 124), PATIENCE_S, "it")
    hold.unlink()
    assert "a2 is drained, but a2 has the only member of etcd" in run(first, "hosts drain a2 --force")
    assert places(first, "Pair") == [("a1", "serving")] * 2
    assert places(first, "Stopped") == places(first, "Once") == [("a1", "stopped")]
    assert first.hosts()["a1"]["coordinates"]
    run(first, "hosts undrain a2")

    (second.directory / "broken").touch()
    assert "Pair/1 fails on a2" in run(first, "hosts rebalance", 1)
    assert "Pair/1 fails on a2" in run(first, "hosts rebalance", 1)
    assert places(first, "Pair")[1] == ("a1", "serving")
    (second.directory / "broken").unlink()
    run(first, "start Pair/1")
    assert "moved Pair/2 from a1 to a2: serving" in run(first, "hosts rebalance")
    assert run(first, "hosts rebalance").endswith("the floating members are balanced\n")
    assert places(first, "Job")[0][0] == "a2"
    assert (places(first, "Stopped"), once.read_text()) == ([("a1", "stopped")], "ran\n")
    run(first, "start Stopped")
    lines = runs.read_text().split()
    assert (set(lines[::2]), set(lines[1::2])) == ({"begin"}, {"end"})
    assert lines.count("begin") > count

    file = second.directory / "quaestor.cluster.config.yml"
    file.write_text(file.read_text().replace("&& exec sleep 9999", "&& exec sleep 9998"))
    run(second, "apply --yes --canary 1")
    assert "is on trial with configuration 2 of a2" in run(first, "hosts drain a2", 5)


@pytest.mark.before_release
def test__api__drains_a_host_without_etcd(make: Make, tmp_path: Path) -> None:
    first, second = hosts = make(2, server())
    port, file = free_port(), first.directory / "quaestor.cluster.config.yml"
    file.write_text(file.read_text().replace("applyChanges:", f"{api_keys(tmp_path, port)}\n  applyChanges:"))
    start_hosts(hosts)
    first.wait_for_output(f"api on http://127.0.0.1:{port}")
    api = ApiClient(port)
    assert [api.post("/v1/hosts/drain", host=each).status for each in ("--force", "", "a\0")] == [409, 400, 400]
    answer = api.post("/v1/hosts/drain", host="a2", wait=0)
    assert (answer.status, answer.document["progress"]) == (417, "open")
    answer = api.post("/v1/hosts/drain", host="a2")
    jsonschema.validate(answer.document, SCHEMA)
    assert (answer.status, answer.document["steps"][-1]) == (200, "a2 is drained, and may be switched off")
    assert not discover(second, "Web")
    assert "drained by deploy-bot" in run(first, "hosts")
    answer = api.post("/v1/hosts/drain", host="a1")
    assert (answer.status, answer.document["error"].split(";")[0]) == (409, "a1 has the last serving member of Web")

    file = second.directory / "quaestor.cluster.config.yml"
    file.write_text(file.read_text().replace('"drainSeconds"', '"environmentVariables": {"A": "b"}, "drainSeconds"'))
    assert "replace" in run(second, "apply --yes")
    assert not discover(second, "Web")
    assert api.post("/v1/hosts/undrain", host="a2").status == api.post("/v1/hosts/rebalance").status == 200
    wait_until(lambda: discover(second, "Web") == {"a2"}, PATIENCE_S, "the member in discovery")


@pytest.mark.before_release
def test__two_drains_at_once__one_is_refused(make: Make) -> None:
    hosts = make(2, server())
    start_hosts(hosts)
    with ExitStack() as stack:
        commands = [
            stack.enter_context(subprocess.Popen([each.program, "hosts", "drain", each.host], env=each.environment))
            for each in hosts
        ]
    assert sorted(each.returncode for each in commands) == [0, 5]
    assert sum(each["drained"] for each in hosts[0].hosts().values()) == 1
