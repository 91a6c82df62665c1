"""Groups of services and real clusters: balancers name the services, and leaders survive the tree above them."""

from __future__ import annotations

import json
import os
import re
import signal
import subprocess
import sys
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from textwrap import dedent

import pytest
from testbed.cluster import Cluster
from testbed.etcd import run_etcd
from testbed.groups import Groups, run_groups
from testbed.ports import free_port
from testbed.waiting import wait_until

PREFIX = "quaestor_peer_"
TIMEOUT_S = 30.0
JOINING_WORKER = Path(__file__).with_name("joining_worker.py")


@pytest.fixture
def groups(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Groups]:
    """Give a folder for a peers daemon, which the clusters of the test use, too."""
    folder = tmp_path / "peers"
    monkeypatch.setenv("QUAESTOR_PEERS_DIR", str(folder))
    with run_groups(folder) as found:
        yield found


@pytest.fixture
def balancer(groups: Groups, cluster: Cluster) -> Cluster:
    """Run a balancer alone, without any configured service, but with metrics."""
    assert groups.show() is None
    write_balancer(cluster, "agents: []")
    cluster.launch("load-balancer", wait_for="running")
    return cluster


def write_balancer(cluster: Cluster, agents: str) -> None:
    (cluster.directory / "quaestor.loadbalancer.config.yml").write_text(
        "loadBalancerConfig:\n"
        f"  hostName: 127.0.0.1\n  port: {cluster.balancer_port}\n"
        f"  metrics: {{port: {cluster.worker_ports[0]}}}\n{agents}"
    )


@contextmanager
def joining_worker(port: int, group: str = "shop", **environment: str) -> Iterator[subprocess.Popen[bytes]]:
    """Run a service that no cluster keeps, and that registers itself."""
    command = [sys.executable, str(JOINING_WORKER), group, str(port), "Greeter"]
    with subprocess.Popen(command, env={**os.environ, **environment}) as process:
        try:
            yield process
        finally:
            process.kill()


def discovered(cluster: Cluster) -> list[str]:
    """Return the addresses that the balancer names for the service."""
    answer = cluster.run("discover", "Greeter", "-o", "tsv").stdout.splitlines()[1:]
    return [line.split("\t")[1] for line in answer]


def expect(cluster: Cluster, *ports: int, host: str = "localhost") -> None:
    wait_until(lambda: discovered(cluster) == [f"{host}:{port}" for port in ports], what=f"{ports} to be named")


@pytest.mark.long
def test__service_that_registers_itself__is_named_while_it_lives(balancer: Cluster, groups: Groups) -> None:
    port = free_port()
    with joining_worker(port) as worker:
        expect(balancer, port)
        listed = balancer.run("registry", "list", "-o", "tsv").stdout
        assert f"shop/{os.uname().nodename}-{worker.pid}" in listed
        os.kill(groups.daemon(), signal.SIGKILL)
        wait_until(lambda: groups.group().get("peers"), what="the member to join the next daemon")
        assert discovered(balancer) == [f"localhost:{port}"]
        assert "withheld" not in balancer.output
        worker.kill()
        expect(balancer)
    assert groups.show() is not None
    assert balancer.stop() == 0


@pytest.mark.long
def test__metrics__have_the_groups_while_a_daemon_answers(balancer: Cluster, groups: Groups) -> None:
    port = balancer.worker_ports[0]
    balancer.wait_for_output("metrics on")
    assert series(port) == []
    with joining_worker(free_port()) as worker:
        leads = f'leads{{group="shop",member="{os.uname().nodename}-{worker.pid}"}} 1'
        wait_until(lambda: leads in series(port), what="the leader in the metrics")
        found = series(port)
        assert {'members{group="shop"} 1', 'leader_changes_total{group="shop"} 1', 'etcd_answers{etcd="own"} 1'} < {
            *found
        }
        daemon = groups.daemon()
        os.kill(daemon, signal.SIGSTOP)
        try:
            assert series(port) == []
            assert series(port) == []
        finally:
            os.kill(daemon, signal.SIGCONT)
        wait_until(lambda: series(port) != [], what="the metrics of the group")


def series(port: int) -> list[str]:
    """Return the metrics of groups, without the beginning of their names."""
    with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics", timeout=TIMEOUT_S) as answer:
        page = answer.read().decode()
    assert "quaestor_build_info" in page
    return [line.removeprefix(PREFIX) for line in page.splitlines() if line.startswith(PREFIX)]


@pytest.mark.long
def test__before_a_service_joins__a_cluster_loads_and_starts_nothing_for_groups(
    cluster: Cluster, groups: Groups
) -> None:
    # All actors write the names of the modules that they import into the log.
    cluster.prefix = ("env", "PYTHONPROFILEIMPORTTIME=1")
    write_balancer(cluster, "agents: []")
    cluster.launch("load-balancer", wait_for="metrics on")
    assert series(cluster.worker_ports[0]) == []
    assert loaded(cluster) == set()
    assert not groups.folder.exists()
    with joining_worker(port := free_port()):
        expect(cluster, port)
        assert series(cluster.worker_ports[0]) != []
        # Only now.
        assert "quaestor_actors.adapters.peers.joined_services" in loaded(cluster)
    assert not any(name.startswith("quaestor_actors.peers") for name in loaded(cluster))


