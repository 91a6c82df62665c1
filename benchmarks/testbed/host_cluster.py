"""Several hosts that are one cluster, on this machine: each has an address, folders and commands of its own."""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import signal
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psutil

from testbed.cluster import Cluster
from testbed.ports import free_port
from testbed.waiting import wait_until

PATIENCE_S = 60.0
"""Other tests measure how long things take; here they only have to happen, also on a busy machine."""

SLEEPERS = f"""
- agentType: Sleeper
  executablePath: {shutil.which("sh")}
  commandLineArguments: "-c 'echo here is pid $$; exec sleep 10000'"
  processCount: 2
  probe: none
  clusterShutdownAction: Kill
"""


@dataclass
class HostCluster(Cluster):
    """One of several hosts."""

    host: str = ""
    address: str = ""

    def launch(self, verb: str = "cluster", *, wait_for: str | None = None) -> None:
        """Start this host."""
        self.start_launcher(verb, "-c", self.directory, "--host", self.host)
        if wait_for is not None:
            self.wait_for_output(wait_for)

    def hosts(self) -> dict[str, dict[str, Any]]:
        """Return the hosts that `quaestor hosts` shows on this host, by name; none while there is no answer."""
        answer = self.run("hosts", "-o", "json")
        found = json.loads(answer.stdout)["hosts"] if answer.returncode == 0 else []
        return {host["name"]: host for host in found}

    def states(self) -> dict[str, str]:
        """Return the state of each host, as this host sees it."""
        return {name: host["state"] for name, host in self.hosts().items()}

    def members(self) -> dict[str, dict[str, Any]]:
        """Return the members on all hosts as `MEMBER@HOST`, as this host sees them."""
        document = self.status_or_none() or {"members": []}
        return {f"{each['member']}@{each.get('cluster_host', self.host)}": each for each in document["members"]}

    def everything(self) -> list[psutil.Process]:
        """Return every process of this host, but not the output relays, which end by themselves."""
        found = set(self.relatives())
        with contextlib.suppress(psutil.NoSuchProcess):
            found.update(self.processes())
        return sorted(found, key=lambda process: process.pid)

    def signal_everything(self, number: signal.Signals) -> None:
        """Send a signal to every process of this host."""
        for process in self.everything():
            with contextlib.suppress(psutil.NoSuchProcess):
                process.send_signal(number)

    def cut_power(self) -> None:
        """End every process of this host at once."""
        assert self.launcher is not None
        # Processes that restart others go first.
        self.launcher.kill()
        # None may see the end of another.
        self.signal_everything(signal.SIGSTOP)
        self.signal_everything(signal.SIGKILL)
        self.launcher.wait(10)


def make_hosts(
    directory: Path,
    *,
    addresses: Sequence[str] = ("127.0.0.1", "127.0.0.2", "127.0.0.3"),
    agents: str = SLEEPERS,
    cluster_extra: str = "",
    name: str = "many",
    port: int = 0,
) -> list[HostCluster]:
    """Return hosts a1, a2 and so on, configured but not started."""
    cookie = directory / "cookie"
    cookie.touch(mode=0o600)
    cookie.write_bytes(os.urandom(32))
    port = port or free_port()
    names = {f"a{number}": address for number, address in enumerate(addresses, start=1)}
    lines = [f"  {each}: {{address: {address}, adminPort: {port}}}" for each, address in names.items()]
    extra = "\n".join([f"cookieFile: {cookie}", "hosts:", *lines, cluster_extra])
    made = []
    for each, address in names.items():
        (directory / each).mkdir()
        host = HostCluster(
            directory=directory / each, worker_ports=(), balancer_port=0, name=name, host=each, address=address
        )
        host.write(agents, cluster_extra=extra)
        made.append(host)
    return made


def start_hosts(hosts: Sequence[HostCluster]) -> None:
    """Start hosts, and wait until all see each other and every member serves."""
    for host in hosts:
        host.launch()
    for host in hosts:
        wait_until(lambda host=host: "members serve" in host.output, 2 * PATIENCE_S, f"{host.host} to serve")
    wait_until(lambda: all_joined(hosts), PATIENCE_S, "all hosts to know of each other")


def all_joined(hosts: Sequence[HostCluster]) -> bool:
    """Return whether every host answers every other one."""
    expected = {host.host for host in hosts}
    return all({name for name, seen in host.hosts().items() if seen["is_current"]} == expected for host in hosts)


def see(hosts: Sequence[HostCluster], other: HostCluster, state: str) -> bool:
    """Return whether these hosts all see another one in a state."""
    return all(host.states().get(other.host) == state for host in hosts)
