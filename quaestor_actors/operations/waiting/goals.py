"""Pure functions that define the states a command waits for, and check whether members reach them."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from enum import StrEnum
from typing import TYPE_CHECKING, assert_never

from quaestor_actors.actors.messages.view import UNKNOWN_MEMBER_STATE
from quaestor_actors.core.hosts.selector import append_host_to_member_name
from quaestor_actors.core.job.formatting import summarize_run
from quaestor_actors.core.job.record import JobRunOutcome
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.core.states import AgentPhase, DisplayState, HostConnectionState, MemberState, PlanActionKind
from quaestor_actors.operations.views.next_step import describe_next_step
from quaestor_actors.operations.views.status import choose_summary_state, sort_members
from quaestor_actors.operations.views.text import escape_unprintable, format_state
from quaestor_actors.util.data_classes import dataclass

if TYPE_CHECKING:
    from quaestor_actors.actors.messages.view import AgentView, HostView, JobView, MemberView, TreeView
    from quaestor_actors.core.changes.plan import ChangePlan, PlanAction
    from quaestor_actors.core.spec import AgentSpec, ClusterSpec


class WantedState(StrEnum):
    """The state to which a command wants to bring a member."""

    SERVING = "serving"
    STOPPED = "stopped"
    RESTARTED = "restarted"
    """The member has a new process that is serving or drained."""
    DRAINED = "drained"
    """The member gets no new requests and has no known requests in progress."""
    REPLACED = "replaced"
    """The member runs as configured, with a new process if necessary."""
    GONE = "gone"
    """The member is no longer configured, and has ended."""
    RAN = "ran"
    """The job's run that an operator requested has succeeded."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberGoal:
    """The state that a command waits for one member to reach, and how the member was before the command."""

    member: str
    outcome: WantedState
    host: str = ""
    """Empty for this host."""
    state_before: str | None = None
    """None if the member did not exist."""
    incarnation: int = 0
    rolling_restarts: int | None = None
    """Of its agent, if the command is a rolling restart. It shows whether one that was aborted is the command's own."""
    is_trial_over: bool = False
    """After the trial of its change, the goal depends only on the member's state, and needs no new process."""
    last_run: int = 0

    @property
    def name(self) -> str:
        return append_host_to_member_name(self.member, self.host)


class GoalProgress(StrEnum):
    REACHED = "reached"
    OPEN = "open"
    FAILED = "failed"
    """The member will not reach the wanted state without an operator's help."""


@dataclass(frozen=True, slots=True, kw_only=True)
class GoalCheckResult:
    goal: MemberGoal
    progress: GoalProgress
    state: str
    reason: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class WaitBlocker:
    """A member or a host for which a command still waits."""

    name: str
    state: str
    reason: str
    next_step: str = ""
    """What the cluster will do next about it."""


UP_STATES = frozenset({MemberState.SERVING, MemberState.DRAINED})
STOPPED_STATES = frozenset({MemberState.STOPPED, MemberState.FAILED})
_STOPPING_STATES = frozenset({MemberState.DRAINING, MemberState.STOPPING})


def build_goals(
    tree: TreeView, members: Iterable[str], outcome: WantedState, *, host: str = "", is_rolling: bool = False
) -> tuple[MemberGoal, ...]:
    """`tree` is what the host shows before the command. `is_rolling` is for a rolling restart, which may be aborted."""
    known = {member.member: member for member in tree.members}
    rolling = {agent.agent: agent.rolling_restarts for agent in tree.agents} if is_rolling else {}
    found = []
    for name in members:
        restarts = rolling.get(MemberName.parse(name).agent)
        goal = MemberGoal(member=name, outcome=outcome, host=host, rolling_restarts=restarts)
        if (member := known.get(name)) is not None:
            last_run = member.job.runs[-1].number if member.job is not None and member.job.runs else 0
            goal = replace(goal, state_before=member.state, incarnation=member.incarnation, last_run=last_run)
        found.append(goal)
    return tuple(found)


def build_plan_goals(plan: ChangePlan, spec: ClusterSpec, tree: TreeView, *, host: str = "") -> tuple[MemberGoal, ...]:
    """Return a goal for each member that the plan changes, or that still waits for an earlier replacement.

    `tree` is what the host shows before the changes, and `spec` the configuration after them.
    """
    outcomes: dict[str, WantedState] = {
        name: WantedState.REPLACED for agent in tree.agents for name in agent.to_replace
    }
    current: dict[str, list[str]] = {}
    for member in sort_members(tree):
        current.setdefault(member.agent, []).append(member.member)
    configured = {agent.agent_type: agent for agent in spec.agents}
    for action in plan.actions:
        outcomes.update(_derive_states(action, configured, current))
    # A member that was stopped by hand is not replaced. The root of an earlier version plans that all the same.
    stopped = {
        each.member
        for each in tree.members
        if each.state == MemberState.STOPPED and not (each.completed or each.is_spare)
    }
    wanted = (name for name, outcome in outcomes.items() if outcome is not WantedState.RESTARTED or name not in stopped)
    goals = build_goals(tree, wanted, WantedState.REPLACED, host=host)
    return tuple(replace(goal, outcome=outcomes[goal.member]) for goal in goals)


