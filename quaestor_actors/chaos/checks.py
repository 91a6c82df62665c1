"""Pure functions that check the invariants of a chaos run and describe each violation.

A member has at most one process, and the processes that it starts live as long as it does. The balancer keeps
answering, and names only live members. The cluster is healthy again after each step. `chaos.run` also checks that a
stolen port is named in the member's reason, that a valid or invalid configuration disturbs no member, and that the
launcher leaves no process behind. `chaos.sampling` finds leaks.
"""

from __future__ import annotations

import math
from collections import Counter, deque
from collections.abc import Mapping
from dataclasses import dataclass

from quaestor_actors.actors.messages.view import ActorView, TreeView
from quaestor_actors.chaos.plan import FaultTargetRole
from quaestor_actors.chaos.processes import ProcessSnapshot
from quaestor_actors.core.member_name import MemberName, list_member_names
from quaestor_actors.core.spec import AgentSpec, ClusterSpec
from quaestor_actors.core.states import (
    ActorState,
    AgentPhase,
    MemberState,
    StoreConnectionState,
)

DEAD_GRACE_S = 2.0
"""How long the balancer may still hand out a dead member. Milliseconds are usual, but machines get busy."""
RECHECK_AFTER_S = 1.0
"""How long a balancer waits for a report from a location that it has handed out, before it checks it."""
MAX_OUTAGE_S = 5.0
"""How long clients may go without an answer, unless a fault affects the balancer."""


@dataclass(frozen=True, slots=True, kw_only=True)
class DiscoveryAnswer:
    """The balancer's answer to one discovery request. The times are monotonic."""

    asked_at: float
    answered_at: float
    service: str
    ports: frozenset[int]


class StaleAnswerChecker:
    """Checks that the balancer stops handing out a dead or hung member within a grace period.

    It compares the ports in the balancer's answers with snapshots of the cluster's processes. A port counts as dead
    from the first snapshot in which no process has it, until one has it again. Each answer is checked when the next
    snapshot arrives, so that the processes both before and after the answer are known.
    """

    def __init__(self, *, response_timeout_s: float) -> None:
        """The balancer omits a location that does not answer it within `response_timeout_s`."""
        self._hung_grace_s = DEAD_GRACE_S + RECHECK_AFTER_S + response_timeout_s
        self._running: frozenset[int] = frozenset()
        self._dead_since: dict[int, float] = {}
        self._hung_since: dict[int, float] = {}
        self._unchecked: deque[DiscoveryAnswer] = deque()
        self.checked_since = -math.inf
        """The time from which the answers must be correct again after a fault. No grace period starts earlier."""

    def add_answer(self, answer: DiscoveryAnswer) -> None:
        for port in answer.ports - self._running - self._dead_since.keys() - self._hung_since.keys():
            # In no snapshot yet: a new member's port, or one without a process.
            self._dead_since[port] = answer.asked_at
        self._unchecked.append(answer)

    def check(self, snapshot: ProcessSnapshot) -> list[str]:
        """Record a process snapshot, check the answers from before it, and return the violations."""
        members = [each for each in snapshot.processes if each.port is not None]
        running = frozenset(each.port for each in members if each.port and not each.is_stopped)
        hung = frozenset(each.port for each in members if each.port) - running
        for port in self._running - running - hung:
            self._dead_since.setdefault(port, snapshot.taken_at)
        for port in hung:
            self._hung_since.setdefault(port, snapshot.taken_at)
            self._dead_since.pop(port, None)
        for port in self._hung_since.keys() - hung - running:
            self._dead_since.setdefault(port, snapshot.taken_at)
        self._hung_since = {port: at for port, at in self._hung_since.items() if port in hung}
        self._dead_since = {port: at for port, at in self._dead_since.items() if port not in running}
        self._running = running
        violations: list[str] = []
        while self._unchecked and self._unchecked[0].answered_at < snapshot.taken_at:
            violations.extend(self._check_answer(self._unchecked.popleft()))
        return violations

    def _check_answer(self, answer: DiscoveryAnswer) -> list[str]:
        violations = []
        for how, since_by_port, limit_s in (
            ("dead", self._dead_since, DEAD_GRACE_S),
            ("hung", self._hung_since, self._hung_grace_s),
        ):
            for port in answer.ports & since_by_port.keys():
                age_s = answer.asked_at - max(since_by_port[port], self.checked_since)
                if age_s > limit_s:
                    violations.append(
                        f"an answer for {answer.service} names port {port}, which had been {how} for {age_s:.1f} s "
                        f"when the request was sent (allowed: {limit_s:g} s)"
                    )
        return violations


