"""The specifications by which the members of one agent are started, checked and registered.

There may be several. While a change is on trial, some members have the last good one. And a process that was started
with another address or certificate can be reached only there.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path

from quaestor_actors.actors.messages.agent import AgentPlan
from quaestor_actors.actors.messages.prober import ProbePlan, probe_plan_of
from quaestor_actors.adapters.members import start_needs
from quaestor_actors.adapters.records import kept_secrets
from quaestor_actors.core.agent import earlier_specs
from quaestor_actors.core.agent.launch import fingerprints
from quaestor_actors.core.agent.state import Group, MembersReconfigured
from quaestor_actors.core.hosts.floating import reconfigured
from quaestor_actors.core.member.state import Member, MemberRules, own_name
from quaestor_actors.core.secrets.masking import without_values
from quaestor_actors.core.secrets.secret_values import select_secrets
from quaestor_actors.core.spec import AgentSpec


class Specifications:
    """The plan of an agent, and what is still needed of earlier ones."""

    def __init__(self, plan: AgentPlan, directory: Path) -> None:
        """Take the first plan, and the cluster's runtime directory."""
        self._directory = directory
        self._earlier: earlier_specs.EarlierSpecs = {}
        self._alone: set[str] = set()
        """The fingerprints of processes that were started with `neverRunTwice`."""
        self._secrets: frozenset[str] = frozenset()
        """The secrets from `envFile` of all plans so far: a process may have any of them."""
        self.take(plan)

    def take(self, plan: AgentPlan) -> None:
        """Follow a plan from now on; its programs are looked up on this machine."""
        former = None if plan.former is None else start_needs.located(plan.former)
        self.plan = replace(plan, spec=start_needs.located(plan.spec), former=former)
        self._secrets |= select_secrets((*plan.spec.secrets, *(() if former is None else former.secrets)))
        self._fingerprints = fingerprints(self.plan.spec)
        self._former_fingerprints = {} if former is None else fingerprints(former)
        self._probe_plan = self._former_probe_plan = probe_plan_of(self.plan)
        if former is not None:
            rules = plan.former_rules or plan.rules
            self._former_probe_plan = probe_plan_of(replace(self.plan, spec=former, rules=rules))

    def masked(self, text: str) -> str:
        """Return the words of a member or its health check without secrets: reasons go on to events and alerts."""
        # A member may read the file of another agent itself, or get a secret from that agent.
        secrets = self._secrets | kept_secrets.values_in(self._directory) if text else None
        return without_values(text, secrets) if secrets else text

    def remember(self, members: Mapping[str, Member], spec: AgentSpec) -> None:
        """Remember the specification from which members were started, before another one comes."""
        self._earlier = earlier_specs.remembered(self._earlier, members, spec)
        self._alone = {members[name].fingerprint for name, (_, each) in self._earlier.items() if each.never_run_twice}

    def choose_rules(self, group: Group) -> MemberRules:
        """Return the rules of the plan. A change that takes `neverRunTwice` away still starts no successor."""
        former = self.plan.former
        old = (self._alone - {*self._fingerprints.values()}) if self._alone else ()
        is_left = bool(old) and any(member.fingerprint in old for member in group.members.values())
        is_alone = is_left or (former is not None and former.never_run_twice)
        return replace(self.plan.rules, max_surge=0) if is_alone else self.plan.rules

    def reconfiguration(self) -> MembersReconfigured:
        """Return the event by which the agent's group learns of the plan."""
        plan = self.plan
        former: dict[str, str] | None = {} if plan.is_new else None
        return replace(
            reconfigured(plan.spec),
            change=plan.change,
            former=former if plan.former is None else self._former_fingerprints,
            former_ports={} if plan.former is None else reconfigured(plan.former).ports,
            stage=plan.stage,
            released=plan.released,
            stopped=plan.failure,
            most=plan.most,
            has_new_check=plan.rules.probed and self._probe_plan != self._former_probe_plan,
        )

    def to_start(self, member_id: str, group: Group) -> AgentSpec:
        """Return the specification for the next process of a member: the last good one until its turn comes."""
        name = own_name(member_id)
        second = group.beside.get(name) if name != member_id else None
        wanted = group.configured.get(name) if second is None else second.fingerprint
        if self.plan.former is None or wanted == self._fingerprints.get(name):
            return self.plan.spec
        return self.plan.former

    def to_reach(self, member: Member, group: Group) -> AgentSpec:
        """Return the specification by which a member is checked and registered."""
        name, former = own_name(member.member_id), self.plan.former
        if former is not None and member.fingerprint != self._fingerprints.get(name):
            return earlier_specs.spec_to_reach(member, former, self._former_fingerprints, self._earlier)
        if former is not None and group.trial.keeps_former_check and member.member_id == name:
            return former
        return earlier_specs.spec_to_reach(member, self.plan.spec, self._fingerprints, self._earlier)

    def probe_plan(self, member: Member, group: Group) -> ProbePlan:
        """Return how to check a member."""
        spec = self.to_reach(member, group)
        if spec is self.plan.former:
            return self._former_probe_plan
        if spec is self.plan.spec:
            return self._probe_plan
        # The rules are those of the current plan, whose timeout may be too short for the earlier check.
        earlier = probe_plan_of(replace(self.plan, spec=spec))
        return replace(earlier, timeout_s=spec.probe.timeout_s or earlier.timeout_s)
