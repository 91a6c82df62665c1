"""Starts a floating one-off step only on the host that has its claim. Other agents never import this module."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from quaestor_actors.actors.agent.context import AgentContext
from quaestor_actors.core.agent.launch import build_launch_spec
from quaestor_actors.core.agent.state import Event
from quaestor_actors.core.hosts import floating_step
from quaestor_actors.core.member.state import MemberEvent, SpawnProcess
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.core.spec import AgentSpec


class FloatingStep:
    """Applies `core.hosts.floating_step` to the one member of an agent."""

    def __init__(self, agent: AgentContext) -> None:
        self._agent, self._member = agent, str(MemberName.build(agent.plan.spec.agent_type, 1))
        self.state = floating_step.FloatingOneOffStepState()

    def check_start(self, effect: SpawnProcess, spec: AgentSpec) -> tuple[MemberEvent | None, AgentSpec]:
        """Return what happens instead of a start, if anything, and the specification with the claim's token."""
        plan = self._agent.plan
        self.state, result = floating_step.decide_start(
            self.state,
            plan.step_permission,
            incarnation=effect.incarnation,
            # The last good specification may be one in which the step did not float.
            digest=spec.step_digest or build_launch_spec(spec, 1).fingerprint,
            previous_digest="" if plan.previous_spec is None else plan.previous_spec.step_digest,
        )
        return result, spec if self.state.token is None else replace(spec, numbers=(1,), tokens=(self.state.token,))

    def note_results(self, events: Iterable[Event], now: float) -> None:
        """Call this before the agent's state machine gets the same events."""
        agent = self._agent
        is_step = agent.plan.spec.step_digest or self.state.token is not None
        if is_step and (member := agent.state.members.get(self._member)) is not None:
            self.state = floating_step.apply_events(self.state, member, events, now, agent.rules)

    def drop_unneeded_claim(self) -> None:
        """Or the request for one. Call this after all starts are decided."""
        permission, member = self._agent.plan.step_permission, self._agent.state.members.get(self._member)
        self.state = floating_step.drop_unneeded(self.state, permission, member)
