"""A cluster on the stopped clock, from its files to its processes: the launcher's decisions, all actors, and programs.

Any process can be killed, and the machine rebooted, between any two effects: messages, starts, signals and writes.
"""

from __future__ import annotations

import json
import os
import shutil
import signal
from collections import deque
from collections.abc import Mapping
from dataclasses import dataclass
from functools import partial
from itertools import count
from pathlib import Path
from typing import Any, Protocol

from support.bystander import member_of
from support.simple_environment import RecordingBalancer
from support.simple_system import EXTERNAL, ActorKilled, SimpleSystem
from support.simple_tree import MOST_STEPS
from unit.daemon.root.drawn_configurations import JOB, SERVERS, SETTLE_S, Behavior, Program, agent_of, role_of
from unit.daemon.root.simple_launcher import SimpleLauncher

from quaestor_actors.actors.messages.launcher import TreeChanged
from quaestor_actors.actors.messages.status import StatusRequest
from quaestor_actors.actors.messages.view import TreeView
from quaestor_actors.adapters.members.processes import WatchedProcess
from quaestor_actors.adapters.records import history
from quaestor_actors.core.changes.history import ConfigurationHistory
from quaestor_actors.core.configuration import CLUSTER_FILE
from quaestor_actors.core.member.state import Health
from quaestor_actors.daemon.root.root import RootSupervisor
from quaestor_actors.errors import ConfigError
from quaestor_actors.testing.processes import FakeProcess

NAME = "shop"
AGENTS_FILE = "agents.yml"
LAUNCHER, MACHINE = "launcher", "machine"
VICTIMS = (MACHINE, LAUNCHER, "root", "agents", "prober", "balancer")

START_S = 0.5
OFFER_S = 0.75
"""From the start of a process until it serves, and until the balancer offers it."""
STEP_S = 1.5
JOB_S = 6.0
_LAST_WORDS = {Behavior.BLAMES_BIND: "LDAP bind failed for cn=shop\n"}


@dataclass(slots=True, kw_only=True, eq=False)
class Run:
    """A process of a member, and what it was started with."""

    process: FakeProcess
    member: str
    program: Program
    fixed_port: int | None
    serves_at: float | None
    ends_at: float | None
    offered_at: float
    balancer: RecordingBalancer | None
    """The newest one at its start."""

    @property
    def agent(self) -> str:
        return agent_of(self.member)

    @property
    def role(self) -> str:
        return role_of(self.member)

    def __repr__(self) -> str:
        return f"{self.member} ({self.program}, pid {self.process.pid}, port {self.process.port})"


class Observer(Protocol):
    """Gets what a user can see from outside, as it happens."""

    def see_start(self, run: Run) -> None: ...
    def see_exit(self, run: Run) -> None: ...
    def see_signal(self, run: Run) -> None: ...
    def see_history(self, past: ConfigurationHistory) -> None: ...
    def see_kill(self, victim: str) -> None: ...
    def see_failed_launch(self, error: str) -> None: ...
    def see_step(self) -> None: ...


