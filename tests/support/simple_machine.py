"""One machine on the stopped clock: the files of a cluster, the real launcher's decisions, and all actors."""

from __future__ import annotations

import shutil
import signal
from collections import deque
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

from support.bystander import member_of
from support.simple_environment import RecordingBalancer
from support.simple_launcher import SimpleLauncher
from support.simple_system import EXTERNAL, ActorKilled, SimpleSystem

from quaestor_actors.actors.messages.supervision import ActorStopped
from quaestor_actors.core.configuration import CLUSTER_FILE
from quaestor_actors.daemon.root.root import RootSupervisor

LAUNCHER, MACHINE = "launcher", "machine"


class SimpleMachine(SimpleSystem):
    """The launcher takes its steps between those of the actors, and replaces a lost root."""

    def __init__(self, directory: Path, *, seed: int) -> None:
        """Use `conf`, `run` and `log` in a directory. Nothing runs yet."""
        super().__init__(seed=seed)
        self.directory = directory
        self.log: list[str] = []
        """The launcher's lines, and what else the reader of a failure needs."""
        self.replies: deque[Any] = deque()
        """The answers to commands that nobody has taken yet."""
        self.requests: list[str] = []
        """The classes of all requests that commands have sent."""
        self.root: Any = None
        self.launcher = SimpleLauncher(
            directory, clock=self.clock.now, ports=self.processes, send=self._send_to_root, say=self.note
        )
        self._began_at = self.clock.now()
        self._inbox: deque[Any] = deque()
        self._launcher_acts = False
        self._launcher_timer = self.clock.timer()
        (directory / "conf").mkdir()

    def close(self) -> None:
        self.launcher.close()
        super().close()

    def note(self, text: str) -> None:
        self.log.append(f"{self.clock.now() - self._began_at:7.2f} {text}")

    @property
    def balancer(self) -> RecordingBalancer | None:
        """The newest one."""
        return self.world.balancers[-1] if self.world.balancers else None

    def write(self, content: bytes, name: str = CLUSTER_FILE) -> None:
        """Save a file of the configuration."""
        new = self.directory / "conf" / ".new"
        new.write_bytes(content)
        new.replace(new.with_name(name))
        if self.launcher.is_running:
            self.act_as_launcher(self.launcher.end_rest)

    def launch(self) -> None:
        """Start a launcher. It ends the tree of a killed one."""
        self.note("a launcher starts")
        self._end_tree()
        self.act_as_launcher(self._start_launcher)

    def kill(self, victim: str) -> None:
        """Kill an actor or the launcher, or cut the machine's power."""
        self.note(f"KILLED: {victim}")
        if victim == MACHINE:
            self._cut_power()
        elif victim == LAUNCHER:
            self._end_launcher()
        else:
            super().kill(victim)

    # Steps

    def step(self) -> bool:
        """Let an actor or the launcher take one step."""
        is_due = bool(self._inbox) or self._launcher_timer.is_due
        if (is_due and self.random.random() < 1 / 4) or not super().step():
            if not is_due and not self._has_lost_root():
                return False
            self.steps += 1
            self._step_launcher()
        heard = getattr(self._base.actorRegistry[EXTERNAL].instance, "responses", [])
        for message in heard:
            self._hear(message)
        heard.clear()
        return True

    def _hear(self, message: object) -> None:
        if hasattr(message, "request_id"):
            self.replies.append(message)
        elif self.launcher.is_running:
            self._inbox.append(message)

    def _has_lost_root(self) -> bool:
        is_gone = self.launcher.is_running and not self.lives(self.root)
        return is_gone and not any(isinstance(each, ActorStopped) for each in self._inbox)

    def _step_launcher(self) -> None:
        if not self.launcher.is_running:
            self.launch()
        elif self._has_lost_root():
            self._inbox.clear()
            self.act_as_launcher(self._start_root)
        elif self._inbox:
            self.act_as_launcher(partial(self.launcher.handle, self._inbox.popleft()))
        else:
            self.act_as_launcher(self.launcher.tick)

    def act_as_launcher(self, act: Callable[[], None]) -> None:
        self._launcher_acts = True
        try:
            act()
        except ActorKilled:
            self.note("the launcher ends in the middle of a step")
        finally:
            self._launcher_acts = False
        if self.launcher.is_running:
            self._launcher_timer.set(self.launcher.wake_at)
        else:
            self._end_launcher()

    def _start_launcher(self) -> None:
        self.launcher.start({member_of(each).rpartition("/")[0] for each in self.spawned if each.is_alive})
        self._start_root()

    def _start_root(self) -> None:
        self._may_die()
        self.root = self.create_actor(RootSupervisor)
        for message in self.launcher.start_root():
            self.send(self.root, message)

    def _send_to_root(self, message: object) -> None:
        self._may_die()
        self.send(self.root, message)

    # Kills

    def _end_launcher(self) -> None:
        self.launcher.is_running = False
        self._inbox.clear()
        self._launcher_timer.set(None)

    def _end_tree(self) -> None:
        for process in self._actors.values():
            self.processes.send(process, signal.SIGKILL)
        self.remove_dead_actors()
        self._base._pendingSends.clear()

    def _cut_power(self) -> None:
        self._end_launcher()
        self._end_tree()
        for process in self.processes.alive:
            self.processes.crash(process, signal.SIGKILL)
        for path in self.directory.glob("run/*/agents/*"):
            self.bystander.sees_loss_of_notes(str(path))
        shutil.rmtree(self.directory / "run", ignore_errors=True)
