"""A cluster in this process, on a stopped clock, in its users' terms: all that `tests/scenarios` may know.

The loader, the launcher's decisions, all actors and the commands are the real ones. Processes, health checks, etcd, the
balancer's server and the receivers of alerts are simulated. If the inside of quaestor changes, this module and
`support/simple_*.py` follow it, and the scenarios stay as they are.
"""

from __future__ import annotations

import io
import json
import shlex
import signal
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
import yaml
from support.bystander import member_of
from support.simple_alerts import Receivers
from support.simple_etcd import SimpleEtcd
from support.simple_machine import SimpleMachine
from support.simple_traffic import SimpleTraffic
from testbed.command_line import Answer, quaestor

from quaestor_actors.cli.doctor.clusters import _check_running_cluster
from quaestor_actors.config import load_cluster
from quaestor_actors.core.configuration import CLUSTER_FILE
from quaestor_actors.core.member import Health
from quaestor_actors.core.member.socket_files import SocketFile
from quaestor_actors.operations.queries import hosts
from quaestor_actors.testing.processes import FakeProcess

NAME = "hello"
ETCD = {"agentType": "KeyValueStore", "hostName": "127.0.0.1", "ports": [2379], "processCount": 0}
"""The agent that gives a cluster the simulated etcd."""
HOSTS = {"hosts": {"a1": {"address": "127.0.0.1"}, "a2": {"address": "127.0.0.2"}}, "cookieFile": "../cookie"}
"""The keys that make the machine a1, of two hosts. The other one never answers."""

Document = dict[str, Any]


def agent(name: str = "Worker", *, count: int = 2, port: int | None = 5001, **keys: Any) -> Document:
    """Return an agent that serves its name, on ports from `port` on or on free ones. A key with None is left out."""
    usual = {
        "agentType": name,
        "executablePath": "/bin/sleep",
        "processCount": count,
        "ports": list(range(port, port + count)) if port and count else None,
        "serviceNames": [name],
        "clusterShutdownAction": "Kill",
    }
    return {key: value for key, value in (usual | keys).items() if value is not None}