class SimpleCluster(SimpleSystem):
    """One machine. A service manager starts its launcher again after each kill."""

    observer: Observer

    def __init__(self, directory: Path, settings: Mapping[str, str], *, shares_ports: bool, seed: int) -> None:
        super().__init__(seed=seed)
        self.bystander.has_changed = True
        self.world.usual_health = Health.UNREACHABLE
        self.world.withholds = lambda _frontend, registration: self._is_new(registration.location.port)
        self.runs: list[Run] = []
        self.log: list[str] = []
        """What has happened, for the reader of a failure."""
        self.next_kill: tuple[str, int] | None = None
        """One of `VICTIMS`, and how many effects of any process come before its end."""
        self.launcher = SimpleLauncher(
            directory,
            clock=self.clock.now,
            ports=self.processes,
            send=self._send_to_root,
            say=self.note,
        )
        self._directory = directory
        self._shares_ports = shares_ports
        self._began_at = self.clock.now()
        self._doomed = ""
        self._root: Any = None
        self._inbox: deque[Any] = deque()
        self._replies: dict[str, Any] = {}
        self._request_ids = count()
        self._launcher_acts = False
        self._history_files: list[tuple[str, int, int]] = []
        self._launcher_timer = self.clock.timer()
        self._program_timer = self.clock.timer()
        self.processes.spawn = partial(self._spawn, self.processes.spawn)  # type: ignore[method-assign]
        (directory / "conf").mkdir()
        cluster = {"clusterConfig": {"name": NAME, **settings}, "agents": {"LoadBalancer": {}}, "include": AGENTS_FILE}
        self.write(json.dumps(cluster).encode(), CLUSTER_FILE)

    def close(self) -> None:
        self.launcher.close()
        super().close()

    def note(self, text: str) -> None:
        self.log.append(f"{self.clock.now() - self._began_at:7.2f} {text}")

    # What users see

    @property
    def alive(self) -> list[Run]:
        """The processes of all members, the oldest first."""
        return [each for each in self.runs if each.process.ending is None]

    def is_healthy(self, run: Run) -> bool:
        return run.process.is_alive and self.world.health_of(run.process) is Health.SERVING

    def list_offered(self) -> set[tuple[str, int]]:
        """Return the services and ports that the newest balancer gives to clients."""
        known = {} if self._balancer is None else self._balancer.known
        return {(location.service_name, location.port) for location in known if not self._is_new(location.port)}

    def _is_new(self, port: int) -> bool:
        # A new balancer checks all locations that it finds before it answers.
        runs = [each for each in self.alive if each.process.port == port]
        return bool(runs) and all(
            self.clock.now() < each.offered_at and each.balancer is self._balancer for each in runs
        )

    @property
    def _balancer(self) -> RecordingBalancer | None:
        return self.world.balancers[-1] if self.world.balancers else None

    def read(self) -> bytes:
        return (self._directory / "conf" / AGENTS_FILE).read_bytes()

    def status(self) -> TreeView | None:
        reply = self.ask(StatusRequest)
        return None if reply is None else reply.tree

    # What users do

    def write(self, content: bytes, name: str = AGENTS_FILE) -> None:
        """Save a file of the configuration."""
        new = self._directory / "conf" / ".new"
        new.write_bytes(content)
        new.replace(new.with_name(name))

    def ask(self, request: type, **fields: Any) -> Any:
        """Send the root a request, and return the reply; None: a kill has prevented it."""
        request_id = str(next(self._request_ids))
        self.send(self._root, request(request_id=request_id, **fields))
        self.settle()
        return self._replies.pop(request_id, None)

    def launch(self) -> None:
        """Start a launcher. It ends the tree of a killed one."""
        self.note("a launcher starts")
        self.observer.see_kill("root")
        self._end_tree()
        self._act_as_launcher(self._start_launcher)

    def kill(self, victim: str) -> None:
        """Kill one of `VICTIMS` now."""
        self.note(f"KILLED: {victim}")
        self.observer.see_kill(victim)
        if victim == MACHINE:
            self._reboot()
        elif victim == LAUNCHER:
            self._end_launcher()
            self._launcher_timer.set(self.clock.now() + self.random.choice([0.0, 0.0, 1.0, 4.0]))
        elif victim in self.actors:
            self.processes.send(self.process_of_actor(victim), signal.SIGKILL)
            self.remove_dead_actors()

    def pass_time(self, seconds: float) -> None:
        self.settle()
        self.clock.advance(seconds, at_due=self.settle)

    # Steps

    def settle(self) -> None:
        """Run all steps that are possible without a change of the time."""
        before = self.steps
        while True:
            self._run_programs()
            self.world.look()
            if not self.step():
                return
            while self.step():
                assert self.steps - before < MOST_STEPS, "the cluster does not come to rest"

    def step(self) -> bool:
        """Let an actor or the launcher take one step."""
        is_due = bool(self._inbox) or self._launcher_timer.is_due
        if (is_due and self.random.random() < 1 / 4) or not super().step():
            if not is_due and not self._has_lost_root():
                return False
            self.steps += 1
            self._step_launcher()
        self._sort_messages()
        if self._doomed:
            victim, self._doomed = self._doomed, ""
            self.kill(victim)
        self.observer.see_step()
        return True

    def _sort_messages(self) -> None:
        heard = getattr(self._base.actorRegistry[EXTERNAL].instance, "responses", [])
        for message in heard:
            if hasattr(message, "request_id"):
                self._replies[message.request_id] = message
            elif self.launcher.is_running:
                self._inbox.append(message)
            for each in message.members if isinstance(message, TreeChanged) else ():
                self.note(f"  {each.member} is {each.state}: {each.reason}; {each.beside}")
        heard.clear()

    # The launcher

    def _has_lost_root(self) -> bool:
        return self.launcher.is_running and not self.lives(self._root)

    def _step_launcher(self) -> None:
        if not self.launcher.is_running:
            self.launch()
        elif self._has_lost_root():
            self._inbox.clear()
            self._act_as_launcher(self._start_root)
        elif self._inbox:
            self._act_as_launcher(partial(self.launcher.handle, self._inbox.popleft()))
        else:
            self._act_as_launcher(self.launcher.tick)

    def _act_as_launcher(self, act: Any) -> None:
        self._launcher_acts = True
        try:
            act()
        except ActorKilled:
            assert self._doomed
        finally:
            self._launcher_acts = False
        self._launcher_timer.set(self.launcher.wake_at if self.launcher.is_running else self.clock.now() + 1.0)
        self._read_history()

    def _start_launcher(self) -> None:
        try:
            self.launcher.start({each.agent for each in self.alive})
        except ConfigError as error:
            self.observer.see_failed_launch(str(error))
        else:
            self._start_root()

    def _start_root(self) -> None:
        self._may_die()
        self._root = self.create_actor(RootSupervisor)
        self.send(self._root, self.launcher.start_root())

    def _send_to_root(self, message: object) -> None:
        self._may_die()
        self.send(self._root, message)

    def _read_history(self) -> None:
        directory = self._directory / "log" / NAME / history.HISTORY_DIRECTORY_NAME
        if not directory.is_dir():
            return
        with os.scandir(directory) as entries:
            files = sorted((each.name, each.inode(), each.stat().st_mtime_ns) for each in entries)
        if files != self._history_files:
            self._history_files = files
            past = history.ConfigurationHistoryStore(directory).read()
            self.note(f"history: {', '.join(f'{each.number} {each.result}' for each in past.entries[-3:])}")
            self.observer.see_history(past)

    # Kills

    def _may_die(self) -> None:
        if self.next_kill is None or not (self._launcher_acts or self._running):
            return
        victim, left = self.next_kill
        self.next_kill = (victim, left - 1) if left else None
        if left:
            return
        self._doomed = victim
        identity = getattr(self._instance(self._running), "identity", None)
        if victim in {MACHINE, LAUNCHER if self._launcher_acts else identity and identity.name}:
            raise ActorKilled

    def _end_launcher(self) -> None:
        self.launcher.is_running = False
        self._inbox.clear()

    def _end_tree(self) -> None:
        for process in self._actors.values():
            self.processes.send(process, signal.SIGKILL)
        self.remove_dead_actors()
        self._base._pendingSends.clear()

    def _reboot(self) -> None:
        self._end_launcher()
        self._end_tree()
        for process in self.processes.alive:
            self.processes.crash(process, signal.SIGKILL)
        for path in self._directory.glob(f"run/{NAME}/agents/*"):
            self.bystander.sees_loss_of_notes(str(path))
        shutil.rmtree(self._directory / "run", ignore_errors=True)
        self._launcher_timer.set(self.clock.now())

    # Programs

    def _spawn(self, spawn: Any, spec: Any, **how: Any) -> WatchedProcess:
        self._starting = spec, how["log_path"]
        return spawn(spec, **how)  # type: ignore[no-any-return]

    def _spawned(self, process: FakeProcess) -> None:
        (spec, log), now = self._starting, self.clock.now()
        process.shares_port = self._shares_ports
        member, program = member_of(process), Program.parse(spec.arguments)
        if role_of(member) in SERVERS:
            serves = program.behavior in {Behavior.GOOD, Behavior.CRASHES_LATE}
            lasts_s = {Behavior.GOOD: None, Behavior.NEVER_SERVES: None, Behavior.CRASHES_LATE: SETTLE_S}
            life_s = lasts_s.get(program.behavior, START_S)
        else:
            serves, life_s = False, JOB_S if role_of(member) == JOB else STEP_S
        run = Run(
            process=process,
            member=member,
            program=program,
            fixed_port=spec.port,
            balancer=self._balancer,
            # On a shared port, the balancer keeps the location.
            offered_at=now if self.processes.listener(spec.port or 0) not in {None, process} else now + OFFER_S,
            serves_at=now + START_S if serves else None,
            ends_at=None if life_s is None else now + life_s,
        )
        if words := _LAST_WORDS.get(program.behavior):
            with log.open("a") as file:
                file.write(words)
        self.note(f"START {run}")
        self.observer.see_start(run)
        self.runs.append(run)
        super()._spawned(process)

    def _signalled(self, process: FakeProcess, number: signal.Signals) -> None:
        super()._signalled(process, number)
        for run in self.alive:
            if run.process is process:
                self.note(f"{number.name} {run}")
                self.observer.see_signal(run)

    def _run_programs(self) -> None:
        now = self.clock.now()
        for run in self.alive:
            if run.serves_at is not None and run.serves_at <= now:
                run.serves_at, self.world.healths[run.process.start_ticks] = None, Health.SERVING
            if run.ends_at is not None and run.ends_at <= now:
                self.note(f"EXIT {run}")
                self.observer.see_exit(run)
                self.processes.exit(run.process, 0 if run.program.is_good else 1)
        times = [at for run in self.alive for at in (run.serves_at, run.ends_at) if at is not None]
        self._program_timer.set(min(times, default=None))
