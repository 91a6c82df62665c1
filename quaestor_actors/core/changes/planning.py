"""The plan of a change: its steps in their order, and what each action costs. Every way to a change uses it."""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from typing import Final

from quaestor_actors.core.agent import one_off
from quaestor_actors.core.agent.launch import launch_spec
from quaestor_actors.core.agent.rules import explain_no_successor
from quaestor_actors.core.changes import interim, plan, scaling
from quaestor_actors.core.changes.conflicts import Conflict, find_conflicts, has_same_program
from quaestor_actors.core.changes.order import Risk, order_steps
from quaestor_actors.core.changes.plan import Action, Plan
from quaestor_actors.core.changes.verdict import Canary, Change, ChangeStep, StepKind, describe_steps
from quaestor_actors.core.probe import ProbeKind, can_tell_apart
from quaestor_actors.core.spec import AgentSpec, ClusterSpec

TWO_PROCESSES: Final = "two processes run for a moment"
NOT_UNDONE: Final = "a rollback does not undo what it has done"
_NOT_RUN: Final = f"it does not run; {NOT_UNDONE}"
_ON_ONE_PORT: Final = f"{TWO_PROCESSES} on one port, so clients reach the new one before its health check"
_DIGITS: Final = 10


@dataclass(frozen=True, slots=True, kw_only=True)
class RunningMember:
    """What a plan has to know about a member on this host."""

    is_stopped: bool = False
    """An operator has stopped it, or its agent is done."""
    has_completed: bool = False
    is_changed: bool = False
    """It runs with the configuration that is on trial."""
    port: int | None = None
    """That of its process, which may be from an unfinished change."""
    shares_port: bool = False
    """It listens on its fixed port, and a second process can do so, too."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Planned:
    """A plan for people, and its steps for the root."""

    plan: Plan
    steps: tuple[ChangeStep, ...] = ()


def plan_change(
    current: ClusterSpec,
    change: Change | None,
    new: ClusterSpec,
    members: Mapping[str, RunningMember],
    *,
    goes_back: bool = False,
    canary: Canary | None = None,
) -> Planned:
    """Return how a running cluster changes to a specification, or why it refuses.

    Args:
        current: the last specification that the cluster has taken.
        change: the change that brings it; None: it is good.
        new: the next specification.
        members: those of this host, by name.
        goes_back: the new one was good before, so its one-off steps do not run again.
        canary: how many members get it; None: all.
    """
    new = plan.in_former_order(current, new)
    is_same, current = new in (current, scaling.unscale(current)), _place(current, members)
    direct = plan.diff(current, new)
    if direct.refusal is not None:
        return Planned(plan=direct)
    if is_same and not (change is not None and change.failure):
        steps = () if change is None else change.steps
        if canary is not None and any(step.released for step in steps):
            return Planned(plan=Plan(refusal="this change cannot have a canary, because it has to stop members early"))
        if change is not None and change.canary is not None and canary not in {None, change.canary}:
            detail = f"members of each agent: {change.canary} -> {canary}"
            direct = Plan(actions=(*direct.actions, Action(subject=plan.CANARY, verb="change", detail=detail)))
        return Planned(plan=_add_digest(direct, current, new), steps=steps)
    old = current if change is None or change.former is None else _place(change.former, members)
    undone = () if old is current else direct.actions
    if change is not None and change.canary is None and not change.failure:
        # The change goes on while an operator reads the plan, so any of its members may have it by then.
        moving = {name for step in change.steps for name in step.agents}
        names = (name for agent in current.agents if agent.agent_type in moving for name in agent.members)
        members = {**members, **{name: replace(members.get(name, RunningMember()), is_changed=True) for name in names}}
    return plan_steps(old, new, members, from_trial=undone, goes_back=goes_back, is_canary=canary is not None)


def plan_steps(
    old: ClusterSpec,
    new: ClusterSpec,
    members: Mapping[str, RunningMember],
    *,
    from_trial: Iterable[Action] = (),
    goes_back: bool = False,
    is_canary: bool = False,
) -> Planned:
    """Return the plan from the last good specification; `from_trial` leads from an unfinished change instead."""
    planner = _Planner(old, new, members, goes_back=goes_back)
    if is_canary and planner.conflicts:
        first = planner.conflicts[0]
        why = f"{first.member} would have to stop, because {first.reason}"
        return Planned(plan=Plan(refusal=f"this change cannot have a canary: {why}; apply it without one"))
    actions = _with_undone(plan.diff(old, new).actions, from_trial, members)
    found = Plan(actions=planner.explain(actions), steps=describe_steps(planner.steps))
    return Planned(plan=_add_digest(found, old, new), steps=planner.steps)


def plan_return(running: ClusterSpec, failed: ClusterSpec, good: ClusterSpec) -> Plan:
    """Return what happens, all at once, when a change fails or is aborted; `running` is what has run meanwhile."""
    one_offs = failed.one_off_steps | good.one_off_steps
    processes = (
        replace(each, verb="change", effect=_NOT_RUN)
        if each.verb == "replace" and _agent_of(each.subject) in one_offs
        else each
        for each in plan.diff(running, good).actions
        if each.verb != "change"
    )
    return Plan(actions=(*processes, *(each for each in plan.diff(failed, good).actions if each.verb == "change")))


def _place(spec: ClusterSpec, members: Mapping[str, RunningMember]) -> ClusterSpec:
    """Return a specification with the floating members that run here. Their tokens do not matter for a plan."""

    def place(agent: AgentSpec) -> AgentSpec:
        numbers = tuple(n for n in range(1, agent.process_count + 1) if f"{agent.agent_type}/{n}" in members)
        return replace(agent, numbers=numbers, tokens=numbers)

    return replace(spec, agents=tuple(each if each.floating is None else place(each) for each in spec.agents))


def _with_undone(
    actions: tuple[Action, ...], from_trial: Iterable[Action], members: Mapping[str, RunningMember]
) -> tuple[Action, ...]:
    """Add the actions that undo what an unfinished change has done already."""
    named = {action.subject for action in actions}
    changed = {each for name, member in members.items() if member.is_changed for each in (name, _agent_of(name))}
    return (*actions, *(each for each in from_trial if each.subject in changed - named and each.verb != "change"))


def _add_digest(found: Plan, old: ClusterSpec, new: ClusterSpec) -> Plan:
    # The fingerprints stand for secrets and releases, which neither the files nor the actions show.
    programs = [launch_spec(replace(agent, tokens=()), 1).fingerprint for agent in new.agents]
    # `core.changes.confirmation` explains the two parts.
    parts = (new.digest, programs), (old.digest, [str(action) for action in found.actions])
    return replace(found, digest="-".join(hashlib.sha256(ascii(each).encode()).hexdigest()[:_DIGITS] for each in parts))


def _agent_of(subject: str) -> str:
    return subject.rpartition("/")[0] or subject


class _Planner:
    """The steps from the last good specification to a new one."""

    def __init__(
        self, old: ClusterSpec, new: ClusterSpec, members: Mapping[str, RunningMember], *, goes_back: bool
    ) -> None:
        self._old, self._new, self._members, self._goes_back = old, new, members, goes_back
        self._before = interim.by_type(each for each in old.agents if not each.is_builtin_balancer)
        self._after = interim.by_type(each for each in new.agents if not each.is_builtin_balancer)
        self._one_offs = new.one_off_steps
        self._tried = {
            name: agent
            for name, agent in self._after.items()
            if not interim.waits_for_commit(self._before.get(name), agent)
        }
        self.conflicts = [each for each in find_conflicts(self._before, self._after) if each.agent in self._tried]
        self._released: dict[str, Conflict] = {}
        for each in self.conflicts:
            self._released.setdefault(each.member, each)
            self._released.setdefault(_agent_of(each.member), each)
        self._takers = {each.agent for each in self.conflicts}
        risks = {name: risk for name, agent in self._tried.items() if (risk := self._find_risk(agent)) is not None}
        replaced = {
            name for name, risk in risks.items() if risk is not Risk.ONE_OFF and self._replaces(self._after[name])
        }
        self.steps = order_steps(self._after, risks, replaced, self.conflicts)
        self._step_of = {name: at for at, step in reversed(list(enumerate(self.steps, 1))) for name in step.agents}
        self._runs = {name for step in self.steps if step.kind is StepKind.RUN for name in step.agents}
        self._commit = len(self.steps) + 1 if self.steps else 0

    # The agents that have something to prove

    def _replaces(self, agent: AgentSpec) -> bool:
        old = self._before.get(agent.agent_type)
        if old is None or old == agent:
            return False
        count = min(old.process_count, agent.process_count)
        before, after = ((each.ports[:count], each.floating is None, not each.step_digest) for each in (old, agent))
        first, second = (launch_spec(replace(each, tokens=(), ports=()), 1) for each in (old, agent))
        return count > 0 and (before != after or first != second)

    def _find_risk(self, agent: AgentSpec) -> Risk | None:
        name, old = agent.agent_type, self._before.get(agent.agent_type)
        replaces = self._replaces(agent)
        has_new_processes = old is None or replaces or agent.process_count > old.process_count
        if name in self._one_offs:
            members = [self._members[each] for each in (old or agent).members if each in self._members]
            has_completed = all(each.has_completed or each.is_stopped for each in members)
            is_kept = has_completed and (not has_new_processes or (self._goes_back and old is not None))
            return None if is_kept else Risk.ONE_OFF
        if name in self._takers or (old is not None and replaces and any(map(self._explain_gap, old.members))):
            return Risk.GAP
        return Risk.NONE if has_new_processes or (old is not None and self._has_new_check(old, agent)) else None

    def _has_new_check(self, old: AgentSpec, new: AgentSpec) -> bool:
        before, after = (
            (
                agent.probe,
                agent.service_names,
                agent.use_tls,
                agent.tls,
                spec.heartbeat_interval_s,
                spec.response_timeout_s,
            )
            for agent, spec in ((old, self._old), (new, self._new))
        )
        return new.probe.kind is not ProbeKind.NONE and before != after

    def _explain_gap(self, member: str) -> str:
        """Return why a member that gets another process must stop first; empty: it gets a successor, or goes."""
        name, _, digits = member.rpartition("/")
        old, new, number = self._before[name], self._after[name], int(digits)
        if member in self._released:
            return self._released[member].reason
        if number > new.process_count:
            return ""
        if old.never_run_twice:
            return explain_no_successor(old)
        port = new.ports[number - 1] if new.ports else None
        running = self._members.get(member, RunningMember())
        keeps_port = port is not None and port in {*old.ports[number - 1 : number], running.port}
        is_shared = running.shares_port and can_tell_apart(new.probe, new.environment)
        return explain_no_successor(new) or (f"port {port} cannot be shared" if keeps_port and not is_shared else "")

    # The actions

    def explain(self, actions: Iterable[Action]) -> tuple[Action, ...]:
        """Return actions with their steps and effects, in the order of the steps."""
        actions = tuple(actions)
        starting = {_agent_of(each.subject) for each in actions if each.verb in {"start", "replace"}}
        again = [
            Action(subject=name, verb="start", detail="it has not completed")
            for name in self._after
            if actions and name in self._runs - starting
        ]
        merged = interim.merge(self._new, Change(number=0, former=self._old))
        without_agents = (replace(each, agents=()) for each in (self._old, merged))
        at_once = {each.subject for each in plan.diff(*without_agents).actions}
        explained = (self._explain(each, is_at_once=each.subject in at_once) for each in (*actions, *again))
        return tuple(sorted(explained, key=lambda each: each.step))

    def _explain(self, action: Action, *, is_at_once: bool) -> Action:
        name = _agent_of(action.subject)
        if name not in self._before and name not in self._after:
            if (action.subject, action.verb) == ("balancer", "replace"):
                action = replace(action, effect="it restarts, and gives clients no answer meanwhile", has_gap=True)
            return action if is_at_once else replace(action, step=self._commit)
        if action.verb == "stop":
            return self._explain_stop(action, name)
        if name not in self._tried:
            return replace(action, step=self._commit)
        if name in self._one_offs and action.verb != "change":
            return self._explain_one_off(action, name)
        action = replace(action, step=self._step_of.get(name, 0))
        return self._explain_replacement(action, name) if action.verb == "replace" else action

    def _explain_stop(self, action: Action, name: str) -> Action:
        if (conflict := self._released.get(action.subject)) is not None:
            effect = f"{conflict.member} stops before the verdict, because {conflict.reason}"
            return replace(action, step=self._step_of[conflict.agent], effect=effect, has_gap=True)
        old, effect = self._before.get(name), ""
        if old is not None and old.job is not None:
            effect = "a run that has begun may finish"
        elif self._goes_back and name in self._old.one_off_steps:
            effect = NOT_UNDONE
        elif old is not None and old.floating is not None:
            effect = "it stops on all hosts when the coordinator has the change"
        elif old is not None and name not in self._after and old.process_count and name not in self._old.one_off_steps:
            added = (agent for other, agent in self._tried.items() if other not in self._before)
            effect = next(
                (f"{TWO_PROCESSES}, as {a.agent_type} starts first" for a in added if has_same_program(old, a)), ""
            )
        return replace(action, step=self._commit, effect=effect)

    def _explain_one_off(self, action: Action, name: str) -> Action:
        if name not in self._runs:
            return replace(action, verb="change", step=self._commit, effect=_NOT_RUN)
        limit_s = self._after[name].max_run_s or one_off.DEFAULT_LIMIT_S
        return replace(action, step=self._step_of[name], effect=f"must complete within {limit_s:g} s; {NOT_UNDONE}")

    def _explain_replacement(self, action: Action, name: str) -> Action:
        member, agent = self._members.get(action.subject, RunningMember()), self._after[name]
        if member.is_stopped:
            later = f"{action.detail}; it is stopped, and changes at its next start"
            return replace(action, verb="change", detail=later, step=self._commit)
        if member.has_completed:
            return action
        if not (why := self._explain_gap(action.subject) if name in self._before else explain_no_successor(agent)):
            is_shared = (
                member.shares_port and member.port == launch_spec(agent, int(action.subject.rpartition("/")[2])).port
            )
            return replace(action, effect=_ON_ONE_PORT if is_shared else TWO_PROCESSES)
        is_only = agent.process_count <= agent.recycling.max_unavailable
        effect = f"stops first, because {why}{'; no member serves meanwhile' if is_only else ''}"
        conflict = self._released.get(action.subject)
        if conflict is not None and self._step_of[conflict.agent] > action.step:
            # Its own agent is tried before the one that needs its place.
            effect = f"{TWO_PROCESSES}; then it {effect}"
        return replace(action, effect=effect, has_gap=True)
