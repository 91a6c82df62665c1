"""The steps of an operator who grows, maintains and repairs a cluster under load."""

from __future__ import annotations

import json
import re
import select
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from balancing.children import ChildError
from balancing.whole_run import say
from testbed.cluster import QUAESTOR, ROOT
from testbed.firewall import MEMBER_PORTS
from testbed.host_networks import HostNetworks
from testbed.processes import is_alive
from testbed.waiting import wait_until

from maintaining.load import BALANCER_PORT
from maintaining.machine import PROCESS_KINDS, XDS_PORT, Machine

LOAD = Path(__file__).with_name("load.py")
JOB_PERIOD_S = 3
FLOATERS = 4
TIMEOUT_S = 300
POWER_OFF_S = 5.0
"""The time without power in a reboot."""

CONFIGURATION = f"""\
clusterConfig:
  name: shop
  memberPorts: {MEMBER_PORTS}
  etcd:
    dataDirectory: ../etcd
loadBalancerConfig:
  port: {BALANCER_PORT}
  xds: {{port: {XDS_PORT}}}
  services: {{Versions: {{xdsRetries: 4}}}}
agents:
  - agentType: LoadBalancer
  - agentType: Versions
    executablePath: {sys.executable}
    commandLineArguments: "{ROOT}/benchmarks/testbed/versioned_service.py 1 {{Port}} --host {{HostName}}"
    serviceNames: [Versions]
    startupWaitSeconds: 60
  - agentType: Writer
    executablePath: {sys.executable}
    commandLineArguments: {LOAD} write RECORDS/load
    probe: none
"""
FLOATING_AGENTS = f"""\
  - agentType: Floater
    executablePath: sleep
    commandLineArguments: infinity
    probe: none
    floating: {{count: {FLOATERS}}}
  - agentType: Job
    executablePath: sh
    commandLineArguments: -c 'date +%s >> RECORDS/runs; flock -n -E 9 RECORDS/lock sleep 1; echo $? >> RECORDS/ends'
    schedule: "*/{JOB_PERIOD_S} * * * * *"
    floating: {{}}
"""


@dataclass
class Operation:
    """One thing that the operator has done."""

    name: str
    began_at: float
    took_s: float = 0.0
    counts: Counter[str] = field(default_factory=Counter)
    """The typed `commands`, the `kills` during one, and the restarts of each of `PROCESS_KINDS`."""


