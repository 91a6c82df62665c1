"""The real actors in one process, driven by their own messages: for tests of the inside.

A test that users' terms can express belongs in `tests/scenarios`.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from support.bystander import member_of
from support.simple_system import SimpleSystem

from quaestor_actors.actors.messages.agent import MemberCommand
from quaestor_actors.actors.messages.launcher import ApplyClusterSpec, StartRoot
from quaestor_actors.actors.messages.operator import CommandRequest
from quaestor_actors.actors.messages.status import StatusReply, StatusRequest
from quaestor_actors.actors.messages.supervision import ActorIdentity, ActorStopped, StopActor
from quaestor_actors.actors.messages.view import MemberView, TreeView
from quaestor_actors.core.changes.plan import list_removed_agents
from quaestor_actors.core.location import Registration
from quaestor_actors.core.spec import AgentSpec, BalancerSpec, ClusterSpec, ReceiverSpec, ShutdownAction
from quaestor_actors.daemon.root.root import RootSupervisor
from quaestor_actors.testing.processes import FakeProcess

FIRST_PORT = 5001


class SimpleTree(SimpleSystem):
    """The root with all of its descendants, and a launcher that replaces a lost root."""

    def __init__(self, directory: Path, spec: ClusterSpec, *, seed: int = 0) -> None:
        super().__init__(seed=seed)
        self.spec = spec
        self._removed_agents: tuple[AgentSpec, ...] = ()
        self.directory = directory
        self._requests = 0
        for name in ("agents", "logs"):
            (directory / name).mkdir()
        self.launch()

    def launch(self) -> None:
        """Start the cluster, for the first time or again after it has stopped."""
        self.incarnation = 0
        self._stop: StopActor | None = None
        self._heard_before = len(self.heard)
        self.bystander.knows_gates(self.spec.agents)
        self._start_root()

    def _start_root(self) -> None:
        self.incarnation += 1
        self.root = self.create_actor(RootSupervisor)
        self.send(
            self.root,
            StartRoot(
                identity=ActorIdentity(cluster=self.spec.name, name="root", incarnation=self.incarnation),
                spec=self.spec,
                environment=(),
                state_directory=self.directory / "agents",
                log_directory=self.directory / "logs",
                removed_agents_to_stop=self._removed_agents,
            ),
        )
        if self._stop is not None:
            self.send(self.root, self._stop)

    # The state of the tree

    @property
    def has_stopped(self) -> bool:
        return any(isinstance(message, ActorStopped) for message in self.heard[self._heard_before :])

    def member(self, name: str) -> FakeProcess:
        (process,) = self.members[name]
        return process

    @property
    def discoverable(self) -> dict[int, Registration]:
        """The locations that the newest balancer would offer, by port."""
        return {location.port: each for location, each in self.world.balancers[-1].known.items()}

    @property
    def pids(self) -> dict[str, int]:
        """The pid of each member that has a process. It fails if a member has two."""
        return {name: process.pid for name, (process,) in self.members.items()}

    @property
    def states(self) -> dict[str, str]:
        """The state of each member in the status."""
        return {each.member: each.state for each in self.status().members}

    def starts_of(self, member: str) -> list[FakeProcess]:
        """Return every process that was ever started for a member."""
        return [each for each in self.spawned if member_of(each) == member]

    # Operators

    def status(self) -> TreeView:
        """Ask until a root lives long enough to answer."""
        while True:
            self._requests += 1
            self.send(self.root, StatusRequest(request_id=str(self._requests)))
            self.settle()
            for message in self.heard:
                if isinstance(message, StatusReply) and message.request_id == str(self._requests):
                    return message.tree

    def shown(self, name: str) -> MemberView:
        """Return a member from the status."""
        return next(each for each in self.status().members if each.member == name)

    def command(self, command: MemberCommand, *selectors: str) -> None:
        self._requests += 1
        self.send(self.root, CommandRequest(request_id=str(self._requests), command=command, selectors=selectors))
        self.settle()

    def reload(self, spec: ClusterSpec) -> None:
        self._removed_agents = list_removed_agents(self.spec, spec, self._removed_agents)
        self.spec = spec
        self.bystander.knows_gates(())
        self.bystander.has_changed = True
        self.send(self.root, ApplyClusterSpec(spec=spec))
        self.settle()

    def stop(self, *, force: bool = False) -> None:
        self._stop = StopActor(force=force)
        self.send(self.root, self._stop)
        self.settle()

    def step(self) -> bool:
        """Run one step. The launcher replaces a lost root."""
        happened = super().step()
        if not self.lives(self.root) and not self.has_stopped:
            self._start_root()
            return True
        return happened


def agent(agent_type: str = "Worker", *, count: int = 2, first_port: int = FIRST_PORT, **changes: Any) -> AgentSpec:
    """Return an agent whose members listen on consecutive ports, and end with the cluster."""
    defaults: dict[str, Any] = {
        "executable": "/bin/service",
        "process_count": count,
        "ports": tuple(range(first_port, first_port + count)),
        "service_names": (agent_type,),
        "shutdown_action": ShutdownAction.KILL,
    }
    return AgentSpec(agent_type=agent_type, **(defaults | changes))


def cluster(*agents: AgentSpec, **changes: Any) -> ClusterSpec:
    """Return a cluster of these agents with a balancer."""
    return ClusterSpec(name="hello", agents=agents, **{"balancer": BalancerSpec(), **changes})


def receiver(**changes: Any) -> ReceiverSpec:
    """Return somebody who hears of incidents."""
    return ReceiverSpec(**{"name": "ops", "program": ("/bin/page",), **changes})


@contextmanager
def simple_tree(directory: Path, spec: ClusterSpec, *, seed: int = 0) -> Iterator[SimpleTree]:
    """Run a cluster in this process until the block ends."""
    tree = SimpleTree(directory, spec, seed=seed)
    try:
        yield tree
    finally:
        tree.close()
