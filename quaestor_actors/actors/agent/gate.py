"""Decides whether an agent's members may start: its dependencies are met, and the machine has everything they need.

A missing program or folder is no failed start, which would count. It may appear at any time, so the gate looks for it
until it does.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from quaestor_actors.actors.base import TreeActor
from quaestor_actors.adapters.members import start_needs
from quaestor_actors.core.agent.rolling import outdated
from quaestor_actors.core.agent.state import Event, GateClosed, GateOpened, Group, Phase
from quaestor_actors.core.member.state import Member, MemberState
from quaestor_actors.core.spec import AgentSpec
from quaestor_actors.core.tree.cluster_agents import AgentReport, report_of

WAKE_KEY = "needs"
LOOK_EVERY_S = 2.0


class AgentGate:
    """The gate of one agent; its methods return the events for the agent's group."""

    def __init__(self, owner: TreeActor, *, is_open: bool) -> None:
        """Begin without a look at the machine.

        Args:
            owner: the agent's supervisor, which gets `WAKE_KEY` while something is missing.
            is_open: whether the agent's dependencies are met.
        """
        self._owner = owner
        self._has_dependencies = is_open
        self.missing = ""
        """What this machine lacks, or why the root holds the agent, for people."""
        self._is_lack = False

    @property
    def is_open(self) -> bool:
        """Whether members may start."""
        return self._has_dependencies and not self.missing

    def open(self) -> tuple[Event, ...]:
        """Take in that the agent's dependencies are met."""
        self._has_dependencies = True
        return () if self.missing else (GateOpened(),)

    def look(self, spec: AgentSpec, *, former: AgentSpec | None = None, held: str = "") -> tuple[Event, ...]:
        """Look whether the machine has what a start needs; call this before members may start, and at `WAKE_KEY`.

        During a trial, members may start if the machine has everything for either specification. They never start
        while the root gives a reason in `held`.
        """
        can_go_on = former is not None and not self._owner.outside.make(start_needs.lacking, former)
        lack = "" if can_go_on else self._owner.outside.make(start_needs.lacking, spec)
        before, self.missing = self.missing, lack or held
        self._is_lack = bool(lack)
        self._owner.wake_at(WAKE_KEY, self._owner.outside.clock() + LOOK_EVERY_S if self.missing else None)
        if self.missing == before:
            return ()
        if self.missing:
            self._owner.log.warning("no member of %s can start: %s", spec.agent_type, self.missing)
            return (GateClosed(reason=self.missing),)
        self._owner.log.info("%s has everything that it needs", spec.agent_type)
        return (GateOpened(),) if self._has_dependencies else ()

    def report_of(self, group: Group, *, is_one_off: bool) -> AgentReport:
        """Return the agent's state for the root.

        If only the machine lacks something, the agent counts as running: other agents may depend on members that serve.
        """
        lacks_only_needs = self._has_dependencies and self.missing and group.phase is Phase.WAITING
        report = report_of(replace(group, phase=Phase.RUNNING) if lacks_only_needs else group, is_one_off=is_one_off)
        if not self._is_lack:
            return report
        if group.trial.former and not report.has_processes and not is_one_off:
            # It cannot start with either configuration. A disk that is not mounted must not prevent other changes.
            report = replace(report, finished=group.trial.stage)
        return replace(report, lack=self.missing)

    def explained(self, member: Member, configured: Mapping[str, str]) -> Member:
        """Return a member with a reason that names what is missing, if the member waits for it."""
        if self.missing and member.wanted and member.state in {MemberState.PENDING, MemberState.BACKING_OFF}:
            return replace(member, reason=f"{self.missing}; waiting until this changes")
        if self.missing and outdated({member.member_id: member}, configured):
            return replace(member, reason=f"{member.reason}; not replaced yet, because {self.missing}")
        return member