class Scenario:
    """A cluster that begins as one machine. The last network is that of its clients."""

    def __init__(self, networks: HostNetworks, directory: Path, kill: str) -> None:
        """Prepare the machines. `kill` is what dies during each command: nothing, command, tree or power."""
        self.operations: list[Operation] = []
        self._directory, self._kill = directory, kill
        *self._spare, self._outside = (Machine(networks, number, directory) for number in range(len(networks.names)))
        self._addresses = [each.address for each in self._spare]
        self._hosts = [self._spare.pop(0)]
        self._disturbed: set[Machine] = set()
        """The machines whose processes the scenario itself has ended during the current operation."""

    def grow(self, count: int) -> None:
        """Start one machine, and add others."""
        first = self._hosts[0]
        self._append_to_configuration(CONFIGURATION)
        first.run("cluster", "--detach")
        # The services of a lone machine listen on loopback.
        local = self._start_clients(first, ["127.0.0.1", first.address])
        wait_until(lambda: '"write"' in (self._directory / "load").read_text(), what="the first write")
        self._add_host("join the second", "--own-name", first.name)
        self._clients = self._start_clients(self._outside, self._addresses)
        local.communicate()
        # Only a cluster that lists hosts may have these.
        self._append_to_configuration(FLOATING_AGENTS)
        first.run("apply", "--hosts", "all", "--carry", "--yes")
        while len(self._hosts) < count:
            self._add_host("join another")

    def drain(self) -> None:
        """Drain, reboot and undrain each host."""
        for host in self._hosts:
            other = next(each for each in self._hosts if each is not host)
            with self._measure("drain, reboot, undrain"):
                self._type(other, "hosts", "drain", host.name, victim=host)
                self._reboot(host)
                self._type(other, "hosts", "undrain", host.name, victim=host)

    def rebalance(self) -> None:
        """Spread the floating members."""
        with self._measure("rebalance"):
            self._type(self._hosts[0], "hosts", "rebalance")

    def replace(self) -> None:
        """Replace a host that has died, and remove one that runs."""
        with self._measure("power cut, not drained"):
            self._disturbed.add(dead := self._hosts.pop(0))
            dead.cut_power()
            time.sleep(POWER_OFF_S)
        with self._measure("remove a dead host"):
            self._type(self._hosts[0], "hosts", "remove", dead.name)
        self._add_host("join another")
        with self._measure("remove a live host"):
            self._disturbed.add(live := self._hosts.pop(0))
            self._type(self._hosts[0], "hosts", "remove", live.name)
            live.cut_power()

    def cookie(self) -> None:
        """Change the cookie."""
        with self._measure("change the cookie"):
            self._type(self._hosts[0], "hosts", "rotate-cookie")

    def finish(self) -> tuple[str, set[str]]:
        """Stop the clients. Return the load's records, and the keys that the shared state has after them."""
        runs = (self._directory / "runs").read_text()
        wait_until(lambda: (self._directory / "runs").read_text() != runs, what="another run of the job")
        self._clients.communicate()
        if self._clients.returncode:
            raise ChildError(f"the clients exited with {self._clients.returncode}")
        records = (self._directory / "load").read_text()
        # The newest host reads as a member of the cluster. Its daemon's copy may lag for a moment.
        host = self._hosts[-1]
        (writer,) = host.find_processes(["load.py write"])
        time.sleep(1.0)
        reader = host.spawn(sys.executable, LOAD, "read", QUAESTOR_MEMBER=writer.environ()["QUAESTOR_MEMBER"])
        return records, set(reader.communicate()[0].split())

    def _append_to_configuration(self, text: str) -> None:
        with (self._hosts[0].directory / "conf" / "quaestor.cluster.config.yml").open("a") as file:
            file.write(text.replace("RECORDS", str(self._directory)))

    def _start_clients(self, machine: Machine, addresses: list[str]) -> subprocess.Popen[str]:
        bootstrap = self._hosts[0].run("xds-bootstrap", *(f"--address={each}" for each in addresses))
        (file := self._directory / "load").touch()
        document = bootstrap[bootstrap.index("{") : bootstrap.rindex("}") + 1]
        clients = machine.spawn(
            sys.executable, LOAD, "call", file, *addresses, GRPC_XDS_BOOTSTRAP_CONFIG=document, GRPC_VERBOSITY="NONE"
        )
        assert clients.stdout is not None  # noqa: S101 - it is a pipe
        if (line := clients.stdout.readline()) != "calling\n":
            raise ChildError(f"the clients do not start: {line}{clients.communicate()[0]}")
        return clients

    def _add_host(self, operation: str, *options: str) -> None:
        new = self._spare.pop(0)
        with self._measure(operation):
            output = self._type(self._hosts[0], "hosts", "admit", new.name, new.address, *options)
            self._type(new, "join", re.findall(r"^quaestor join (\S+)$", output, re.MULTILINE)[0])
            self._hosts.append(new)

    @contextmanager
    def _measure(self, name: str) -> Iterator[None]:
        before = {
            (host, kind): host.find_processes(words) for host in self._hosts for kind, words in PROCESS_KINDS.items()
        }
        self._disturbed.clear()
        self.operations.append(operation := Operation(name, time.time()))
        yield
        operation.took_s = time.time() - operation.began_at
        wait_until(self._do_all_hosts_serve, TIMEOUT_S, f"all hosts to serve after: {name}")
        for (host, kind), processes in before.items():
            if host not in self._disturbed:
                operation.counts[kind] += sum(not is_alive(each) for each in processes)

    def _do_all_hosts_serve(self) -> bool:
        output = self._hosts[0].run("status", "-o", "json")
        members = json.JSONDecoder().raw_decode(output, output.index("{"))[0]["members"]
        serving = Counter(each["member"].partition("/")[0] for each in members if each["state"] == "serving")
        return serving["Floater"] == (FLOATERS if len(self.operations) > 1 else 0) and all(
            serving[agent] >= len(self._hosts) for agent in ("Versions", "Writer", "KeyValueStore")
        )

    def _reboot(self, host: Machine) -> None:
        self._disturbed.add(host)
        host.cut_power()
        time.sleep(POWER_OFF_S)
        host.boot()

    def _type(self, machine: Machine, *arguments: str, victim: Machine | None = None) -> str:
        """Type a command, kill something while it runs, and type it once more if it has failed."""
        counts = self.operations[-1].counts
        say(f"{machine.name}$ quaestor {' '.join(arguments[: 1 if arguments[0] == 'join' else None])}")
        if self._kill != "nothing":
            counts["commands"] += 1
            command = machine.spawn(QUAESTOR, *arguments)
            if arguments[0] == "join" and self._kill == "tree":
                wait_until(lambda: machine.find_processes(PROCESS_KINDS["trees"]), what="a tree to kill")
            elif victim is not None and arguments[1] == "drain":
                # Its first output comes before it changes anything.
                wait_until(
                    lambda: command.poll() is not None or any(victim.directory.glob("log/*/drained.json")),
                    TIMEOUT_S,
                    "the drain to begin",
                )
            else:
                # Its first output shows that it has begun to work.
                select.select([command.stdout], [], [])
            if command.poll() is None:
                counts["kills"] += 1
                self._interrupt(command, victim or machine)
            output = command.communicate()[0]
            say(f"exit code {command.returncode}: {output.partition('quaestor join')[0].strip()}")
            if command.returncode == 0:
                return output
        counts["commands"] += 1
        return machine.run(*arguments)

    def _interrupt(self, command: subprocess.Popen[str], victim: Machine) -> None:
        if self._kill == "command":
            command.kill()
        elif self._kill == "power" and self._hosts != [victim]:
            self._reboot(victim)
        else:
            # The only machine keeps its power: it also runs the clients.
            self._disturbed.add(victim)
            victim.kill_tree()
            victim.boot()