def _derive_states(
    action: PlanAction, configured: Mapping[str, AgentSpec], current: Mapping[str, Sequence[str]]
) -> dict[str, WantedState]:
    states_by_action: dict[str, WantedState] = {
        PlanActionKind.START: WantedState.REPLACED,
        PlanActionKind.REPLACE: WantedState.RESTARTED,
        PlanActionKind.STOP: WantedState.GONE,
    }
    outcome = states_by_action.get(action.verb)
    if outcome is None:
        return {}
    if "/" in action.subject:
        return {action.subject: outcome}
    if outcome is WantedState.GONE:
        return dict.fromkeys(current.get(action.subject, ()), outcome)
    return dict.fromkeys(configured[action.subject].members, outcome) if action.subject in configured else {}


def check_goals(hosts: Iterable[HostView], goals: Sequence[MemberGoal]) -> list[GoalCheckResult]:
    """All goals on a host that does not answer are open."""
    found: list[GoalCheckResult] = []
    for host in hosts:
        on_this_host = [goal for goal in goals if goal.host == host.name]
        if host.is_current and host.tree is not None:
            found += _check_host(host.tree, on_this_host)
        else:
            state = (
                ""
                if host.state in {HostConnectionState.JOINED, HostConnectionState.HERE}
                else f" is {format_state(host.state)}"
            )
            why = f"{host.name}{state}: {host.reason}"
            found += [
                GoalCheckResult(goal=goal, progress=GoalProgress.OPEN, state=UNKNOWN_MEMBER_STATE, reason=why)
                for goal in on_this_host
            ]
    return found


def _check_host(tree: TreeView, goals: Iterable[MemberGoal]) -> list[GoalCheckResult]:
    known = {member.member: member for member in tree.members}
    agents = {agent.agent: agent for agent in tree.agents}
    found = []
    for goal in goals:
        agent = agents.get(MemberName.parse(goal.member).agent)
        state = _check_goal(goal, known.get(goal.member), agent)
        if goal.is_trial_over and goal.member not in known and MemberName.parse(goal.member).agent in tree.scaled:
            # An operator has scaled it away meanwhile.
            continue
        if goal.rolling_restarts is not None and agent is not None and state.progress is GoalProgress.OPEN:
            has_aborted = agent.aborted and agent.rolling_restarts > goal.rolling_restarts
            if has_aborted:
                state = replace(state, progress=GoalProgress.FAILED, reason=agent.aborted)
        found.append(state)
    return found


def _check_goal(goal: MemberGoal, member: MemberView | None, agent: AgentView | None) -> GoalCheckResult:
    if member is None:
        return _check_missing(goal, agent)
    if member.state == UNKNOWN_MEMBER_STATE:
        return GoalCheckResult(goal=goal, progress=GoalProgress.OPEN, state=UNKNOWN_MEMBER_STATE, reason=member.reason)
    if member.job is not None and goal.outcome is not WantedState.GONE and not goal.is_trial_over:
        return _check_job(goal, member, member.job)
    # The run of a removed job may finish, however long that takes.
    is_final = goal.is_trial_over and (goal.outcome is not WantedState.GONE or member.job is not None)
    progress = _judge_after_trial(goal, member, agent) if is_final else _judge_state(goal, member, agent)
    is_tried = (
        agent is not None
        and agent.is_one_off
        and agent.affected
        and goal.outcome in {WantedState.RESTARTED, WantedState.REPLACED}
    )
    if is_tried and (member.state in UP_STATES or (member.completed and member.failed_at is not None)):
        # A change needs the step to end, and the verdict reports its failure.
        progress = GoalProgress.OPEN
    return GoalCheckResult(goal=goal, progress=progress, state=choose_summary_state(member), reason=member.reason)


def _check_job(goal: MemberGoal, member: MemberView, job: JobView) -> GoalCheckResult:
    """A job counts as stopped when it is paused and no run is left, and as serving while its schedule is active."""
    state = GoalCheckResult(
        goal=goal, progress=GoalProgress.OPEN, state=choose_summary_state(member), reason=member.reason
    )
    if goal.outcome is WantedState.RAN:
        run = next((run for run in job.runs if run.number > goal.last_run and run.due_at is None), None)
        if run is None or run.outcome == JobRunOutcome.RUNNING:
            return state
        progress = GoalProgress.REACHED if run.outcome == JobRunOutcome.SUCCEEDED else GoalProgress.FAILED
        return GoalCheckResult(goal=goal, progress=progress, state=run.outcome, reason=summarize_run(run))
    is_open = {
        WantedState.STOPPED: not job.paused or member.state not in STOPPED_STATES,
        WantedState.SERVING: job.paused,
        WantedState.RESTARTED: job.paused,
    }
    return state if is_open.get(goal.outcome) else replace(state, progress=GoalProgress.REACHED)


