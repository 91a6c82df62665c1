"""Plans a configuration change: the order of its steps, and the impact of each action.

Every way of making a change uses this module.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Mapping
from dataclasses import field, replace
from typing import Final

from quaestor_actors.core.agent import one_off
from quaestor_actors.core.agent.launch import build_launch_spec
from quaestor_actors.core.agent.rules import explain_why_no_successors, forbids_successor
from quaestor_actors.core.changes import interim, plan, scaling
from quaestor_actors.core.changes.conflicts import MemberConflict, find_conflicts, has_same_program
from quaestor_actors.core.changes.order import AgentDowntimeRisk, build_ordered_change_steps
from quaestor_actors.core.changes.plan import ChangePlan, PlanAction
from quaestor_actors.core.changes.verdict import Canary, ChangeStep, ChangeStepKind, ConfigurationChange, describe_steps
from quaestor_actors.core.member.socket_files import SocketFile, find_named_socket
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.core.probe import ProbeKind, can_distinguish_processes
from quaestor_actors.core.shared_agents import AgentResultCache, list_unshared_agents
from quaestor_actors.core.spec import KEY_VALUE_STORE, LOAD_BALANCER, AgentSpec, ClusterSpec
from quaestor_actors.core.states import (
    PlanActionKind,
)
from quaestor_actors.util.data_classes import dataclass

OVERLAP_IMPACT_TEXT: Final = "two processes run for a moment"
NO_UNDO_IMPACT_TEXT: Final = "a rollback does not undo what it has done"
_NOT_RUN_IMPACT_TEXT: Final = f"it does not run; {NO_UNDO_IMPACT_TEXT}"
_SHARED_PORT_IMPACT_TEXT: Final = (
    f"{OVERLAP_IMPACT_TEXT} on one port, so clients reach the new one before its health check"
)
_DIGEST_LENGTH: Final = 10
_FINGERPRINTS: Final = AgentResultCache(lambda agent: build_launch_spec(replace(agent, tokens=()), 1).fingerprint)


@dataclass(frozen=True, slots=True, kw_only=True)
class RunningMember:
    """The facts about a member on this host that are needed to plan a change."""

    is_stopped: bool = False
    """Whether an operator has stopped the member, or its agent has finished."""
    is_resting: bool = False
    has_completed: bool = False
    is_changed: bool = False
    """Whether the member runs with the configuration that is on trial."""
    port: int | None = None
    """The port of the member's process, which may come from an unfinished change."""
    can_share_port: bool = False
    """Whether the member listens on its fixed port, and a second process can do so, too."""
    socket_files: tuple[SocketFile, ...] = ()
    wanted_sockets: Mapping[str, str] = field(default_factory=dict)
    """For each agent whose new settings name one of `socket_files`, the path of that socket."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PlannedChange:
    """A readable plan, and the steps that the root executes for it."""

    plan: ChangePlan
    steps: tuple[ChangeStep, ...] = ()


def plan_change(
    current: ClusterSpec,
    change: ConfigurationChange | None,
    new: ClusterSpec,
    members: Mapping[str, RunningMember],
    *,
    is_rollback: bool = False,
    canary: Canary | None = None,
) -> PlannedChange:
    """Return the plan by which a running cluster changes to a new specification, or why it refuses.

    Args:
        current: the last specification that the cluster has taken.
        change: the change that brings it; None: it is good.
        new: the next specification.
        members: those of this host, by name.
        is_rollback: the new one was good before, so its one-off steps do not run again.
        canary: how many members get it; None: all.
    """
    new = plan.restore_env_variable_order(current, new)
    is_same, current = (
        new in (current, scaling.undo_scaling(current)),
        _limit_floating_members_to_this_host(current, members),
    )
    direct = plan.build_plan(current, new)
    if direct.refusal is not None:
        return PlannedChange(plan=direct)
    if is_same and not (change is not None and change.failure_reason):
        steps = () if change is None else change.steps
        if canary is not None and any(step.released for step in steps):
            return PlannedChange(
                plan=ChangePlan(refusal="this change cannot have a canary, because it has to stop members early")
            )
        if change is not None and change.canary is not None and canary not in {None, change.canary}:
            detail = f"members of each agent: {change.canary} -> {canary}"
            direct = ChangePlan(
                actions=(
                    *direct.actions,
                    PlanAction(subject=plan.CANARY_ACTION_SUBJECT, verb=PlanActionKind.CHANGE.value, detail=detail),
                )
            )
        return PlannedChange(plan=_add_digest(direct, current, new), steps=steps)
    old = (
        current
        if change is None or change.previous_spec is None
        else _limit_floating_members_to_this_host(change.previous_spec, members)
    )
    undone = () if old is current else direct.actions
    if change is not None and change.canary is None and not change.failure_reason:
        # The change continues while an operator reads the plan, so any of its members may have it by then.
        moving = {name for step in change.steps for name in step.agents}
        names = (name for agent in current.agents if agent.agent_type in moving for name in agent.members)
        members = {**members, **{name: replace(members.get(name, RunningMember()), is_changed=True) for name in names}}
    return plan_change_from_last_good_spec(
        old, new, members, from_trial=undone, is_rollback=is_rollback, is_canary=canary is not None
    )


def plan_change_from_last_good_spec(
    old: ClusterSpec,
    new: ClusterSpec,
    members: Mapping[str, RunningMember],
    *,
    from_trial: Iterable[PlanAction] = (),
    is_rollback: bool = False,
    is_canary: bool = False,
) -> PlannedChange:
    """Return the plan and its steps for a change from the last good configuration to a new one.

    If another change is still unfinished, `from_trial` has the actions that lead from its configuration to the new one.
    """
    planner = _ChangePlanner(old, new, members, is_rollback=is_rollback)
    if is_canary and planner.conflicts:
        first = planner.conflicts[0]
        why = f"{first.member} would have to stop, because {first.reason}"
        return PlannedChange(plan=ChangePlan(refusal=f"this change cannot have a canary: {why}; apply it without one"))
    actions = _add_actions_to_undo_unfinished_change(plan.build_plan(old, new).actions, from_trial, members)
    found = ChangePlan(actions=planner.add_step_and_impact_to_actions(actions), steps=describe_steps(planner.steps))
    return PlannedChange(plan=_add_digest(found, old, new), steps=planner.steps)


def plan_rollback(running: ClusterSpec, failed: ClusterSpec, good: ClusterSpec) -> ChangePlan:
    """Return the plan that rolls back a failed or aborted change. All its actions happen at once.

    `running` is the mix of the `good` and the `failed` configuration that has run during the change.
    """
    one_offs = failed.one_off_steps | good.one_off_steps
    processes = (
        replace(each, verb=PlanActionKind.CHANGE.value, effect=_NOT_RUN_IMPACT_TEXT)
        if each.verb == PlanActionKind.REPLACE and _parse_agent_name(each.subject) in one_offs
        else each
        for each in plan.build_plan(running, good).actions
        if each.verb != PlanActionKind.CHANGE
    )
    return ChangePlan(
        actions=(
            *processes,
            *(each for each in plan.build_plan(failed, good).actions if each.verb == PlanActionKind.CHANGE),
        )
    )


def _limit_floating_members_to_this_host(spec: ClusterSpec, members: Mapping[str, RunningMember]) -> ClusterSpec:
    """Return a copy of the spec in which floating agents have only the members that run on this host.

    The members get dummy fencing tokens, because tokens do not matter for a plan.
    """

    def with_local_members(agent: AgentSpec) -> AgentSpec:
        numbers = tuple(
            n for n in range(1, agent.process_count + 1) if str(MemberName.build(agent.agent_type, n)) in members
        )
        return replace(agent, numbers=numbers, tokens=numbers)

    agents = [each if each.floating is None else with_local_members(each) for each in spec.agents]
    return replace(spec, agents=tuple(agents))


def _add_actions_to_undo_unfinished_change(
    actions: tuple[PlanAction, ...], from_trial: Iterable[PlanAction], members: Mapping[str, RunningMember]
) -> tuple[PlanAction, ...]:
    """Add the actions that undo what an unfinished change has done already."""
    named = {action.subject for action in actions}
    from_trial = tuple(from_trial)
    if not from_trial:
        return actions
    changed = {
        each for name, member in members.items() if member.is_changed for each in (name, _parse_agent_name(name))
    } - named
    return (
        *actions,
        *(each for each in from_trial if each.subject in changed and each.verb != PlanActionKind.CHANGE),
    )


def _add_digest(found: ChangePlan, old: ClusterSpec, new: ClusterSpec) -> ChangePlan:
    # The fingerprints stand for secrets and releases, which neither the files nor the actions show.
    programs = "".join(_FINGERPRINTS.compute_all(new.agents))
    # `core.changes.confirmation` explains the two parts.
    parts = (new.digest, programs), (old.digest, [str(action) for action in found.actions])
    return replace(
        found, digest="-".join(hashlib.sha256(ascii(each).encode()).hexdigest()[:_DIGEST_LENGTH] for each in parts)
    )


def _index_agents_with_members(agents: Iterable[AgentSpec]) -> dict[str, AgentSpec]:
    by_name = interim.index_agents_by_type_name(agents)
    if LOAD_BALANCER in by_name and by_name[LOAD_BALANCER].is_builtin_balancer:
        del by_name[LOAD_BALANCER]
    return by_name


def _get_health_check_defaults(spec: ClusterSpec) -> tuple[float, float]:
    return spec.heartbeat_interval_s, spec.response_timeout_s


def _parse_agent_name(subject: str) -> str:
    return MemberName.parse(subject).agent or subject


class _ChangePlanner:
    """The planner of the steps from the last good specification to a new one."""

    def __init__(
        self, old: ClusterSpec, new: ClusterSpec, members: Mapping[str, RunningMember], *, is_rollback: bool
    ) -> None:
        self._old_spec, self._new_spec, self._members, self._is_rollback = old, new, members, is_rollback
        self._old_agents, self._new_agents = (_index_agents_with_members(each.agents) for each in (old, new))
        self._old_one_off_agent_names, self._one_off_agent_names = old.one_off_steps, new.one_off_steps
        before, after = map(_index_agents_with_members, list_unshared_agents(old.agents, new.agents))
        self._added_agents_on_trial = [
            agent for name, agent in after.items() if name not in before and self._is_on_trial(name)
        ]
        running = {name: members[name] for agent in before.values() for name in agent.members if name in members}
        conflicts = find_conflicts(before, after, {name for name, each in running.items() if each.is_stopped})
        conflicts += [
            MemberConflict(member=name, agent=taker.agent_type, reason=f"{taker.agent_type} needs socket {path}")
            for name, each in running.items()
            for taker in (after.values() if each.socket_files else ())
            if (path := self._find_socket_that_moves(_parse_agent_name(name), each, taker))
        ]
        self.conflicts = [each for each in conflicts if self._is_on_trial(each.agent)]
        self._conflicts_by_subject: dict[str, MemberConflict] = {}
        for each in self.conflicts:
            self._conflicts_by_subject.setdefault(each.member, each)
            self._conflicts_by_subject.setdefault(_parse_agent_name(each.member), each)
        self._agents_with_conflicts = {each.agent for each in self.conflicts}
        affected = {*after, *self._one_off_agent_names, *self._agents_with_conflicts}
        has_new_checks = _get_health_check_defaults(old) != _get_health_check_defaults(new)
        risks = {
            name: risk
            for name in filter(self._is_on_trial, self._new_agents if has_new_checks else affected)
            if (risk := self._assess_agent_downtime_risk(self._new_agents[name])) is not None
        }
        replaced = {
            name
            for name, risk in risks.items()
            if risk is not AgentDowntimeRisk.ONE_OFF and self._replaces_processes(self._new_agents[name])
        }
        # No successor is offered while the registry waits for etcd at its new address.
        first = (KEY_VALUE_STORE,) if old.has_other_hosts != new.has_other_hosts else ()
        self.steps = build_ordered_change_steps(self._new_agents, risks, replaced, self.conflicts, first)
        self._step_by_agent = {
            name: at for at, step in reversed(list(enumerate(self.steps, 1))) for name in step.agents
        }
        self._one_offs_to_run = {name for step in self.steps if step.kind is ChangeStepKind.RUN for name in step.agents}
        self._commit_step_number = len(self.steps) + 1 if self.steps else 0

    def _find_socket_that_moves(self, agent: str, member: RunningMember, taker: AgentSpec) -> str:
        """Return the path of a member's socket that another agent will bind, or "". A proxy only names it."""
        old, earlier = self._old_agents[agent], self._old_agents.get(taker.agent_type)
        if agent in member.wanted_sockets or (earlier and find_named_socket(member.socket_files, earlier.arguments)):
            return ""
        if agent in self._new_agents and not find_named_socket(member.socket_files, old.arguments):
            return ""
        is_renamed = earlier is None and has_same_program(old, taker) and old.arguments == taker.arguments
        kept = (each.path for each in member.socket_files if is_renamed and each.needs_care)
        return member.wanted_sockets.get(taker.agent_type) or next(kept, "")

    # The agents that have something to prove

    def _is_on_trial(self, name: str) -> bool:
        agent = self._new_agents.get(name)
        return agent is not None and not interim.is_agent_changed_without_trial(self._old_agents.get(name), agent)

    def _replaces_processes(self, agent: AgentSpec) -> bool:
        old = self._old_agents.get(agent.agent_type)
        if old is None or old == agent:
            return False
        count = min(old.process_count, agent.process_count)
        before, after = (
            (each.ports[:count], each.member_values[:count], each.floating is None, not each.step_digest)
            for each in (old, agent)
        )
        first, second = (build_launch_spec(replace(each, tokens=(), ports=()), 1) for each in (old, agent))
        return count > 0 and (before != after or first.fingerprint != second.fingerprint)

    def _assess_agent_downtime_risk(self, agent: AgentSpec) -> AgentDowntimeRisk | None:
        name, old = agent.agent_type, self._old_agents.get(agent.agent_type)
        replaces = self._replaces_processes(agent)
        has_new_processes = old is None or replaces or agent.process_count > old.process_count
        if name in self._one_off_agent_names:
            members = [self._members[each] for each in (old or agent).members if each in self._members]
            has_completed = all(each.has_completed or each.is_stopped for each in members)
            is_kept = has_completed and (not has_new_processes or (self._is_rollback and old is not None))
            return None if is_kept else AgentDowntimeRisk.ONE_OFF
        if name in self._agents_with_conflicts or (
            old is not None and replaces and any(map(self._explain_why_member_stops_first, old.members))
        ):
            return AgentDowntimeRisk.GAP
        return (
            AgentDowntimeRisk.NONE
            if has_new_processes or (old is not None and self._has_new_health_check(old, agent))
            else None
        )

    def _has_new_health_check(self, old: AgentSpec, new: AgentSpec) -> bool:
        before, after = (
            (
                agent.probe,
                agent.service_names,
                agent.use_tls,
                agent.tls,
                _get_health_check_defaults(spec),
            )
            for agent, spec in ((old, self._old_spec), (new, self._new_spec))
        )
        return new.probe.kind is not ProbeKind.NONE and before != after

    def _explain_why_member_stops_first(self, member: str) -> str:
        """Return why a member must stop before its new process starts, or "" if it need not.

        It need not if it gets a successor, or is removed.
        """
        name = MemberName.parse(member)
        old, new, number = self._old_agents[name.agent], self._new_agents[name.agent], name.number
        if member in self._conflicts_by_subject:
            return self._conflicts_by_subject[member].reason
        if number > new.process_count:
            return ""
        if forbids_successor(old):
            return explain_why_no_successors(old)
        port = new.ports[number - 1] if new.ports else None
        running = self._members.get(member, RunningMember())
        keeps_port = port is not None and port in {*old.ports[number - 1 : number], running.port}
        is_shared = running.can_share_port and can_distinguish_processes(new.probe, new.environment)
        socket = running.wanted_sockets.get(name.agent)
        return (
            explain_why_no_successors(new)
            or (f"port {port} cannot be shared" if keeps_port and not is_shared else "")
            or (f"socket {socket} cannot be shared" if socket else "")
        )

    # The actions

    def add_step_and_impact_to_actions(self, actions: Iterable[PlanAction]) -> tuple[PlanAction, ...]:
        """Return the actions, each annotated with its step number and impact, sorted by step."""
        actions = tuple(actions)
        starting = {
            _parse_agent_name(each.subject)
            for each in actions
            if each.verb in {PlanActionKind.START, PlanActionKind.REPLACE}
        }
        unfinished = self._one_offs_to_run - starting if actions else set()
        again = [
            PlanAction(subject=name, verb=PlanActionKind.START.value, detail="it has not completed")
            for name in filter(unfinished.__contains__, self._new_agents)
        ]
        old, new = (replace(each, agents=()) for each in (self._old_spec, self._new_spec))
        merged = interim.build_spec_to_run_during_change(new, ConfigurationChange(number=0, previous_spec=old))
        at_once = {each.subject for each in plan.build_plan(old, merged).actions}
        explained = (
            self._add_step_and_impact_to_action(each, is_at_once=each.subject in at_once) for each in (*actions, *again)
        )
        return tuple(sorted(explained, key=lambda each: each.step))

    def _add_step_and_impact_to_action(self, action: PlanAction, *, is_at_once: bool) -> PlanAction:
        name = _parse_agent_name(action.subject)
        if name not in self._old_agents and name not in self._new_agents:
            if (action.subject, action.verb) == ("balancer", PlanActionKind.REPLACE):
                action = replace(action, effect="it restarts, and gives clients no answer meanwhile", has_gap=True)
            return action if is_at_once else replace(action, step=self._commit_step_number)
        if action.verb == PlanActionKind.STOP:
            return self._add_step_and_impact_to_stop(action, name)
        if not self._is_on_trial(name):
            return replace(action, step=self._commit_step_number)
        if name in self._one_off_agent_names and action.verb != PlanActionKind.CHANGE:
            return self._add_step_and_impact_to_one_off(action, name)
        action = replace(action, step=self._step_by_agent.get(name, 0))
        return self._add_impact_to_replacement(action, name) if action.verb == PlanActionKind.REPLACE else action

    def _add_step_and_impact_to_stop(self, action: PlanAction, name: str) -> PlanAction:
        if (conflict := self._conflicts_by_subject.get(action.subject)) is not None:
            effect = f"{conflict.member} stops before the verdict, because {conflict.reason}"
            return replace(action, step=self._step_by_agent[conflict.agent], effect=effect, has_gap=True)
        old, effect = self._old_agents.get(name), ""
        if old is not None and old.job is not None:
            effect = "a run that has begun may finish"
        elif self._is_rollback and name in self._old_one_off_agent_names:
            effect = NO_UNDO_IMPACT_TEXT
        elif old is not None and old.floating is not None:
            effect = "it stops on all hosts when the coordinator has the change"
        elif (
            old is not None
            and name not in self._new_agents
            and old.process_count
            and name not in self._old_one_off_agent_names
        ):
            added = (agent.agent_type for agent in self._added_agents_on_trial if has_same_program(old, agent))
            effect = next((f"{OVERLAP_IMPACT_TEXT}, as {other} starts first" for other in added), "")
        return replace(action, step=self._commit_step_number, effect=effect)

    def _add_step_and_impact_to_one_off(self, action: PlanAction, name: str) -> PlanAction:
        if name not in self._one_offs_to_run:
            return replace(
                action, verb=PlanActionKind.CHANGE.value, step=self._commit_step_number, effect=_NOT_RUN_IMPACT_TEXT
            )
        limit_s = self._new_agents[name].max_run_s or one_off.DEFAULT_ONE_OFF_TIMEOUT_S
        return replace(
            action, step=self._step_by_agent[name], effect=f"must complete within {limit_s:g} s; {NO_UNDO_IMPACT_TEXT}"
        )

    def _add_impact_to_replacement(self, action: PlanAction, name: str) -> PlanAction:
        member, agent = self._members.get(action.subject, RunningMember()), self._new_agents[name]
        if member.is_stopped:
            later = f"{action.detail}; it is stopped, and changes at its next start"
            return replace(action, verb=PlanActionKind.CHANGE.value, detail=later, step=self._commit_step_number)
        if member.has_completed:
            return action
        if member.is_resting:
            return replace(action, effect="it rests, and starts only for the trial or for calls")
        if not (
            why := self._explain_why_member_stops_first(action.subject)
            if name in self._old_agents
            else explain_why_no_successors(agent)
        ):
            is_shared = (
                member.can_share_port
                and member.port == build_launch_spec(agent, MemberName.parse(action.subject).number).port
            )
            return replace(action, effect=_SHARED_PORT_IMPACT_TEXT if is_shared else OVERLAP_IMPACT_TEXT)
        is_only = agent.process_count <= agent.recycling.max_unavailable
        effect = f"stops first, because {why}{'; the agent does not serve meanwhile' if is_only else ''}"
        conflict = self._conflicts_by_subject.get(action.subject)
        if conflict is not None and self._step_by_agent[conflict.agent] > action.step:
            # Its own agent is tried before the one that needs its place.
            effect = f"{OVERLAP_IMPACT_TEXT}; then it {effect}"
        return replace(action, effect=effect, has_gap=True)
