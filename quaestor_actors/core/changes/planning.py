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
from quaestor_actors.core.changes.conflicts import Conflict, find_conflicts, has_same_program
from quaestor_actors.core.changes.order import Risk, order_steps
from quaestor_actors.core.changes.plan import ChangePlan, PlanAction
from quaestor_actors.core.changes.verdict import Canary, ChangeStep, ChangeStepKind, ConfigurationChange, describe_steps
from quaestor_actors.core.member.socket_files import SocketFile, find_named_socket
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.core.probe import ProbeKind, can_distinguish_processes
from quaestor_actors.core.shared_agents import AgentResultCache, list_unshared_agents
from quaestor_actors.core.spec import KEY_VALUE_STORE, LOAD_BALANCER, AgentSpec, ClusterSpec
from quaestor_actors.core.states import PlanActionKind
from quaestor_actors.util.data_classes import dataclass

OVERLAP: Final = "two processes run for a moment"
NO_UNDO: Final = "a rollback does not undo what it has done"
_NOT_RUN: Final = f"it does not run; {NO_UNDO}"
_SHARED_PORT: Final = f"{OVERLAP} on one port, so clients reach the new one before its health check"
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
    new = plan.keep_order(current, new)
    is_same = new in (current, scaling.undo_scaling(current))
    current = _on_this_host(current, members)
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
            action = PlanAction(subject=plan.CANARY_ACTION_SUBJECT, verb=PlanActionKind.CHANGE.value, detail=detail)
            direct = ChangePlan(actions=(*direct.actions, action))
        return PlannedChange(plan=_add_digest(direct, current, new), steps=steps)
    old = current if change is None or change.previous_spec is None else _on_this_host(change.previous_spec, members)
    undone = () if old is current else direct.actions
    if change is not None and change.canary is None and not change.failure_reason:
        # The change continues while an operator reads the plan, so any of its members may have it by then.
        moving = {name for step in change.steps for name in step.agents}
        names = (name for agent in current.agents if agent.agent_type in moving for name in agent.members)
        members = {**members, **{name: replace(members.get(name, RunningMember()), is_changed=True) for name in names}}
    return plan_from_good(old, new, members, from_trial=undone, is_rollback=is_rollback, is_canary=canary is not None)