class Simulation:
    """One machine. What a scenario does to it takes effect when the scenario next looks, or lets time pass."""

    def __init__(self, directory: Path, *, seed: int = 0) -> None:
        """Use an empty directory. The seed orders what happens at the same time."""
        self._machine = machine = SimpleMachine(directory, seed=seed)
        self.file = directory / "conf" / CLUSTER_FILE
        self.logs, self.runtime = directory / "log" / NAME, directory / "run" / NAME
        self.clock, self.processes = machine.clock, machine.processes
        """The fakes of `quaestor_actors.testing`."""
        self.receivers = Receivers(machine.world, self.logs)
        self.etcd = SimpleEtcd(machine.world)
        self.missing = machine.world.lacking
        """What the machine lacks to start an agent's members, such as their program, by agent."""
        self.meanwhile: list[Callable[[], object]] = []
        """What happens during the next command: one thing before each of its requests."""
        self._agents: tuple[Document, ...] = ()
        self._settings: Document = {"name": NAME, "applyChanges": "manual"}
        self._balancer: Document | None = {}
        self._patch = pytest.MonkeyPatch()
        self._patch.setattr(hosts, "connect_to_cluster", self._connect)
        for name, simulated in (
            ("time", self.clock.wall_clock),
            ("monotonic", self.clock.now),
            ("clock_gettime", lambda _which: self.clock.now()),
            ("sleep", self.advance),
        ):
            self._patch.setattr(time, name, _in_this_thread(simulated, getattr(time, name)))
        (cookie := directory / "cookie").write_bytes(bytes(range(32)))
        cookie.chmod(0o600)

    def close(self) -> None:
        """End the simulation, and fail if an actor has crashed by itself."""
        self._patch.undo()
        self._machine.close()
        assert [each for each in self._machine.bystander.crashes if not each.startswith("GaveUpError")] == []

    # What users do

    def forget_order_of_starts(self) -> None:
        """Accept that a member starts before its dependencies."""
        self._machine.bystander.knows_gates(())

    def configure(self, *agents: Document, **keys: Any) -> None:
        """Save the configuration, with these agents and keys of `clusterConfig`. What is not named stays.

        `balancer` takes the keys of `loadBalancerConfig`, or None for a cluster without a balancer.
        """
        self._agents, self._balancer = agents or self._agents, keys.pop("balancer", self._balancer)
        self._settings = {key: value for key, value in (self._settings | keys).items() if value is not None}
        content: Document = {"clusterConfig": self._settings, "agents": list(self._agents)}
        if self._balancer is not None:
            content["agents"].append({"agentType": "LoadBalancer"})
            content["loadBalancerConfig"] = self._balancer
        self.forget_order_of_starts()
        self._machine.bystander.has_changed |= self.file.exists()
        self._machine.write(yaml.safe_dump(json.loads(json.dumps(content)), sort_keys=False).encode())

    def launch(self) -> None:
        """Run `quaestor cluster`."""
        self._machine.launcher.host = "a1" if "hosts" in self._settings else None
        self._machine.launch()
        if not self._machine.bystander.has_changed:
            self._machine.bystander.knows_gates(self._machine.launcher.spec.agents)

    def terminate(self) -> None:
        """Send the launcher SIGTERM."""
        self._machine.settle()
        self._machine.act_as_launcher(self._machine.launcher.terminate)
        self._machine.settle()

    def run(self, line: str, *, stdin: io.StringIO | None = None) -> Answer:
        """Run `quaestor` with these arguments. The clock moves while the command waits."""
        self._machine.bystander.has_changed |= "--rolling" in line
        self._machine.settle()
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr("sys.stdin", stdin or io.StringIO())
            return quaestor(*shlex.split(line))

    def command(self, line: str) -> str:
        """Run a command that must succeed, and return its output."""
        answer = self.run(line)
        assert answer.code == 0, answer.out + answer.err
        return answer.out

    def apply(self, *agents: Document, **keys: Any) -> str:
        """Configure, and apply the change without waiting for it. Return the plan."""
        self.configure(*agents, **keys)
        return self.command("apply --yes --no-wait")

    def advance(self, seconds: float) -> None:
        """Let time pass. Everything that is due meanwhile happens on time."""
        self._machine.pass_time(seconds)

    def suspend(self, seconds: float) -> None:
        """Let the whole machine sleep."""
        self._machine.jump(seconds)

    # What happens to processes. A target is a process, or the name of a member or of an actor.

    def kill(self, target: str | FakeProcess, *, after: int | None = None) -> None:
        """Kill a target, the `launcher`, or the whole `machine`.

        With `after`, an actor dies in the middle of its work: after so many more messages, starts, signals and writes.
        """
        if after is not None:
            self._machine.dies_after = (str(target), after)
        elif isinstance(target, FakeProcess) or _is_member(target):
            self.processes.crash(self._find(target), signal.SIGKILL)
        else:
            self._machine.settle()
            self._machine.kill(target)

    def call_off_kill(self) -> bool:
        """Let the actor of `kill(after=…)` live, and return whether it had not died yet."""
        was_due, self._machine.dies_after = self._machine.dies_after is not None, None
        return was_due

    def exit(self, target: str | FakeProcess, code: int = 0) -> None:
        self.processes.exit(self._find(target), code)

    def hang(self, target: str | FakeProcess) -> None:
        self._machine.hang(self._find(target))

    def resume(self, target: str | FakeProcess) -> None:
        self._machine.go_on(self._find(target))

    def set_health(self, target: str | FakeProcess, health: str) -> None:
        """Have a process answer health checks with `serving` or `not_serving`, or be `unreachable`."""
        self._machine.world.healths[self._find(target).start_ticks] = Health(health)

    def set_first_health(self, health: str) -> None:
        """Set the health with which processes start from now on."""
        world = self._machine.world
        for process in self.processes.alive:
            world.healths.setdefault(process.start_ticks, world.usual_health)
        world.usual_health = Health(health)

    def set_busy(self, target: str | FakeProcess, *, is_busy: bool = True) -> None:
        """Give a process a request that does not end, or end it."""
        busy = self._machine.world.busy
        (busy.add if is_busy else busy.discard)(self._find(target).start_ticks)

    def starve(self, target: str | FakeProcess, seconds: float) -> None:
        """Have a process wait for a CPU for so long."""
        self._machine.world.waited_s[self._find(target).pid] = seconds

    def listen(self, process: FakeProcess, path: str, *, file: int | None, is_for_control: bool = False) -> None:
        """Let a process listen on a Unix socket. `file` numbers the file at its path, or is None if that is gone."""
        name = path.rpartition("/")[2]
        process.socket_files = [SocketFile(path=path, spellings=(name,), inode=file, is_for_control=is_for_control)]

    def lose_state_file(self, agent: str) -> None:
        (file := self.runtime / "agents" / f"{agent}.json").unlink()
        self._machine.bystander.sees_loss_of_notes(str(file))

    def _find(self, target: str | FakeProcess) -> FakeProcess:
        return target if isinstance(target, FakeProcess) else self.process(target)

    # What clients do

    def call_steadily(self, per_s: float, error_rate: Callable[[str, FakeProcess], float]) -> None:
        """Call each member so often from now on. The function gets a member's name and process."""

        def rate_at(port: int) -> float:
            process = [each for each in self._machine.spawned if each.port == port][-1]
            return error_rate(member_of(process), process)

        world = self._machine.world
        world.make_traffic = lambda: SimpleTraffic(calls_per_s=per_s, error_rate=rate_at, now=self.clock.now())
        for balancer in world.balancers:
            balancer.traffic = world.make_traffic()
            balancer.follow_traffic()

    def withhold(self, is_withheld: Callable[[int, int], bool]) -> None:
        """Have the balancers find no capacity at some ports. The function gets the frontend's number and a port."""
        self._machine.world.withholds = lambda frontend, each: is_withheld(frontend, each.location.port)

    # What users see

    def status(self) -> Document:
        return json.loads(self.command("status -o json"))

    def events(self, selector: str = "") -> list[Document]:
        return json.loads(self.command(f"events {selector} -o json"))["events"]

    def member(self, name: str) -> Document:
        return next(each for each in self.status()["members"] if each["member"] == name)

    @property
    def states(self) -> dict[str, str]:
        return {each["member"]: each["state"] for each in self.status()["members"]}

    @property
    def actors(self) -> dict[str, Document]:
        return {each["name"]: each for each in self.status()["actors"]}

    @property
    def change(self) -> Document:
        """The last configuration in the history, with its `result` and `reason`."""
        return self.status()["change"]

    @property
    def release_of_files(self) -> str:
        return load_cluster(self.file.parent, environ={}, host=self._machine.launcher.host).configuration.release

    @property
    def findings(self) -> list[str]:
        """What `doctor` finds about the members. Its checks of the machine would look at the real one."""
        self._machine.settle()
        found = (each for each in _check_running_cluster(self.runtime) if each.check in {"members", "release"})
        return [f"{each.severity.value}: {each.what}; {each.remedy}" for each in found]

    @property
    def output(self) -> str:
        """What the launcher has said about itself and about configurations."""
        return "\n".join(self._machine.log)

    @property
    def exit_code(self) -> int | None:
        """That of the launcher, once it has stopped."""
        self._machine.settle()
        return self._machine.launcher.exit_code

    @property
    def offered(self) -> list[int]:
        """The ports of the locations that the newest balancer has."""
        self._machine.settle()
        return self._list_offered()

    def watch_offers(self) -> list[list[int]]:
        """Return each value that `offered` takes until the cluster has reacted, if only for one step."""
        seen = [self._list_offered()]
        self._machine.world.look()
        while self._machine.step():
            if (now := self._list_offered()) != seen[-1]:
                seen.append(now)
        return seen

    def _list_offered(self) -> list[int]:
        return sorted(each.port for each in (self._machine.balancer.known if self._machine.balancer else ()))

    # What `ps` shows

    def started(self, member: str = "") -> list[FakeProcess]:
        """Return all processes that a member has ever had, or all members."""
        self._machine.settle()
        return [each for each in self._machine.spawned if member in {"", member_of(each)}]

    @property
    def running(self) -> dict[str, list[FakeProcess]]:
        """The live processes of each member that has any, the oldest first."""
        self._machine.settle()
        return self._machine.members

    @property
    def pids(self) -> dict[str, int]:
        """The pid of each member that has a process. It fails if a member has two."""
        return {name: process.pid for name, (process,) in self.running.items()}

    def process(self, name: str) -> FakeProcess:
        """Return the only process of a member, or the one in which an actor runs."""
        self._machine.settle()
        (process,) = self._machine.members[name] if _is_member(name) else [self._machine.process_of_actor(name)]
        return process

    def environment(self, member: str) -> Mapping[str, str]:
        """Return what a member's last process has inherited from the cluster."""
        self._machine.settle()
        return self.processes.environments[member]

    # The connection of commands

    @contextmanager
    def _connect(self, directory: Path) -> Iterator[tuple[Connection, object]]:
        yield Connection(self._machine, self.meanwhile), hosts.require_system_record(directory)


