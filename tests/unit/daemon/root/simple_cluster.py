"""A cluster on the stopped clock, from its files to its processes: the launcher's decisions, all actors, and programs.

Any process can be killed, and the machine rebooted, between any two effects: messages, starts, signals and writes.
"""

from __future__ import annotations

import json
import os
import signal
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial
from itertools import count
from pathlib import Path
from typing import Any, Protocol

from support.bystander import member_of
from support.simple_environment import RecordingBalancer
from support.simple_machine import LAUNCHER, MACHINE, SimpleMachine
from support.simple_system import ActorKilled
from unit.daemon.root.drawn_configurations import JOB, SERVERS, SETTLE_S, Behavior, Program, agent_of, role_of

from quaestor_actors.actors.messages.launcher import TreeChanged
from quaestor_actors.actors.messages.status import StatusRequest
from quaestor_actors.actors.messages.view import TreeView
from quaestor_actors.adapters.members.processes import WatchedProcess
from quaestor_actors.adapters.records import history
from quaestor_actors.core.changes.history import ConfigurationHistory
from quaestor_actors.core.member.state import Health
from quaestor_actors.errors import ConfigError
from quaestor_actors.testing.processes import FakeProcess

NAME = "shop"
AGENTS_FILE = "agents.yml"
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
    ready_at: float | None = None
    """Since when it serves, unless it is ill."""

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
    def disturb(self) -> None: ...


class SimpleCluster(SimpleMachine):
    """A machine whose programs run by themselves. A service manager starts its launcher again after each kill."""

    observer: Observer

    def __init__(self, directory: Path, settings: Mapping[str, object], *, shares_ports: bool, seed: int) -> None:
        super().__init__(directory, seed=seed)
        self.bystander.has_changed = True
        self.world.usual_health = Health.UNREACHABLE
        self.world.withholds = lambda _frontend, registration: self._is_new(registration.location.port)
        self.runs: list[Run] = []
        self.next_kill: tuple[str, int] | None = None
        """One of `VICTIMS`, and how many effects of any process come before its end."""
        self.is_ill: Callable[[Run], bool] = lambda _: False
        """Whether a good program fails at this moment, by its health check or its exit code."""
        self._schemas: dict[str, int] = {}
        """The newest version of each step that has succeeded. As with alembic, older ones refuse its data."""
        self._shares_ports = shares_ports
        self._doomed = ""
        self._request_ids = count()
        self._history_files: list[tuple[str, int, int]] = []
        self._program_timer = self.clock.timer()
        self.processes.spawn = partial(self._spawn, self.processes.spawn)  # type: ignore[method-assign]
        cluster = {"clusterConfig": {"name": NAME, **settings}, "agents": {"LoadBalancer": {}}, "include": AGENTS_FILE}
        self.write(json.dumps(cluster).encode())

    # What users see

    @property
    def alive(self) -> list[Run]:
        """The processes of all members, the oldest first."""
        return [each for each in self.runs if each.process.ending is None]

    def is_healthy(self, run: Run) -> bool:
        return run.process.is_alive and self.world.health_of(run.process) is Health.SERVING

    def list_offered(self) -> set[tuple[str, int]]:
        """Return the services and ports that the newest balancer gives to clients."""
        known = {} if self.balancer is None else self.balancer.known
        return {(location.service_name, location.port) for location in known if not self._is_new(location.port)}

    def _is_new(self, port: int) -> bool:
        # A new balancer checks all locations that it finds before it answers.
        runs = [each for each in self.alive if each.process.port == port]
        return bool(runs) and all(
            self.clock.now() < each.offered_at and each.balancer is self.balancer for each in runs
        )

    def read(self) -> bytes:
        return (self.directory / "conf" / AGENTS_FILE).read_bytes()

    def status(self) -> TreeView | None:
        reply = self.ask(StatusRequest)
        return None if reply is None else reply.tree

    # What users do

    def save(self, content: bytes) -> None:
        self.write(content, AGENTS_FILE)

    def ask(self, request: type, **fields: Any) -> Any:
        """Send the root a request, and return the reply; None: a kill has prevented it."""
        request_id = str(next(self._request_ids))
        self.replies.clear()
        self.send(self.root, request(request_id=request_id, **fields))
        self.settle()
        return next((each for each in self.replies if each.request_id == request_id), None)

    def launch(self) -> None:
        self.observer.see_kill("root")
        super().launch()

    def kill(self, victim: str) -> None:
        """Kill one of `VICTIMS` now."""
        self.observer.see_kill(victim)
        if victim in {MACHINE, LAUNCHER}:
            super().kill(victim)
            delay_s = self.random.choice([0.0, 0.0, 1.0, 4.0]) if victim == LAUNCHER else 0.0
            self._launcher_timer.set(self.clock.now() + delay_s)
        elif victim in self.actors:
            super().kill(victim)

    # Steps

    def step(self) -> bool:
        if not super().step():
            return False
        if self._doomed:
            victim, self._doomed = self._doomed, ""
            self.kill(victim)
        self.observer.see_step()
        return True

    def _look(self) -> None:
        self._run_programs()
        super()._look()

    def _hear(self, message: object) -> None:
        super()._hear(message)
        for each in message.members if isinstance(message, TreeChanged) else ():
            self.note(f"  {each.member} is {each.state}: {each.reason}; {each.beside}")

    def act_as_launcher(self, act: Callable[[], None]) -> None:
        try:
            super().act_as_launcher(act)
        except ConfigError as error:
            self.observer.see_failed_launch(str(error))
        if not self.launcher.is_running:
            self._launcher_timer.set(self.clock.now() + 1.0)
        self._read_history()

    def _read_history(self) -> None:
        directory = self.directory / "log" / NAME / history.HISTORY_DIRECTORY_NAME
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
            balancer=self.balancer,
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
                run.serves_at, run.ready_at = None, now
            if run.ready_at is not None:
                self.world.healths[run.process.start_ticks] = Health.NOT_SERVING if self.is_ill(run) else Health.SERVING
            if run.ends_at is not None and run.ends_at <= now:
                self.note(f"EXIT {run}")
                self.observer.see_exit(run)
                self.processes.exit(run.process, 0 if self._finish(run) else 1)
        times = [at for run in self.alive for at in (run.serves_at, run.ends_at) if at is not None]
        self._program_timer.set(min(times, default=None))

    def _finish(self, run: Run) -> bool:
        """Return whether a program succeeds."""
        if not run.program.is_good or run.role == JOB:
            return run.program.is_good
        if self.is_ill(run) or run.program.version < self._schemas.get(run.role, 0):
            self.observer.disturb()
            return False
        self._schemas[run.role] = run.program.version
        return True
