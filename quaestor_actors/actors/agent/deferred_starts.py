"""Starts an agent's members, and holds back those that must not run beside another process, here or on another host."""

from __future__ import annotations

import signal
from collections.abc import Callable, Iterable
from dataclasses import replace

from quaestor_actors.actors.agent.member_processes import MemberProcesses
from quaestor_actors.actors.agent.member_remains import PATIENCE_S, MemberRemains
from quaestor_actors.actors.agent.specifications import Specifications
from quaestor_actors.actors.outside import Ports
from quaestor_actors.core.agent.launch import fingerprints, launch_spec
from quaestor_actors.core.agent.state import Event, Group, MemberFact
from quaestor_actors.core.hosts import floating_step
from quaestor_actors.core.hosts.floating_step import FloatingStep
from quaestor_actors.core.member.state import EndRemains, Fact, PortHeld, Spawn, SpawnFailed, StartDeferred, own_name
from quaestor_actors.core.spec import AgentSpec


class DeferredStarts:
    """The starts of one agent. They may wait for a port, for the end of remains, or for another host."""

    def __init__(self, specs: Specifications, processes: MemberProcesses, remains: MemberRemains, ports: Ports) -> None:
        """Take the other parts of the supervisor."""
        self._specs = specs
        self._processes = processes
        self._remains = remains
        self._ports = ports
        self._waiting: dict[Spawn, StartDeferred | PortHeld] = {}
        self.step = FloatingStep()

    @property
    def _step_member(self) -> str:
        return f"{self._specs.plan.spec.agent_type}/1"

    def start(self, effect: Spawn, group: Group) -> Fact:
        """Start a member's process, unless it has to wait or is not needed."""
        spec = self._specs.to_start(effect.member_id, group)
        fact: Fact | None = self._await_remains(effect, spec)
        if fact is None and self._specs.plan.spec.step_digest:
            fact = self._take_turn(effect, spec)
            spec = spec if self.step.token is None else replace(spec, numbers=(1,), tokens=(self.step.token,))
        fact = fact or self._processes.spawn(effect, spec, group.everyone if spec.ports else ())
        if isinstance(fact, StartDeferred | PortHeld):
            self._waiting[effect] = fact
        return fact

    @property
    def awaits_port(self) -> bool:
        """Whether `resume` is due from time to time, because nothing reports a port that has become free."""
        return any(isinstance(each, PortHeld) for each in self._waiting.values())

    def end_remains(self, effect: EndRemains) -> None:
        """End what a stopped member has left. With `neverRunTwice` that is worth a search of its own, at once."""
        spec = self._specs.plan.spec
        if spec.never_run_twice and effect.incarnation is None:
            self._signal_remains(effect.member_id, signal.SIGKILL if effect.force else signal.Signals[spec.stop.signal])
        else:
            self._remains.add(effect)

    def _signal_remains(self, member_id: str, number: signal.Signals) -> None:
        for process in self._processes.find_remains(member_id):
            if process.pid not in self._remains.ending:
                self._remains.end_process(member_id, process, number)

    def _await_remains(self, effect: Spawn, spec: AgentSpec) -> StartDeferred | None:
        """End what the member's previous processes have left, if it must never run twice."""
        if not spec.never_run_twice or effect.member_id != own_name(effect.member_id):
            return None
        if not self._remains.ending:
            self._signal_remains(effect.member_id, signal.Signals[spec.stop.signal])
        if not self._remains.ending:
            return None
        waits = f"waits for the end of pid {self._remains.ending[0]}, which its previous process has left"
        return StartDeferred(incarnation=effect.incarnation, reason=waits, patience_s=PATIENCE_S)

    def _take_turn(self, effect: Spawn, spec: AgentSpec) -> Fact | None:
        plan = self._specs.plan
        self.step, fact = floating_step.begin(
            self.step,
            plan.turn,
            incarnation=effect.incarnation,
            # The last good specification may be one in which the step did not float.
            digest=spec.step_digest or launch_spec(spec, 1).fingerprint,
            previous="" if plan.former is None else plan.former.step_digest,
        )
        return fact

    def follow(self, group: Group, events: Iterable[Event], now: float) -> None:
        """Take in events on which the group is about to decide."""
        is_step = self._specs.plan.spec.step_digest or self.step.token is not None
        if is_step and (member := group.members.get(self._step_member)) is not None:
            self.step = floating_step.follow(self.step, member, events, now, self._specs.plan.rules)

    def resume(self, group: Group, start: Callable[[Spawn], MemberFact]) -> list[MemberFact]:
        """Try the waiting starts again by `start`, and return the new facts about them. Call this after decisions."""
        waiting, self._waiting, facts = self._waiting, {}, []
        for effect, before in waiting.items():
            if not self._is_due(effect, group):
                failed = SpawnFailed(incarnation=effect.incarnation, reason=f"not started while it {before.reason}")
                facts.append(MemberFact(member_id=effect.member_id, fact=failed))
            elif isinstance(before, PortHeld) and self._is_taken(effect, group, before.port):
                self._waiting[effect] = before
            elif (found := start(effect)).fact != before:
                facts.append(found)
        if not facts:
            self.step = floating_step.settle(self.step, self._specs.plan.turn, group.members.get(self._step_member))
        return facts

    def _is_taken(self, effect: Spawn, group: Group, port: int) -> bool:
        return self._ports.is_taken(self._specs.to_start(effect.member_id, group).host_name, port)

    def _is_due(self, effect: Spawn, group: Group) -> bool:
        """Return whether a member still waits for this start, and no other specification has come meanwhile."""
        member = group.find(effect.member_id)
        if member is None or not member.is_deferred or member.incarnation != effect.incarnation:
            return False
        return member.fingerprint == fingerprints(self._specs.to_start(effect.member_id, group)).get(
            own_name(effect.member_id)
        )
