"""The hosts of a cluster that runs its own etcd, each on an address of the loopback interface."""

from __future__ import annotations

import json
import os
import shutil
import signal
import subprocess
from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

import psutil
from testbed.cluster import Cluster, make_cluster
from testbed.etcd import program
from testbed.ports import free_port
from testbed.waiting import wait_until

HASTE = "--heartbeat-interval 50 --election-timeout 500 --log-level warn"
"""Processes are killed, and the machine keeps its power. So the disk has everything."""
MEMBER = "KeyValueStore/1"
PATIENCE_S = 90.0


class EtcdHosts:
    """Hosts called a1, a2 and so on."""

    def __init__(self, directory: Path) -> None:
        """Start none yet."""
        self.port, self.peer_port = free_port(), free_port()
        self.cookie = os.urandom(32)
        self.settings: dict[str, Any] = {}
        """Further keys of `clusterConfig`."""
        self.agents: list[dict[str, Any]] = []
        self.running: dict[str, Cluster] = {}
        self._directory = directory
        self._etcdctl = str(program("etcdctl"))
        self._admin_port = free_port()
        self._is_secured: dict[str, bool] = {}

    def data(self, host: str) -> Path:
        """Return the data directory of a host."""
        return self._directory / host / "data"

    def launch(self, host: str, hosts: Sequence[str], *, is_secured: bool = True, prefix: tuple[str, ...] = ()) -> None:
        """Start a host with a list of hosts, without waiting for etcd. With no list it is a single machine."""
        directory = self._directory / host
        directory.mkdir(exist_ok=True)
        (directory / "cookie").touch(mode=0o600)
        (directory / "cookie").write_bytes(self.cookie)
        cluster = self.running[host] = make_cluster(directory, workers=0)
        cluster.prefix = prefix
        self._write(host, hosts, is_secured=is_secured)
        cluster.start_launcher("cluster", "-c", directory, *(["--host", host] if hosts else []))

    def secure(self, hosts: Sequence[str]) -> None:
        """Change the running hosts to `clusterConfig.etcd`, as docs/reference/etcd.md says."""
        self._write(hosts[0], hosts, is_secured=True)
        done = self.running[hosts[0]].run("apply", "--hosts", "all", "--carry", "--yes")
        assert done.returncode == 0, done.stdout + done.stderr
        self._is_secured = dict.fromkeys(hosts, True)

    def _write(self, host: str, hosts: Sequence[str], *, is_secured: bool) -> None:
        self._is_secured[host] = is_secured
        cluster = self.running[host]
        keys = {"peerPort": self.peer_port, "dataDirectory": "data", "commandLineArguments": HASTE}
        section: dict[str, Any] = {"name": cluster.name, "memberMaxShutdownTimeSeconds": 5}
        section |= self.settings
        if hosts:
            addresses = {each: {"address": address_of(each), "adminPort": self._admin_port} for each in hosts}
            section |= {"cookieFile": "cookie", "hosts": addresses}
        agent = {"agentType": "KeyValueStore", "ports": [self.port], "hosts": list(hosts), **keys}
        document = {"clusterConfig": {**section, "etcd": {"port": self.port, **keys}}, "agents": self.agents}
        text = json.dumps(document if is_secured else {"clusterConfig": section, "agents": [agent, *self.agents]})
        (cluster.directory / "quaestor.cluster.config.yml").write_text(text)

    def launch_all(self, hosts: Sequence[str], *, is_secured: bool = True) -> None:
        """Start these hosts, and wait until their etcds serve."""
        for host in hosts:
            self.launch(host, hosts, is_secured=is_secured)
        self.expect_serving(hosts)

    def cut_power(self, *hosts: str) -> None:
        """End all processes of hosts at the same moment, and remove their runtime files."""
        clusters = [self.running.pop(host) for host in hosts]
        for process in [each for cluster in clusters for each in cluster.relatives()]:
            with suppress(psutil.NoSuchProcess):
                process.send_signal(signal.SIGSTOP)
        for cluster in clusters:
            cluster.clean_up()
            shutil.rmtree(cluster.directory / "run", ignore_errors=True)

    def build_ctl(self, host: str, *arguments: str) -> list[str]:
        """Return the command that runs etcdctl at a host."""
        files = self.data(host) / "cookie-tls"
        tls = [f"--cacert={files}/authority.pem", f"--cert={files}/host.pem", f"--key={files}/host.pem"]
        command = [self._etcdctl, f"--endpoints={address_of(host)}:{self.port}", "--command-timeout=2s"]
        return [*command, *(tls if self._is_secured[host] else ()), *arguments]

    def ctl(self, host: str, *arguments: str) -> str | None:
        """Run etcdctl at a host, and return its output; None: it has failed."""
        done = subprocess.run(
            self.build_ctl(host, *arguments),
            # A command on the main thread changes the environment for a moment.
            env={},
            capture_output=True,
            text=True,
            timeout=PATIENCE_S,
            check=False,
        )
        return None if done.returncode else done.stdout

    def expect_serving(self, hosts: Iterable[str]) -> None:
        """Wait until the etcd of each host takes a write."""
        for host in hosts:
            wait_until(lambda host=host: self.ctl(host, "put", "serves", host), PATIENCE_S, f"the etcd of {host}")

    def expect_reason(self, host: str, text: str) -> None:
        """Wait until `status` on a host has a text about its own etcd."""

        def has_text() -> bool:
            members = (self.running[host].status_or_none() or {"members": []})["members"]
            return any(
                text in each["reason"] for each in members if each.get("host") in {None, "", host, address_of(host)}
            )

        wait_until(has_text, PATIENCE_S, f"{text!r} on {host}")

    def expect_members(self, host: str, hosts: Iterable[str], scheme: str = "https") -> None:
        """Wait until the etcd of a host has the members of exactly these hosts, and all have started."""
        wanted = sorted(f"{scheme}://{address_of(each)}:{self.peer_port}" for each in hosts)

        def has_them() -> bool:
            members = json.loads(self.ctl(host, "member", "list", "-w", "json") or "{}").get("members", [])
            return sorted(each["peerURLs"][0] if "name" in each else "" for each in members) == wanted

        wait_until(has_them, PATIENCE_S, f"the members {wanted}")

    def close(self) -> None:
        """End all hosts."""
        self.cut_power(*self.running)


def address_of(host: str) -> str:
    """Return the address of a host."""
    return f"127.0.0.{host[1:]}"