def _check_missing(goal: MemberGoal, agent: AgentView | None) -> GoalCheckResult:
    # A member that a settled change has lost was removed by it, or has moved to another host.
    is_removed = goal.is_trial_over and goal.state_before is not None
    if goal.outcome in {WantedState.STOPPED, WantedState.GONE} or is_removed:
        return GoalCheckResult(goal=goal, progress=GoalProgress.REACHED, state=DisplayState.NOT_THERE.value)
    # An agent that runs has reported all its members; before that, one may be missing here. A rolling restart has no
    # time limit, so it must not wait for a member that never comes back.
    is_complete = agent is None or agent.phase == AgentPhase.RUNNING
    has_no_limit = goal.rolling_restarts is not None or goal.outcome is WantedState.RAN
    if has_no_limit and goal.state_before is not None and is_complete:
        gone = "it was here, and has moved to another host or is no longer configured"
        return GoalCheckResult(goal=goal, progress=GoalProgress.FAILED, state=DisplayState.GONE.value, reason=gone)
    return GoalCheckResult(goal=goal, progress=GoalProgress.OPEN, state=DisplayState.NOT_THERE.value)


def _judge_state(  # noqa: C901 - a table
    goal: MemberGoal, member: MemberView, agent: AgentView | None
) -> GoalProgress:
    """A member that has completed its work counts as serving."""
    has_new_process = member.incarnation > goal.incarnation
    has_changed = has_new_process or goal.state_before not in {member.state, UNKNOWN_MEMBER_STATE}
    match goal.outcome:
        case WantedState.GONE:
            return GoalProgress.OPEN
        case WantedState.RAN:
            # It is no job any more.
            return GoalProgress.FAILED
        case WantedState.STOPPED:
            return GoalProgress.REACHED if member.state in STOPPED_STATES and not member.is_spare else GoalProgress.OPEN
        case WantedState.DRAINED:
            is_out = member.drained is not None and member.state != MemberState.SERVING and not member.awaits_idle
            return GoalProgress.REACHED if is_out else GoalProgress.OPEN
        case _ if member.is_resting:
            # Only `start` wakes it.
            is_awaited = goal.outcome is WantedState.SERVING and not has_changed
            return GoalProgress.OPEN if is_awaited else GoalProgress.REACHED
        case WantedState.SERVING:
            is_reached = member.state == MemberState.SERVING or (member.completed and has_changed)
        case WantedState.RESTARTED:
            # The end of its previous process may cost it its Unix socket.
            is_pending = bool(member.beside) and agent is not None and member.member in agent.to_replace
            is_up = member.state in UP_STATES or member.completed
            is_reached = is_up and has_new_process and not is_pending
        case WantedState.REPLACED:
            is_pending = agent is None or member.member in agent.to_replace
            # A member that was stopped by hand stays stopped.
            is_as_before = member.state == goal.state_before == MemberState.STOPPED
            is_reached = not is_pending and (member.state in UP_STATES or member.completed or is_as_before)
        case _:
            assert_never(goal.outcome)
    if is_reached:
        return GoalProgress.REACHED
    if goal.outcome is WantedState.RESTARTED and member.completed and not has_new_process:
        # Its job has ended since the command, which starts it again.
        return GoalProgress.OPEN
    return GoalProgress.FAILED if member.state in STOPPED_STATES and has_changed else GoalProgress.OPEN


def _judge_after_trial(goal: MemberGoal, member: MemberView, agent: AgentView | None) -> GoalProgress:
    """The goal is reached if the member runs as configured."""
    # An agent that is no longer configured is not listed.
    if agent is None or member.member in agent.to_replace:
        return GoalProgress.OPEN
    if agent.affected and member.incarnation <= goal.incarnation:
        # The agent has not got the verdict yet, so it may still replace the member.
        return GoalProgress.OPEN
    if member.job is not None or member.counts_as_completed:
        return GoalProgress.REACHED
    match member.state:
        case MemberState.STOPPED:
            # Its restart type leaves it stopped after a crash. Otherwise an operator has stopped it.
            has_crashed = member.failed_at is not None and member.failed_at >= member.since
            return GoalProgress.FAILED if has_crashed else GoalProgress.REACHED
        case MemberState.FAILED | MemberState.BACKING_OFF:
            return GoalProgress.FAILED
        case _:
            # A member in a crash loop serves between its crashes.
            is_stable = member.failures <= 1 or goal.outcome is WantedState.RESTARTED
            return GoalProgress.REACHED if member.state in UP_STATES and is_stable else GoalProgress.OPEN


