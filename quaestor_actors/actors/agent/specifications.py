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
from quaestor_actors.core.agent import earlier_specs, one_off
from quaestor_actors.core.agent.launch import compute_launch_fingerprints
from quaestor_actors.core.agent.rules import (
    build_registrations,
    build_spec_changed_event,
    must_end_before_other_settings_start,
)
from quaestor_actors.core.agent.state import AgentSpecChanged, AgentState
from quaestor_actors.core.location import Registration
from quaestor_actors.core.member.state import MemberRules, SupervisedMember, strip_successor_suffix
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.core.probe import ProbeKind
from quaestor_actors.core.secrets.secret_values import select_secrets
from quaestor_actors.core.spec import AgentSpec


class AgentSpecifications:
    """An agent's current settings, and the older versions with which its running processes were started."""

    def __init__(self, plan: AgentPlan, runtime_directory: Path) -> None:
        """Store the first plan, and the cluster's runtime directory."""
        self.runtime_directory = runtime_directory
        self._earlier_specs: earlier_specs.StartSpecsByMember = {}
        self._launch_hashes_without_successors: set[str] = set()
        """The hashes of the launch settings of the members whose own settings allow no successor."""
        self._secret_values_to_mask: frozenset[str] = frozenset()
        """The secret values from `envFile` that are masked in the members' output.

        They include the values of earlier configurations, because a running process may still use those.
        """
        self.apply_plan(plan)

    def apply_plan(self, plan: AgentPlan) -> None:
        """Make a plan the agent's current one, and locate its executables on this machine."""
        previous = None if plan.previous_spec is None else start_prerequisites.locate_executable(plan.previous_spec)
        self.plan = replace(plan, spec=start_prerequisites.locate_executable(plan.spec), previous_spec=previous)
        self._secret_values_to_mask |= select_secrets(
            (*plan.spec.secrets, *(() if previous is None else previous.secrets))
        )
        self._launch_settings_hashes = compute_launch_fingerprints(self.plan.spec)
        self._last_good_launch_settings_hashes = {} if previous is None else compute_launch_fingerprints(previous)
        self._probe_plan = self._previous_probe_plan = build_probe_plan(self.plan)
        if previous is not None:
            rules = plan.previous_member_rules or plan.member_rules
            self._previous_probe_plan = build_probe_plan(replace(self.plan, spec=previous, member_rules=rules))

    @property
    def may_have_notifying_members(self) -> bool:
        """Whether the current or the last good settings have `probe: notify`."""
        return any(each and each.probe.kind is ProbeKind.NOTIFY for each in (self.plan.spec, self.plan.previous_spec))

    def mask_secrets(self, text: str) -> str:
        """Return a member's output or health check message with its secrets masked.

        Such texts reach events and alerts.
        """
        # A member may read the file of another agent itself, or get a secret from that agent.
        secrets = (
            self._secret_values_to_mask | kept_secrets.read_secret_values(self.runtime_directory) if text else None
        )
        if not secrets:
            return text
        from quaestor_actors.core.secrets.masking import mask_secrets  # noqa: PLC0415 - many clusters have no secrets

        return mask_secrets(text, secrets)

    def remember_spec_of_running_members(self, members: Mapping[str, SupervisedMember], spec: AgentSpec) -> None:
        """Remember the agent settings that the running members were started with, before they are replaced."""
        self._earlier_specs = earlier_specs.collect_start_settings_by_member(self._earlier_specs, members, spec)
        self._launch_hashes_without_successors = {
            members[name].fingerprint
            for name, (_, each) in self._earlier_specs.items()
            if must_end_before_other_settings_start(each)
        }

    def choose_member_rules(self, group: AgentState) -> MemberRules:
        """Return the rules for supervising the agent's members, without successors if the old processes allow none.

        So `neverRunTwice` also applies during the change that removes it.
        """
        previous = self.plan.previous_spec
        old = (
            (self._launch_hashes_without_successors - {*self._launch_settings_hashes.values()})
            if self._launch_hashes_without_successors
            else ()
        )
        is_left = bool(old) and any(member.fingerprint in old for member in group.members.values())
        is_alone = is_left or (previous is not None and must_end_before_other_settings_start(previous))
        return replace(self.plan.member_rules, max_surge=0) if is_alone else self.plan.member_rules

    def build_reconfigured_event(self, *, by: str = "") -> AgentSpecChanged:
        """Build the event that tells the agent's state machine about the agent's new settings.

        `by` is the name of the client that has scaled the agent, or empty.
        """
        plan = self.plan
        previous: dict[str, str] | None = {} if plan.is_new else None
        steps = (plan.spec, plan.previous_spec) if plan.member_rules.is_one_off else ()
        event = replace(
            build_spec_changed_event(plan.spec),
            change_number=plan.change,
            last_good_fingerprints=previous if plan.previous_spec is None else self._last_good_launch_settings_hashes,
            previous_ports={} if plan.previous_spec is None else build_spec_changed_event(plan.previous_spec).ports,
            stage=plan.stage,
            is_rollback=plan.is_rollback,
            fingerprints_without_secrets=one_off.strip_secrets(filter(None, steps)),
            moved_states=plan.moved_states,
            members_stopped_for_conflict=plan.members_to_stop_early,
            change_stop_reason=plan.config_change_failure_reason,
            max_members=plan.max_members_on_new_config,
            has_new_health_check=plan.member_rules.has_health_check and self._probe_plan != self._previous_probe_plan,
        )
        return (
            replace(event, reason_for_added_members=f"added by {by}", reason_for_removed_members=f"removed by {by}")
            if by
            else event
        )

    def select_start_spec(self, member_id: str, group: AgentState) -> AgentSpec:
        """Return the agent settings with which a member's next process is started.

        During a configuration change, these are the last good settings until it is this member's turn to change.
        """
        name = strip_successor_suffix(member_id)
        successor = group.successors.get(name) if name != member_id else None
        wanted = group.configured_fingerprints.get(name) if successor is None else successor.fingerprint
        if self.plan.previous_spec is None or wanted == self._launch_settings_hashes.get(name):
            return self.plan.spec
        return self.plan.previous_spec

    def select_running_member_spec(self, member: SupervisedMember, group: AgentState) -> AgentSpec:
        """Return the version of the agent's settings with which a running member is checked and registered."""
        name, previous = strip_successor_suffix(member.member_id), self.plan.previous_spec
        if previous is not None and member.fingerprint != self._launch_settings_hashes.get(name):
            return earlier_specs.select_spec_for_health_check(
                member, previous, self._last_good_launch_settings_hashes, self._earlier_specs
            )
        if previous is not None and group.trial.keeps_old_health_check and member.member_id == name:
            return previous
        return earlier_specs.select_spec_for_health_check(
            member, self.plan.spec, self._launch_settings_hashes, self._earlier_specs
        )

    def find_holder_of_value(self, name: str, spec: AgentSpec, group: AgentState) -> SupervisedMember | None:
        """Return the member whose process has the item of `memberValues` that the member `name` gets from `spec`.

        Members that `spec` itself gives the same value do not count.
        """
        value = spec.find_member_value(MemberName.parse(name).number)
        current = self._launch_settings_hashes if spec is self.plan.spec else self._last_good_launch_settings_hashes
        for other, member in group.members.items():
            if member.process is not None and other != name and member.fingerprint != current.get(other):
                number = MemberName.parse(other).number
                is_shared = number <= spec.process_count and spec.find_member_value(number) == value
                if not is_shared and self.select_running_member_spec(member, group).find_member_value(number) == value:
                    return member
        return None

    def list_registrations(self, member: SupervisedMember, group: AgentState) -> tuple[Registration, ...]:
        """Return the service registrations that a member's process should have while it serves."""
        if self.plan.is_drained:
            return ()
        is_successor = member.member_id != strip_successor_suffix(member.member_id)
        if member.port is None or (is_successor and group.is_port_shared_within_member(member)):
            # A location has one registration, that of the member itself.
            return ()
        return build_registrations(self.select_running_member_spec(member, group), member.port, member.incarnation)

    def select_probe_plan(self, member: SupervisedMember, group: AgentState) -> ProbePlan:
        """Return the settings for a member's health check."""
        spec = self.select_running_member_spec(member, group)
        if spec is self.plan.previous_spec:
            return self._previous_probe_plan
        if spec is self.plan.spec:
            return self._probe_plan
        # The rules are those of the current plan, whose timeout may be too short for the earlier check.
        earlier = build_probe_plan(replace(self.plan, spec=spec))
        return replace(earlier, timeout_s=spec.probe.timeout_s or earlier.timeout_s)
