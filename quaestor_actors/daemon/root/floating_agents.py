"""The floating agents of a root: it passes the coordinator's grants to them, and reports their members back to it."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from thespian.actors import ActorAddress

from quaestor_actors.actors.base import TreeActor
from quaestor_actors.actors.children import Children
from quaestor_actors.actors.messages.agent import AgentChanged, ConfigureAgent
from quaestor_actors.actors.messages.coordinator import ConfigureCoordinator, CoordinationReported
from quaestor_actors.actors.messages.view import CoordinationView, MemberView
from quaestor_actors.adapters.records.term_file import TermFile
from quaestor_actors.core.hosts.floating import applied_by_all, floating_of, granted_to, slots_of
from quaestor_actors.core.hosts.grants import (
    Grant,
    JobRecord,
    Leaving,
    RecordsStored,
    RunningChanged,
    StepAnswer,
    StepNeeds,
    StepRequest,
    StepResult,
    StepsAnswered,
    StepTurn,
)
from quaestor_actors.core.member.state import AT_REST
from quaestor_actors.core.spec import ClusterSpec, Slot
from quaestor_actors.core.tree.child_actors import ActorState
from quaestor_actors.daemon.root.child_plans import COORDINATOR, ChildPlans, agent_name
from quaestor_actors.daemon.root.events import RootEvents

_AT_REST = frozenset(state.value for state in AT_REST)


class FloatingAgents:
    """The floating agents of one root."""

    def __init__(self, owner: TreeActor, plans: ChildPlans, terms: TermFile, events: RootEvents) -> None:
        """Begin with the grant that the coordinator has written down, if it is still valid; else without any."""
        self._owner = owner
        self._events = events
        self._plans = plans
        self._children: Children | None = None
        self._coordinator: ActorAddress | None = None
        remembered = terms.load() if self._agent_types() else None
        is_valid = remembered is not None and owner.outside.boot_clock() < remembered.stops_at
        slots = remembered.granted if remembered is not None and is_valid else {}
        self._grant = Grant(number=0, slots=slots)
        plans.spec = self.applied(plans.spec)
        self._carried_out: dict[str, int] = {}
        """The last grant that each agent has carried out."""
        self._floated: set[str] = set()
        """Agents that float now or floated earlier."""
        self._stored: Mapping[Slot, JobRecord] = {}
        """The records of floating jobs, as the store has them."""
        self._wanted: dict[Slot, JobRecord] = {}
        """The same, as their supervisors want them."""
        self._answers: Mapping[Slot, StepAnswer] = {}
        self._requests: dict[Slot, StepRequest | None] = {}
        self._results: dict[Slot, StepResult] = {}
        """These three of one-off steps. A result stays when its supervisor or its agent goes: the store must get it."""
        self._update_turns()
        self._last_sent: RunningChanged | None = None
        self._is_leaving = False
        self.view: CoordinationView | None = None
        """The last report of the coordinator; None before the first."""

    def set_children(self, children: Children) -> None:
        """Set the root's children, as soon as they exist."""
        self._children = children

    def applied(self, spec: ClusterSpec) -> ClusterSpec:
        """Return a specification with the granted members."""
        return granted_to(spec, self._grant.slots)

    def find_unplaced(self) -> set[str]:
        """Return the agents whose members this host has still to place or to take on, as far as it can know that.

        Another coordinator may be of version 0.2, and then places an agent only when its own host has changed.
        """
        view, host = self.view, self._plans.spec.host
        if view is None or view.trouble or view.coordinator != host:
            return set()
        places = {each.member: each.host for each in view.places} | dict.fromkeys(view.withheld, "")
        return {
            slot.agent
            for agent in floating_of(self._plans.spec)
            for slot in agent.slots
            if places.get(f"{slot.agent}/{slot.number}", host) == host
            and (slot not in self._grant.slots or self._carried_out.get(slot.agent) != self._grant.number)
        }

    def handle(self, message: Any) -> bool:
        """Handle a message of the coordinator; return whether it was one."""
        match message:
            case Grant():
                self._granted(message)
            case RecordsStored():
                before, self._stored = self._stored, message.records
                for slot in (slot for slot, record in self._stored.items() if before.get(slot) != record):
                    self.send_record(slot.agent)
            case StepsAnswered():
                self._answers = message.answers
                self._send_plans(self._update_turns())
            case CoordinationReported():
                self._events.coordination(self.view, message.view)
                self.view = message.view
            case _:
                return False
        return True

    def _granted(self, grant: Grant) -> None:
        if grant.number <= self._grant.number:
            # The last message of a dead coordinator may come late.
            return
        self._grant = grant
        self._plans.grant = grant.number
        self._plans.spec = self.applied(self._plans.spec)
        self._update_turns()
        self._send_plans(self._agent_types())

    def _update_turns(self) -> set[str]:
        """Put the claims and answers of one-off steps into their plans; return the steps whose plans have changed."""
        before, turns = self._plans.turns, {}
        for slot in self._list_steps():
            token, result = self._grant.slots.get(slot), self._results.get(slot)
            token = None if result is not None and result.token == token else token
            digest = "" if token is None else self._grant.digests.get(token, "")
            turns[slot.agent] = StepTurn(token=token, digest=digest, answer=self._answers.get(slot))
        self._plans.turns = turns
        return {name for name, turn in turns.items() if turn != before.get(name)}

    def _send_plans(self, agents: set[str]) -> None:
        for name in agents:
            if (address := self._address(agent_name(name))) is not None:
                plan = self._plans.agent_plan(agent_name(name))
                self._owner.send(address, ConfigureAgent(plan=plan))
                self.send_record(name)

    def send_record(self, agent: str) -> None:
        """Send a floating job its record. Call this after each plan, as it ignores records of other tokens."""
        record, spec = self._stored.get(Slot(agent, 1)), self._plans.agents.get(agent_name(agent))
        if record is not None and spec is not None and spec.job and (address := self._address(agent_name(agent))):
            self._owner.send(address, record)

    def agent_reported(self, message: AgentChanged) -> None:
        """Remember which grant an agent has carried out; a call of `notify_coordinator` follows."""
        agent = message.agent.removeprefix("agent/")
        self._carried_out[agent] = message.grant
        if message.record is not None:
            self._wanted[Slot(agent, 1)] = message.record
        if message.step_request is not None or Slot(agent, 1) in self._requests:
            self._requests[Slot(agent, 1)] = message.step_request
        if message.step_result is not None:
            self._results[Slot(agent, 1)] = message.step_result
            self._update_turns()

    def notify_coordinator(self, members: Mapping[str, MemberView], *, again: bool = False) -> None:
        """Report to the coordinator which floating members run here, if that has changed.

        Args:
            members: the members of all agents.
            again: report in any case, as the coordinator actor is new.
        """
        if self._coordinator is None:
            return
        names = self._agent_types()
        self._floated |= names
        # Members of an agent that is still configured, but no longer floats, need no grant.
        agents = names | (self._floated - {agent.agent_type for agent in self._plans.spec.agents})
        steps = self._list_steps()
        # The member of a one-off step needs no claim while it waits.
        idle = {name for slot in steps if (name := f"{slot.agent}/1") in members and members[name].pid is None}
        up = (name for name, member in members.items() if member.state not in _AT_REST and name not in idle)
        # A supervisor that has stopped starts no member, so it need not confirm the grant.
        confirming = (name for name in names if self._state(agent_name(name)) is not ActorState.STOPPED)
        confirmed = applied_by_all(self._grant.number, confirming, self._carried_out)
        self._wanted = {slot: record for slot, record in self._wanted.items() if slot.agent in names}
        requests = {slot: request for slot in steps if (request := self._requests.get(slot)) is not None}
        needs = StepNeeds(slots=steps, requests=requests, results=dict(self._results))
        report = RunningChanged(running=slots_of(up, agents), grant=confirmed, records=dict(self._wanted), steps=needs)
        # A stopping coordinator needs the report, too: it waits until no floating member runs here.
        is_there = self._state(COORDINATOR) in {ActorState.RUNNING, ActorState.STOPPING}
        if not is_there or (report == self._last_sent and not again):
            return
        self._last_sent = report
        self._owner.send(self._coordinator, report)

    def coordinator_ready(self, coordinator: ActorAddress, members: Mapping[str, MemberView]) -> None:
        """Send a coordinator that has just started what it needs."""
        self._coordinator = coordinator
        if self._is_leaving:
            self._owner.send(coordinator, Leaving())
        self._owner.send(coordinator, ConfigureCoordinator(floating=floating_of(self._plans.spec)))
        self.notify_coordinator(members, again=True)

    def leave(self) -> None:
        """Have the floating members here stopped, so that other hosts can take them over."""
        self._is_leaving = True
        if (coordinator := self._address(COORDINATOR)) is not None:
            self._owner.send(coordinator, Leaving())

    def specification_changed(self, before: ClusterSpec) -> None:
        """Send the coordinator the changes of a new specification, or replace it if the store has changed."""
        spec, coordinator = self._plans.spec, self._address(COORDINATOR)
        if coordinator is None or self._children is None:
            return
        if before.stores[:1] != spec.stores[:1]:
            self._children.replace(COORDINATOR, "its configuration changed")
        elif floating_of(before) != floating_of(spec):
            self._owner.send(coordinator, ConfigureCoordinator(floating=floating_of(spec)))

    def _agent_types(self) -> set[str]:
        return {agent.agent_type for agent in self._plans.spec.agents if agent.floating is not None}

    def _list_steps(self) -> frozenset[Slot]:
        return frozenset(Slot(agent.agent_type, 1) for agent in self._plans.spec.agents if agent.step_digest)

    def _state(self, name: str) -> ActorState | None:
        child = None if self._children is None else self._children.state.children.get(name)
        return None if child is None else child.state

    def _address(self, name: str) -> ActorAddress | None:
        return None if self._children is None else self._children.address(name)