def loaded(cluster: Cluster) -> set[str]:
    """Return the modules for groups that the launcher and its actors have imported."""
    logs = [cluster.directory / "launcher.out", *cluster.directory.glob("log/*/system.log")]
    names = {line.rpartition("|")[2].strip() for log in logs for line in log.read_text().splitlines()}
    assert "quaestor_actors.actors.registry.registry_actor" in names
    return {
        name
        for name in names
        if re.search(
            r"quaestor_actors\.(cluster|peers|core\.peers|.*joined|.*shown_groups|core\.metrics\.groups)", name
        )
    }


def write_members(cluster: Cluster, others: str = "") -> None:
    """Configure a cluster whose two members are a group. They and their agent register the service Worker."""
    agents = f"""
        - agentType: Worker
          executablePath: {JOINING_WORKER}
          commandLineArguments: "shop {{Port}} Worker Greeter"
          processCount: 2
          ports: {list(cluster.worker_ports)}
          serviceNames: [Worker]
          clusterShutdownAction: Kill
        - agentType: LoadBalancer
        """
    cluster.write(dedent(agents) + others)


def owners(cluster: Cluster) -> set[tuple[str, str]]:
    """Return each registered service with its owner."""
    rows = json.loads(cluster.run("registry", "list", "-o", "json").stdout)["registrations"]
    return {(row["service"], row["owner"]) for row in rows}


@pytest.mark.long
def test__members_of_a_cluster_with_an_etcd__use_it(cluster: Cluster, groups: Groups, tmp_path: Path) -> None:
    with run_etcd(tmp_path) as etcd:
        host, port = etcd.nodes[0].endpoint
        write_members(cluster, f"- {{agentType: KeyValueStore, hostName: {host}, ports: [{port}], processCount: 0}}\n")
        cluster.launch()
        wait_until(lambda: len(groups.group().get("peers", ())) == 2, what="both members in the group")
        (store,) = (groups.show() or {})["stores"]
        assert store["etcd"] == f"{host}:{port}"
        first, second = cluster.worker_ports
        services = {f"Greeter/127.0.0.1/{first}", f"Greeter/127.0.0.1/{second}"}
        services |= {f"Worker/localhost/{first}", f"Worker/localhost/{second}"}

        def registered() -> set[str]:
            keys = etcd.ctl("get", "--prefix", "--keys-only", "services/").split()
            return {key.removeprefix("services//").removesuffix("/http") for key in keys}

        assert registered() == services
        # Only the agent has registered this service, so it can also take the member out of discovery.
        assert cluster.run("drain", "Worker/1").returncode == 0
        wait_until(
            lambda: registered() == services - {f"Worker/localhost/{first}"}, what="the drained member to vanish"
        )
        assert cluster.stop() == 0


@pytest.mark.long
def test__members_of_a_cluster__lead_on_while_the_cluster_is_killed_and_comes_back(
    cluster: Cluster, groups: Groups
) -> None:
    write_members(cluster)
    cluster.launch()
    host = os.uname().nodename
    wait_until(lambda: len(groups.group().get("peers", ())) == 2, what="both members in the group")
    before, daemon = groups.group(), groups.daemon()
    assert [peer["identifier"] for peer in before["peers"]] == [f"Worker/1@{host}", f"Worker/2@{host}"]

    registered = {
        ("Worker", "Worker of test"),
        ("Greeter", f"shop/Worker/1@{host}"),
        ("Greeter", f"shop/Worker/2@{host}"),
    }
    wait_until(lambda: owners(cluster) == registered, what="both members in the registry")

    def leads_on() -> None:
        now = groups.group()
        assert (now["leader"], now["leader_changes"]) == (before["leader"], before["leader_changes"])
        assert groups.daemon() == daemon

    for actor in ("agent/Worker", "root"):
        pid = cluster.actor_pid(actor)
        os.kill(pid, signal.SIGKILL)
        wait_until(lambda: cluster.actor_is_replaced(actor, pid), what=f"the next {actor}")  # noqa: B023 - called here
        leads_on()
    assert cluster.launcher is not None
    cluster.launcher.kill()
    cluster.launcher.wait()
    cluster.launch()
    leads_on()

    leader = before["leader"]["identifier"].partition("@")[0]
    assert cluster.run("restart", leader).returncode == 0
    assert groups.group()["leader"]["token"] > before["leader"]["token"]
    assert groups.daemon() == daemon
    assert cluster.stop() == 0
    assert cluster.output.endswith(" stopped\n")
    assert groups.daemon() == daemon
    wait_until(lambda: not groups.group().get("peers"), what="the group to be empty")


def test__daemon_that_a_member_in_another_language_has_started__survives_the_member(
    cluster: Cluster, groups: Groups
) -> None:
    """Such a member starts the daemon as docs/internals/peers-protocol.md says, with its own environment."""
    command = f"{sys.executable} -m quaestor_actors.peers --idle inf; exec sleep 1000"
    cluster.write(
        f"""
        - agentType: Node
          executablePath: sh
          commandLineArguments: -c '{command}'
          probe: none
          clusterShutdownAction: Kill
        """
    )
    cluster.launch()
    daemon = groups.daemon()
    os.kill(cluster.member("Node/1")["pid"], signal.SIGKILL)
    cluster.wait_for_output("restarted")
    assert groups.daemon() == daemon
    assert cluster.stop() == 0
    assert groups.daemon() == daemon