class Connection:
    def __init__(self, machine: SimpleMachine, meanwhile: list[Callable[[], object]]) -> None:
        self._machine, self._meanwhile = machine, meanwhile

    def parse_address(self, _text: str) -> None:
        """Return nothing: there is one root, and `send` knows it."""

    def send(self, _address: None, message: object) -> None:
        if self._meanwhile:
            # What happens may be a command, too.
            happen, *later = self._meanwhile
            self._meanwhile.clear()
            happen()
            self._meanwhile.extend(later)
        self._machine.replies.clear()
        self._machine.requests.append(type(message).__name__)
        self._machine.send(self._machine.root, message)
        self._machine.settle()

    def receive(self, timeout_s: float) -> object:
        machine, clock = self._machine, self._machine.clock
        end = clock.now() + timeout_s
        machine.settle()
        while not machine.replies and clock.now() < end:
            due = clock.next_due
            machine.pass_time((due if due is not None and clock.now() < due < end else end) - clock.now())
        return machine.replies.popleft() if machine.replies else None


def _is_member(name: str) -> bool:
    return name[0].isupper()


def _in_this_thread(simulated: Callable[..., Any], real: Callable[..., Any]) -> Callable[..., Any]:
    thread = threading.get_ident()

    def call(*arguments: Any) -> Any:
        return simulated(*arguments) if threading.get_ident() == thread else real(*arguments)

    return call
