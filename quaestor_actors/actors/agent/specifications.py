"""Chooses which version of an agent's settings is used to start, check and register each member.

Several versions may be in use at once. While a change is on trial, some members still have the last good settings.
Also, a process that was started with an older address or certificate must be checked and registered with that one.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path

from quaestor_actors.actors.messages.agent import AgentPlan
from quaestor_actors.actors.messages.prober import ProbePlan, build_probe_plan
from quaestor_actors.adapters.members import start_prerequisites
from quaestor_actors.adapters.records import kept_secrets
from quaestor_actors.core.agent import one_off
from quaestor_actors.core.agent.launch import compute_launch_fingerprints
from quaestor_actors.core.agent.rules import (
    EarlierSpecs,
    build_registrations,
    build_spec_changed_event,
    choose_running_spec,
    forbids_successor,
    remember_specs,
)
from quaestor_actors.core.agent.state import AgentSpecChanged, AgentState
from quaestor_actors.core.hosts.selector import append_host_to_member_name
from quaestor_actors.core.location import Registration
from quaestor_actors.core.member.state import Member, MemberRules, to_member_id
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.core.secrets.secret_values import select_secrets
from quaestor_actors.core.spec import AgentSpec


class Specifications:
    def __init__(self, plan: AgentPlan, runtime_directory: Path) -> None:
        self.runtime_directory = runtime_directory
        self._earlier: EarlierSpecs = {}
        self._without_successor: set[str] = set()
        """The fingerprints of the members whose own settings allow no successor."""
        self._secrets: frozenset[str] = frozenset()
        """Also those of earlier configurations, which a running process may still use."""
        self.apply(plan)

    def apply(self, plan: AgentPlan) -> None:
        previous = None if plan.previous_spec is None else start_prerequisites.locate_executable(plan.previous_spec)
        self.plan = replace(plan, spec=start_prerequisites.locate_executable(plan.spec), previous_spec=previous)
        self._secrets |= select_secrets((*plan.spec.secrets, *(() if previous is None else previous.secrets)))
        self._new = compute_launch_fingerprints(self.plan.spec)
        self._last_good = {} if previous is None else compute_launch_fingerprints(previous)
        self._probe = self._previous_probe = build_probe_plan(self.plan)
        if previous is not None:
            rules = plan.previous_rules or plan.member_rules
            self._previous_probe = build_probe_plan(replace(self.plan, spec=previous, member_rules=rules))

    def remember(self, members: Mapping[str, Member], spec: AgentSpec) -> None:
        """Note the members that run with `spec`, before that is replaced."""
        self._earlier = remember_specs(self._earlier, members, spec)
        names = (name for name, (_, each) in self._earlier.items() if forbids_successor(each))
        self._without_successor = {members[name].fingerprint for name in names}

    def build_event(self, *, scaled_by: str = "") -> AgentSpecChanged:
        plan, previous = self.plan, self.plan.previous_spec
        steps = (plan.spec, previous) if plan.member_rules.is_one_off else ()
        return replace(
            build_spec_changed_event(plan.spec, scaled_by=scaled_by),
            change_number=plan.change,
            last_good=self._last_good if plan.is_new or previous is not None else None,
            previous_ports={} if previous is None else build_spec_changed_event(previous).ports,
            stage=plan.stage,
            is_rollback=plan.is_rollback,
            must_rest=plan.must_rest,
            without_secrets=one_off.strip_secrets(filter(None, steps)),
            moved_states=plan.moved_states,
            released=plan.released,
            stop_reason=plan.stop_reason,
            max_members=plan.max_members,
            has_new_health_check=plan.member_rules.has_health_check and self._probe != self._previous_probe,
        )

    def choose_rules(self, state: AgentState) -> MemberRules:
        """Old processes may allow no successors. So `neverRunTwice` also holds during the change that removes it."""
        old = self._without_successor and self._without_successor.difference(self._new.values())
        is_left = old and any(member.fingerprint in old for member in state.members.values())
        is_alone = is_left or (self.plan.previous_spec is not None and forbids_successor(self.plan.previous_spec))
        return replace(self.plan.member_rules, max_surge=0) if is_alone else self.plan.member_rules

    def choose_next(self, member_id: str, state: AgentState) -> AgentSpec:
        """Return the settings of a member's next process: in a change, the last good ones until it is its turn."""
        name, previous = to_member_id(member_id), self.plan.previous_spec
        successor = state.successors.get(name) if name != member_id else None
        wanted = state.configured.get(name) if successor is None else successor.fingerprint
        return self.plan.spec if previous is None or wanted == self._new.get(name) else previous

    def choose_running(self, member: Member, state: AgentState) -> AgentSpec:
        """Return the settings with which a process is checked, registered and stopped."""
        name, previous = to_member_id(member.member_id), self.plan.previous_spec
        if previous is not None and member.fingerprint != self._new.get(name):
            return choose_running_spec(member, previous, self._last_good, self._earlier)
        if previous is not None and state.trial.keeps_old_health_check and member.member_id == name:
            return previous
        return choose_running_spec(member, self.plan.spec, self._new, self._earlier)

    def choose_probe(self, member: Member, state: AgentState) -> ProbePlan:
        spec = self.choose_running(member, state)
        if spec is self.plan.previous_spec:
            return self._previous_probe
        if spec is self.plan.spec:
            return self._probe
        # The rules are those of the current plan, whose timeout may be too short for the earlier check.
        earlier = build_probe_plan(replace(self.plan, spec=spec))
        return replace(earlier, timeout_s=spec.probe.timeout_s or earlier.timeout_s)

    def list_registrations(self, member: Member, state: AgentState) -> tuple[Registration, ...]:
        """Return those that a process has while it serves. On a shared port, the successor has none of its own."""
        is_successor = member.member_id != to_member_id(member.member_id)
        if self.plan.is_drained or member.port is None or (is_successor and state.shares_port(member)):
            return ()
        registrations = build_registrations(self.choose_running(member, state), member.port, member.incarnation)
        if not self.plan.member_rules.has_queue:
            return registrations
        name = to_member_id(member.member_id)
        releases = {self._new.get(name): self.plan.release, self._last_good.get(name): self.plan.previous_release}
        shown, release = append_host_to_member_name(name, self.plan.host), releases.get(member.fingerprint, "")
        return tuple(replace(each, member=shown, release=release) for each in registrations)

    def find_holder_of_value(self, name: str, spec: AgentSpec, state: AgentState) -> Member | None:
        """Return the member whose process has the item of `memberValues` that the member `name` gets from `spec`.

        If `spec` itself gives both members that item, the other one does not count.
        """
        value = spec.find_member_value(MemberName.parse(name).number)
        current = self._new if spec is self.plan.spec else self._last_good
        for other, member in state.members.items():
            if member.process is not None and other != name and member.fingerprint != current.get(other):
                number = MemberName.parse(other).number
                is_shared = number <= spec.process_count and spec.find_member_value(number) == value
                if not is_shared and self.choose_running(member, state).find_member_value(number) == value:
                    return member
        return None

    def mask_secrets(self, text: str) -> str:
        """For a member's output and the messages of its health check, which reach events and alerts."""
        # A member may read the file of another agent itself, or get a secret from that agent.
        if not text or not (secrets := self._secrets | kept_secrets.read_secret_values(self.runtime_directory)):
            return text
        from quaestor_actors.core.secrets.masking import mask_secrets  # noqa: PLC0415 - many clusters have no secrets

        return mask_secrets(text, secrets)