def plan_from_good(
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
    planner = _Planner(old, new, members, is_rollback=is_rollback)
    if is_canary and planner.conflicts:
        first = planner.conflicts[0]
        why = f"{first.member} would have to stop, because {first.reason}"
        return PlannedChange(plan=ChangePlan(refusal=f"this change cannot have a canary: {why}; apply it without one"))
    actions = _add_undoing(plan.build_plan(old, new).actions, from_trial, members)
    found = ChangePlan(actions=planner.explain_all(actions), steps=describe_steps(planner.steps))
    return PlannedChange(plan=_add_digest(found, old, new), steps=planner.steps)


def plan_rollback(running: ClusterSpec, failed: ClusterSpec, good: ClusterSpec) -> ChangePlan:
    """Return the plan that rolls back a failed or aborted change. All its actions happen at once.

    `running` is the mix of the `good` and the `failed` configuration that has run during the change.
    """
    one_offs = failed.one_off_steps | good.one_off_steps
    processes = (
        replace(each, verb=PlanActionKind.CHANGE.value, effect=_NOT_RUN)
        if each.verb == PlanActionKind.REPLACE and _agent_of(each.subject) in one_offs
        else each
        for each in plan.build_plan(running, good).actions
        if each.verb != PlanActionKind.CHANGE
    )
    settings = (each for each in plan.build_plan(failed, good).actions if each.verb == PlanActionKind.CHANGE)
    return ChangePlan(actions=(*processes, *settings))


def _on_this_host(spec: ClusterSpec, members: Mapping[str, RunningMember]) -> ClusterSpec:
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


def _add_undoing(
    actions: tuple[PlanAction, ...], from_trial: Iterable[PlanAction], members: Mapping[str, RunningMember]
) -> tuple[PlanAction, ...]:
    """Add the actions that undo what an unfinished change has done already."""
    named = {action.subject for action in actions}
    from_trial = tuple(from_trial)
    if not from_trial:
        return actions
    changed = {
        each for name, member in members.items() if member.is_changed for each in (name, _agent_of(name))
    } - named
    return (*actions, *(each for each in from_trial if each.subject in changed and each.verb != PlanActionKind.CHANGE))


def _add_digest(found: ChangePlan, old: ClusterSpec, new: ClusterSpec) -> ChangePlan:
    # The fingerprints stand for secrets and releases, which neither the files nor the actions show.
    programs = "".join(_FINGERPRINTS.compute_all(new.agents))
    # `core.changes.confirmation` explains the two parts.
    parts = (new.digest, programs), (old.digest, [str(action) for action in found.actions])
    return replace(
        found, digest="-".join(hashlib.sha256(ascii(each).encode()).hexdigest()[:_DIGEST_LENGTH] for each in parts)
    )


def _index(agents: Iterable[AgentSpec]) -> dict[str, AgentSpec]:
    by_name = interim.index_agents(agents)
    if LOAD_BALANCER in by_name and by_name[LOAD_BALANCER].is_builtin_balancer:
        del by_name[LOAD_BALANCER]
    return by_name


def _check_defaults(spec: ClusterSpec) -> tuple[float, float]:
    return spec.heartbeat_interval_s, spec.response_timeout_s


def _agent_of(subject: str) -> str:
    return MemberName.parse(subject).agent or subject


class _Planner:
    def __init__(
        self, old: ClusterSpec, new: ClusterSpec, members: Mapping[str, RunningMember], *, is_rollback: bool
    ) -> None:
        self._old_spec, self._new_spec, self._members, self._is_rollback = old, new, members, is_rollback
        self._old_agents, self._new_agents = (_index(each.agents) for each in (old, new))
        self._old_one_offs, self._one_offs = old.one_off_steps, new.one_off_steps
        before, after = map(_index, list_unshared_agents(old.agents, new.agents))
        self._added = [agent for name, agent in after.items() if name not in before and self._is_on_trial(name)]
        running = {name: members[name] for agent in before.values() for name in agent.members if name in members}
        conflicts = find_conflicts(before, after, {name for name, each in running.items() if each.is_stopped})
        conflicts += [
            Conflict(member=name, agent=taker.agent_type, reason=f"{taker.agent_type} needs socket {path}")
            for name, each in running.items()
            for taker in (after.values() if each.socket_files else ())
            if (path := self._find_moved_socket(_agent_of(name), each, taker))
        ]
        self.conflicts = [each for each in conflicts if self._is_on_trial(each.agent)]
        self._conflict_of: dict[str, Conflict] = {}
        for each in self.conflicts:
            self._conflict_of.setdefault(each.member, each)
            self._conflict_of.setdefault(_agent_of(each.member), each)
        self._takers = {each.agent for each in self.conflicts}
        affected = {*after, *self._one_offs, *self._takers}
        has_new_checks = _check_defaults(old) != _check_defaults(new)
        risks = {
            name: risk
            for name in filter(self._is_on_trial, self._new_agents if has_new_checks else affected)
            if (risk := self._assess(self._new_agents[name])) is not None
        }
        replaced = {
            name for name, risk in risks.items() if risk is not Risk.ONE_OFF and self._replaces(self._new_agents[name])
        }
        # No successor is offered while the registry waits for etcd at its new address.
        first = (KEY_VALUE_STORE,) if old.has_other_hosts != new.has_other_hosts else ()
        resting = [name for name, agent in self._new_agents.items() if name in risks and self._rests(agent)]
        self.steps = order_steps(self._new_agents, risks, replaced, self.conflicts, first, resting)
        self._step_of = {name: at for at, step in reversed(list(enumerate(self.steps, 1))) for name in step.agents}
        self._to_run = {name for step in self.steps if step.kind is ChangeStepKind.RUN for name in step.agents}
        self._commit = len(self.steps) + 1 if self.steps else 0

    def _find_moved_socket(self, agent: str, member: RunningMember, taker: AgentSpec) -> str:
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
        return agent is not None and not interim.skips_trial(self._old_agents.get(name), agent)

    def _rests(self, agent: AgentSpec) -> bool:
        known = (self._members[each] for each in agent.members if each in self._members)
        return agent.min_process_count == 0 and all(each.is_resting or each.is_stopped for each in known)

    def _replaces(self, agent: AgentSpec) -> bool:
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

    def _assess(self, agent: AgentSpec) -> Risk | None:
        name, old = agent.agent_type, self._old_agents.get(agent.agent_type)
        replaces = self._replaces(agent)
        has_new_processes = old is None or replaces or agent.process_count > old.process_count
        if name in self._one_offs:
            members = [self._members[each] for each in (old or agent).members if each in self._members]
            has_completed = all(each.has_completed or each.is_stopped for each in members)
            is_kept = has_completed and (not has_new_processes or (self._is_rollback and old is not None))
            return None if is_kept else Risk.ONE_OFF
        if name in self._takers or (old is not None and replaces and any(map(self._why_stops_first, old.members))):
            return Risk.GAP
        return Risk.NONE if has_new_processes or (old is not None and self._has_new_check(old, agent)) else None

    def _has_new_check(self, old: AgentSpec, new: AgentSpec) -> bool:
        before, after = (
            (agent.probe, agent.service_names, agent.use_tls, agent.tls, _check_defaults(spec))
            for agent, spec in ((old, self._old_spec), (new, self._new_spec))
        )
        return new.probe.kind is not ProbeKind.NONE and before != after

    def _why_stops_first(self, member: str) -> str:
        """Return why a member must stop before its new process starts, or "" if it need not.

        It need not if it gets a successor, or is removed.
        """
        name = MemberName.parse(member)
        old, new, number = self._old_agents[name.agent], self._new_agents[name.agent], name.number
        if member in self._conflict_of:
            return self._conflict_of[member].reason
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

    def explain_all(self, actions: Iterable[PlanAction]) -> tuple[PlanAction, ...]:
        actions = tuple(actions)
        starting = {
            _agent_of(each.subject) for each in actions if each.verb in {PlanActionKind.START, PlanActionKind.REPLACE}
        }
        unfinished = self._to_run - starting if actions else set()
        again = [
            PlanAction(subject=name, verb=PlanActionKind.START.value, detail="it has not completed")
            for name in filter(unfinished.__contains__, self._new_agents)
        ]
        old, new = (replace(each, agents=()) for each in (self._old_spec, self._new_spec))
        merged = interim.merge(new, ConfigurationChange(number=0, previous_spec=old))
        at_once = {each.subject for each in plan.build_plan(old, merged).actions}
        explained = (self._explain(each, is_at_once=each.subject in at_once) for each in (*actions, *again))
        return tuple(sorted(explained, key=lambda each: each.step))

    def _explain(self, action: PlanAction, *, is_at_once: bool) -> PlanAction:
        name = _agent_of(action.subject)
        if name not in self._old_agents and name not in self._new_agents:
            if (action.subject, action.verb) == ("balancer", PlanActionKind.REPLACE):
                action = replace(action, effect="it restarts, and gives clients no answer meanwhile", has_gap=True)
            return action if is_at_once else replace(action, step=self._commit)
        if action.verb == PlanActionKind.STOP:
            return self._explain_stop(action, name)
        if not self._is_on_trial(name):
            return replace(action, step=self._commit)
        if name in self._one_offs and action.verb != PlanActionKind.CHANGE:
            return self._explain_one_off(action, name)
        action = replace(action, step=self._step_of.get(name, 0))
        return self._explain_replacing(action, name) if action.verb == PlanActionKind.REPLACE else action

    def _explain_stop(self, action: PlanAction, name: str) -> PlanAction:
        if (conflict := self._conflict_of.get(action.subject)) is not None:
            effect = f"{conflict.member} stops before the verdict, because {conflict.reason}"
            return replace(action, step=self._step_of[conflict.agent], effect=effect, has_gap=True)
        old, effect = self._old_agents.get(name), ""
        if old is not None and old.job is not None:
            effect = "a run that has begun may finish"
        elif self._is_rollback and name in self._old_one_offs:
            effect = NO_UNDO
        elif old is not None and old.floating is not None:
            effect = "it stops on all hosts when the coordinator has the change"
        elif old is not None and name not in self._new_agents and old.process_count and name not in self._old_one_offs:
            added = (agent.agent_type for agent in self._added if has_same_program(old, agent))
            effect = next((f"{OVERLAP}, as {other} starts first" for other in added), "")
        return replace(action, step=self._commit, effect=effect)

    def _explain_one_off(self, action: PlanAction, name: str) -> PlanAction:
        if name not in self._to_run:
            return replace(action, verb=PlanActionKind.CHANGE.value, step=self._commit, effect=_NOT_RUN)
        limit_s = self._new_agents[name].max_run_s or one_off.DEFAULT_ONE_OFF_TIMEOUT_S
        return replace(action, step=self._step_of[name], effect=f"must complete within {limit_s:g} s; {NO_UNDO}")

    def _explain_replacing(self, action: PlanAction, name: str) -> PlanAction:
        member, agent = self._members.get(action.subject, RunningMember()), self._new_agents[name]
        if member.is_stopped:
            later = f"{action.detail}; it is stopped, and changes at its next start"
            return replace(action, verb=PlanActionKind.CHANGE.value, detail=later, step=self._commit)
        if member.has_completed:
            return action
        if member.is_resting:
            return replace(action, effect="it rests, and starts only for the trial or for calls")
        why = self._why_stops_first(action.subject) if name in self._old_agents else explain_why_no_successors(agent)
        if not why:
            is_shared = (
                member.can_share_port
                and member.port == build_launch_spec(agent, MemberName.parse(action.subject).number).port
            )
            return replace(action, effect=_SHARED_PORT if is_shared else OVERLAP)
        is_only = agent.process_count <= agent.recycling.max_unavailable
        effect = f"stops first, because {why}{'; the agent does not serve meanwhile' if is_only else ''}"
        conflict = self._conflict_of.get(action.subject)
        if conflict is not None and self._step_of[conflict.agent] > action.step:
            # Its own agent is tried before the one that needs its place.
            effect = f"{OVERLAP}; then it {effect}"
        return replace(action, effect=effect, has_gap=True)
