"""Observes all processes, signals and registrations of the actors, and objects to what must never happen.

An exception inside of an actor would only end that actor. So objections are collected, and raised between two steps.
"""

from __future__ import annotations

import signal
from collections.abc import Iterable, Mapping
from typing import Any

from quaestor_actors.actors.messages.prober import HealthUpdate
from quaestor_actors.actors.messages.registry import AnnounceRegistrations, DeregisterLocations, RegisterLocations
from quaestor_actors.actors.messages.supervision import ActorCrashed
from quaestor_actors.core.agent.state import AgentState
from quaestor_actors.core.member.state import Health
from quaestor_actors.core.member_name import list_member_names
from quaestor_actors.core.probe import ProbeKind
from quaestor_actors.core.spec import AgentSpec, Condition
from quaestor_actors.core.states import MemberState
from quaestor_actors.testing.processes import FakeProcess

Location = tuple[int, int]
"""A port, and the incarnation of the member that serves on it."""


class Bystander:
    """An observer outside of the actors, which knows the events but not the state of any actor."""

    def __init__(self) -> None:
        self.objections: list[str] = []
        self.crashes: list[str] = []
        """The reasons of crashed actors, for tests that expect none."""
        self.has_changed = False
        """Whether there was another configuration, for which a member may have a successor beside it."""
        self._recycled_agents: set[str] = set()
        self.started: list[FakeProcess] = []
        """Every process that was ever started for a member."""
        self._registered: dict[tuple[str, str], set[Location]] = {}
        """The registrations of each agent, by the address of the process that has sent them."""
        self._have_served: set[str] = set()
        """Members that a prober has ever reported as serving."""
        self._last_numbers: dict[str, dict[str, int]] = {}
        """The last recorded incarnation of each member, by state file."""
        self._gates: Mapping[str, Iterable[tuple[AgentSpec, Condition]]] = {}

    def check(self) -> None:
        """Fail if there are objections."""
        assert not self.objections, self.objections

    # Processes

    def sees_start(self, process: FakeProcess) -> None:
        notes, member, number = process.tag.rsplit(" ", 3)[:3]
        others = sum(each.is_alive and member_of(each) == member for each in self.started)
        if others > (self.has_changed or member.rpartition("/")[0] in self._recycled_agents):
            self.objections.append(f"{member} has several processes")
        if int(number) <= self._last_numbers.get(notes, {}).get(member, 0):
            self.objections.append(f"{member} has the number of an earlier incarnation: {number}")
        for other, condition in self._gates.get(member.rpartition("/")[0], ()):
            if not self._has_been(other, condition):
                self.objections.append(f"{member} started before {other.agent_type} was {condition}")
        self.started.append(process)

    def sees_signal(self, sender: str, process: FakeProcess, number: signal.Signals) -> None:
        if not process.tag or process.is_forked:
            return
        _, incarnation, port = process.tag.rsplit(" ", 2)
        owner = member_of(process).rpartition("/")[0]
        has_successor = any(
            each.is_alive
            and each is not process
            and each.tag.endswith(f" {port}")
            and member_of(each) == member_of(process)
            for each in self.started
        )
        if (int(port), int(incarnation)) in self._registered.get((sender, owner), ()) and not has_successor:
            self.objections.append(f"{member_of(process)} gets {number.name} while it can be discovered")

    # Messages

    def sees_message(self, sender: str, message: Any) -> None:
        match message:
            case AnnounceRegistrations() | RegisterLocations():
                found = {(each.location.port, each.incarnation) for each in message.registrations}
                key = sender, message.owner
                before = set() if isinstance(message, AnnounceRegistrations) else self._registered.get(key, set())
                self._registered[key] = before | found
            case DeregisterLocations():
                gone = {(each.location.port, each.incarnation) for each in message.registrations}
                key = sender, message.owner
                self._registered[key] = self._registered.get(key, set()) - gone
            case HealthUpdate():
                self._have_served |= {each.member_id for each in message.changes if each.health is Health.SERVING}
            case ActorCrashed():
                self.crashes.append(message.reason)

    # State files

    def sees_notes(self, path: str, group: AgentState) -> None:
        """Remember the recorded incarnations: no later process may have one of these numbers."""
        numbers = self._last_numbers.setdefault(path, {})
        for name, each in group.members.items():
            waits_for_port = each.state is MemberState.STARTING and each.process is None and not each.foreign
            numbers[name] = max(numbers.get(name, 0), each.incarnation - waits_for_port)

    def sees_loss_of_notes(self, path: str) -> None:
        """Forget the numbers of a removed state file: they may be used again."""
        self._last_numbers.pop(path, None)

    # Gates

    def knows_gates(self, agents: Iterable[AgentSpec]) -> None:
        """Remember the dependencies of each agent. After a reload pass none, as they cannot be checked from outside."""
        known = {each.agent_type: each for each in agents}
        self._recycled_agents |= {
            name for name, each in known.items() if each.recycling.interval_s or each.recycling.memory_bytes
        }
        adopted = {member_of(each).rpartition("/")[0] for each in self.started if each.is_alive}
        self._gates = {
            name: [(known[other], condition) for other, condition in each.depends_on if other in known]
            for name, each in known.items()
            if name not in adopted
        }

    def _has_been(self, agent: AgentSpec, condition: Condition) -> bool:
        """Return whether each member of an agent, taken by itself, has met this condition at some time."""
        have_started = {member_of(each) for each in self.started}
        have = {
            Condition.STARTED: have_started,
            Condition.SERVING: have_started if agent.probe.kind is ProbeKind.NONE else self._have_served,
            Condition.COMPLETED: {member_of(each) for each in self.started if each.ending and each.ending.normal},
        }
        return set(list_member_names(agent.agent_type, agent.process_count)) <= have[condition]


def member_of(process: FakeProcess) -> str:
    """Return the member that a process belongs to, according to its tag."""
    return process.tag.rsplit(" ", 3)[1]