def find_blockers(hosts: Iterable[HostView], states: Sequence[GoalCheckResult], now: float) -> list[WaitBlocker]:
    """Return what a command still waits for, with serving members last. A silent host stands for all its members."""
    found: list[WaitBlocker] = []
    for host in hosts:
        still_open = dict.fromkeys(
            each.goal.member for each in states if each.goal.host == host.name and each.progress is GoalProgress.OPEN
        )
        if host.is_current and host.tree is not None:
            found += _find_on_host(host.tree, still_open, now, host.name)
        elif still_open:
            found.append(WaitBlocker(name=f"host {host.name}", state=host.state, reason=host.reason))
    return sorted(found, key=lambda one: one.state in {MemberState.SERVING, DisplayState.RESTING})


def _find_on_host(tree: TreeView, still_open: Collection[str], now: float, host: str) -> list[WaitBlocker]:
    agents = {agent.agent: agent for agent in tree.agents}
    concerned = {MemberName.parse(name).agent for name in still_open}
    members = sort_members(tree)
    there = [member for member in members if member.member in still_open]
    # An agent may hold back its members because another member is away.
    others = [
        member
        for member in members
        if member.agent in concerned
        and member.member not in still_open
        and (member.has_previous_process or member.state not in {*UP_STATES, *STOPPED_STATES, UNKNOWN_MEMBER_STATE})
    ]
    ordered = sorted(
        [*there, *others],
        key=lambda one: (
            one.is_resting,
            one.state == MemberState.SERVING,
            not (one.has_previous_process or one.is_awaited),
            one.member not in still_open,
        ),
    )
    known = {member.member for member in members}
    missing = [
        WaitBlocker(
            name=append_host_to_member_name(name, host),
            state=DisplayState.NOT_THERE.value,
            reason="its agent has not reported it yet",
        )
        for name in still_open
        if name not in known
    ]
    return [*(_describe(member, agents.get(member.agent), now, host) for member in ordered), *missing]


def _describe(member: MemberView, agent: AgentView | None, now: float, host: str = "") -> WaitBlocker:
    name = append_host_to_member_name(member.member, host)
    is_content = member.state in UP_STATES and not member.awaits_idle
    if is_content and member.has_previous_process:
        next_step = "it counts as replaced when that has ended"
        return WaitBlocker(name=name, state=member.display_state, reason=member.beside, next_step=next_step)
    next_step = "" if agent is None or is_content else describe_next_step(member, agent, now, host=host)
    return WaitBlocker(name=name, state=member.display_state, reason=member.reason, next_step=next_step)


def find_shutdown_blockers(
    members: Iterable[MemberView], agents: Mapping[str, AgentView], now: float
) -> list[WaitBlocker]:
    """Return the members that are still draining or stopping, and so delay the cluster's shutdown.

    Members in other states do not delay it, because the shutdown leaves them running.
    """
    going = [member for member in members if member.state in _STOPPING_STATES]
    going.sort(key=lambda one: one.deadline or now, reverse=True)
    return [_describe(member, agents.get(member.agent), now) for member in going]


def format_blockers(found: Sequence[WaitBlocker]) -> str:
    """Return a progress line such as `waiting for Worker/1 and 2 more: STATE: REASON`.

    The line changes only when the blockers, or the first one's state or reason, change.
    """
    first = found[0]
    # Why a process once started, such as an old crash, would read as news.
    reason = "" if first.state == MemberState.SERVING and not first.next_step else f": {first.reason}"
    return escape_unprintable(f"waiting for {summarise_blocker_names(found)}: {format_state(first.state)}{reason}")


def summarise_blocker_names(found: Sequence[WaitBlocker]) -> str:
    return f"{found[0].name} and {len(found) - 1} more" if len(found) > 1 else found[0].name


def count_reached(states: Sequence[GoalCheckResult]) -> str:
    """Return a text such as `2/5`, or an empty one for a single goal."""
    reached = sum(each.progress is GoalProgress.REACHED for each in states)
    return f"{reached}/{len(states)}" if len(states) > 1 else ""


def format_unreached(states: Iterable[GoalCheckResult], headline: str) -> str:
    lines = [headline]
    for each in states:
        if each.progress is not GoalProgress.REACHED:
            reason = f": {each.reason}" if each.reason else ""
            lines.append(escape_unprintable(f"  {each.goal.name}: {format_state(each.state)}{reason}"))
    return "\n".join(lines)