def describe_duplicates(before: ProcessSnapshot, now: ProcessSnapshot) -> list[str]:
    """Describe each member that has several processes in two consecutive snapshots.

    Two snapshots are required so that an old process that is just exiting does not count.
    """
    found = before.find_duplicates()
    lasting = {name: claimants & found.get(name, frozenset()) for name, claimants in now.find_duplicates().items()}
    return [
        f"{name} has {len(claimants)} live processes: pids {', '.join(str(pid) for pid, _ in sorted(claimants))}"
        for name, claimants in lasting.items()
        if len(claimants) > 1
    ]


def list_services(spec: ClusterSpec) -> list[str]:
    """Return the services that clients can ask for."""
    return sorted({service for agent in _list_agents(spec) for service in _registered_as(agent)})


def _list_agents(spec: ClusterSpec) -> list[AgentSpec]:
    return [agent for agent in spec.agents if not agent.is_builtin_balancer]


def _registered_as(agent: AgentSpec) -> tuple[str, ...]:
    return () if agent.exclude_from_registry else agent.service_names


def explain_unhealthy(
    spec: ClusterSpec, tree: TreeView | None, snapshot: ProcessSnapshot, answers: Mapping[str, frozenset[int]] | None
) -> str | None:
    """Return why a cluster is not healthy, or None if it is.

    `tree` is the cluster's own answer, from before the snapshot. `answers` has the latest ports of each service, and
    is None if there is no client.
    """
    if tree is None:
        return "the cluster does not answer"
    return (
        _check_members(spec, tree, snapshot)
        or _check_processes(tree, snapshot)
        or _check_registry(tree)
        or (_check_answers(spec, tree, answers) if answers is not None else None)
    )


def _check_members(spec: ClusterSpec, tree: TreeView, snapshot: ProcessSnapshot) -> str | None:
    # An agent that has done its work has no members.
    done = {each.agent for each in tree.agents if each.phase == AgentPhase.DONE}
    expected = {
        name: agent
        for agent in _list_agents(spec)
        if agent.agent_type not in done
        for name in list_member_names(agent.agent_type, agent.process_count)
    }
    found = {each.member: each for each in tree.members}
    if surplus := found.keys() - expected.keys() - {n for n in found if MemberName.parse(n).agent in done}:
        return f"{', '.join(sorted(surplus))} should not be there"
    for name in expected:
        member, seen = found.get(name), snapshot.find_by_name(name)
        if member is None:
            return f"{name} is missing in the status"
        if member.is_resting:
            continue
        if member.state != MemberState.SERVING:
            return f"{name} is {member.state.replace('_', ' ')}: {member.reason}"
        if seen is None or seen.pid != member.pid or seen.is_stopped:
            return f"{name} should serve as pid {member.pid}, but is {seen or 'not running'}"
    return None


def _check_processes(tree: TreeView, snapshot: ProcessSnapshot) -> str | None:
    counted = Counter(each.name for each in snapshot.processes if each.role is not None)
    if many := [name for name, count in counted.items() if count > 1]:
        return f"{many[0]} runs {counted[many[0]]} times"
    if stopped := [each for each in snapshot.processes if each.is_stopped]:
        return f"{stopped[0]} is stopped"
    for role in (FaultTargetRole.LAUNCHER, FaultTargetRole.ACTOR_SYSTEM):
        if not snapshot.with_role(role):
            return f"the {role} does not run"
    # Until a new launcher has adopted the actors, the parent is init or another subreaper.
    (launcher,) = snapshot.with_role(FaultTargetRole.LAUNCHER)
    (system,) = snapshot.with_role(FaultTargetRole.ACTOR_SYSTEM)
    if system.parent_pid != launcher.pid:
        return f"{system} belongs to pid {system.parent_pid}, not to {launcher}"
    return next((why for actor in tree.actors if (why := _check_actor(actor, snapshot))), None)


def _check_actor(actor: ActorView, snapshot: ProcessSnapshot) -> str | None:
    if actor.state != ActorState.RUNNING:
        return f"{actor.name} is {actor.state.replace('_', ' ')}: {actor.reason}"
    seen = snapshot.find_actor(actor.name)
    if seen is None or seen.pid != actor.pid:
        return f"{actor.name} should be pid {actor.pid}, but is {seen or 'not running'}"
    return None


def _check_registry(tree: TreeView) -> str | None:
    registry = tree.registry
    if registry is None:
        return "the status lacks the registry"
    if registry.store != "memory" and registry.state != StoreConnectionState.FOLLOWING:
        return f"the registry is {registry.state}: {registry.reason}"
    return None


def _check_answers(spec: ClusterSpec, tree: TreeView, answers: Mapping[str, frozenset[int]]) -> str | None:
    for service in list_services(spec):
        agents = {agent.agent_type for agent in _list_agents(spec) if service in _registered_as(agent)}
        members = (each for each in tree.members if each.agent in agents)
        wanted = frozenset(each.port for each in members if each.port)
        if answers.get(service) != wanted:
            found = sorted(answers.get(service, frozenset()))
            return f"clients find {service} at the ports {found}, not at {sorted(wanted)}"
    return None
