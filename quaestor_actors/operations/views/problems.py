"""Pure functions that describe the problems that `actors.problems` finds: since when, why, and what to do.

All members of one agent that fail for the same reason are reported together, as a single problem.
"""

from __future__ import annotations

import re
import textwrap
from collections.abc import Collection, Iterable, Mapping, Sequence

from quaestor_actors.actors.messages.view import ActorView, AgentView, HostView, MemberView, collect_current_trees
from quaestor_actors.actors.problems import (
    Problem,
    ProblemKind,
    find_absent_members,
    find_problems,
    find_service_problems,
)
from quaestor_actors.actors.services import ServiceView
from quaestor_actors.core.balancing.service_health import Cause
from quaestor_actors.core.diagnosis.remedies import suggest_remedy, suggest_start_remedy, suggest_withheld_remedy
from quaestor_actors.core.held_calls import find_held_calls
from quaestor_actors.core.hosts.selector import MAX_NAMED_MEMBERS, append_host_to_member_name, format_member_list
from quaestor_actors.core.job.record import JobRunOutcome
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.core.states import MemberState
from quaestor_actors.operations.advice import format_advised_command
from quaestor_actors.operations.views.folding import extract_cause
from quaestor_actors.operations.views.text import escape_unprintable, format_clock_time, format_count
from quaestor_actors.util.data_classes import dataclass

MAX_PROBLEMS = 3
"""Further problems are only counted."""

_LABEL_WIDTH = 10
_SYMPTOMS = {
    ProblemKind.UNKNOWN: "is unknown",
    ProblemKind.BLOCKED: "cannot start",
    ProblemKind.LATE: "does not serve",
    ProblemKind.FAILING: "fails",
    ProblemKind.GIVEN_UP: "is given up",
    ProblemKind.WITHHELD: "is withheld by the balancer",
}
SERVICE_SYMPTOMS = {
    Cause.NO_MEMBER: "has no member",
    Cause.STALLED: "answers no calls",
    Cause.OVERLOADED: "is overloaded",
    Cause.FAILING: "fails its calls",
    Cause.TOO_SLOW: "misses its calls' deadlines",
    Cause.BAD_INPUT: "gets bad input from one caller",
    Cause.TWO_QUEUES: "has two queues",
    Cause.IDLE_SLOTS: "leaves slots idle",
}
_DISTINCT_KINDS = frozenset({ProblemKind.GIVEN_UP, ProblemKind.RECOVERED, ProblemKind.JOB_FAILED})
"""The kinds that are shown apart from others with the same cause."""
_NUMBERS = re.compile(r"\d+")
"""Ports, pids and the like are ignored when reasons are compared."""
_PLAIN_ID = re.compile(r"\(id (\w[\w.:+/=-]*)\)", re.ASCII)
"""Only such an id is put into a command, which an operator may paste into a shell."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberProblem:
    """A problem that keeps some members of one agent from serving, or that of a service."""

    members: tuple[str, ...]
    """The names of the affected members, or of an agent, actor or service, with the host if it has one."""
    agent: str
    host: str = ""
    symptom: str
    """What is wrong and since when, such as `failed 7 times since 03:15:02`."""
    reason: str
    remedy: str
    first: Problem
    """The judgement of the first of them."""

    @property
    def is_given_up(self) -> bool:
        """Whether the members need `quaestor start`."""
        return self.first.kind is ProblemKind.GIVEN_UP and self.first.member is not None and not self.first.is_harmless

    @property
    def has_recovered(self) -> bool:
        return self.first.kind is ProblemKind.RECOVERED

    @property
    def names(self) -> str:
        return f"service {self.members[0]}" if self.first.cause else format_member_list(self.members)

    @property
    def selectors(self) -> tuple[str, ...]:
        """The members' names for a command, or their agent's name if they are many."""
        return (
            self.members
            if len(self.members) <= MAX_NAMED_MEMBERS
            else (append_host_to_member_name(self.agent, self.host),)
        )


def find_member_problems(
    members: Collection[MemberView], agents: Collection[AgentView], actors: Iterable[ActorView] = (), *, host: str = ""
) -> list[MemberProblem]:
    """Return the problems of a host, grouped by agent and cause. `host` is its name, if the cluster has several."""
    return _group_problems(find_problems(members, agents, actors), {each.agent: each for each in agents}, host)


def find_placement_problems(hosts: Iterable[HostView]) -> list[MemberProblem]:
    """Return the problems of the floating members that run nowhere."""
    trees = collect_current_trees(hosts)
    informed = (tree for tree in trees.values() if tree.floating)
    best = min(informed, key=lambda tree: tree.coordination is None or bool(tree.coordination.trouble), default=None)
    if best is None:
        return []
    present = {one.member for tree in trees.values() for one in tree.members}
    problems = (
        Problem(subject=name, agent=MemberName.parse(name).agent, kind=ProblemKind.BLOCKED, since=None, reason=reason)
        for name, reason in find_absent_members(best.floating, present, trees, best.coordination).items()
    )
    return _group_problems(problems, {}, "")


def describe_service_problems(services: Iterable[ServiceView]) -> list[MemberProblem]:
    return [each for problem in find_service_problems(services) for each in _group_problems([problem], {}, "")]


def _group_problems(problems: Iterable[Problem], agents: Mapping[str, AgentView], host: str) -> list[MemberProblem]:
    found: dict[object, list[Problem]] = {}
    for each in problems:
        cause = _NUMBERS.sub("", _describe_cause(each))
        found.setdefault((each.agent, cause, each.kind in _DISTINCT_KINDS and each.kind), []).append(each)
    return sort_problems(
        MemberProblem(
            members=tuple(append_host_to_member_name(each.subject, host) for each in (first, *others)),
            agent=first.agent,
            host=host,
            symptom=_describe_symptom(first),
            reason=_describe_cause(first),
            remedy=_suggest_remedy(first, agents.get(first.agent), host),
            first=first,
        )
        for first, *others in found.values()
    )


def sort_problems(problems: Iterable[MemberProblem]) -> list[MemberProblem]:
    """Sort problems so that those with the most members come first, and those that may follow from others last."""
    return sorted(
        problems,
        key=lambda each: (
            each.first.is_harmless or each.has_recovered,
            each.first.kind in {ProblemKind.BLOCKED, ProblemKind.LATE} or each.first.cause is Cause.NO_MEMBER,
            each.first.cause is None,
            -len(each.members),
        ),
    )


def format_problems(problems: Sequence[MemberProblem], width: int | None) -> tuple[str, ...]:
    lines: list[str] = []
    for problem in problems[:MAX_PROBLEMS]:
        is_job = problem.first.kind is ProblemKind.JOB_FAILED
        facts = [
            ("why", problem.reason),
            *([] if problem.has_recovered else [("what to do", problem.remedy)]),
            *([("then", format_advised_command("start", *problem.selectors))] if problem.is_given_up else []),
            *([("then", format_advised_command("run-now", *problem.selectors))] if is_job else []),
            ("more", format_advised_command("explain", problem.members[0])),
        ]
        lines += ["", *wrap_text(f"{problem.names} {problem.symptom}", width)]
        lines += [line for label, text in facts for line in wrap_text(text, width, first=f"  {label:{_LABEL_WIDTH}}  ")]
    if (more := len(problems) - MAX_PROBLEMS) > 0:
        those = format_count(more, "more problem")
        lines += ["", *wrap_text(f"{those}: {format_advised_command('top')} shows them first", width)]
    return tuple(lines)


def wrap_text(text: str, width: int | None, *, first: str = "") -> list[str]:
    """Escape a text, and wrap it if there is a width. `first` begins the first line; the others are indented as far."""
    text = escape_unprintable(text)
    if width is None:
        return [first + text]
    # A terminal with a character in its last column may wrap there.
    line_width = max(20, width - 1)
    indent = " " * (len(first) or 2)
    # A name with hyphens is one word, so that it can be copied.
    return textwrap.wrap(text, line_width, initial_indent=first, subsequent_indent=indent, break_on_hyphens=False) or [
        first
    ]


def _describe_cause(problem: Problem) -> str:
    is_whole = problem.kind in {ProblemKind.JOB_FAILED, ProblemKind.WITHHELD, ProblemKind.SERVICE}
    return problem.reason if is_whole else extract_cause(problem.reason)


def _describe_symptom(problem: Problem) -> str:  # noqa: PLR0911 - a table
    one, at = problem.member, "" if problem.since is None else format_clock_time(problem.since)
    match problem.kind:
        case ProblemKind.JOB_FAILED if (
            one and one.job and one.job.verdict and one.job.verdict.outcome == JobRunOutcome.UNKNOWN
        ):
            return f"may have failed at {at}"
        case ProblemKind.JOB_FAILED:
            return f"failed at {at}"
        case ProblemKind.LATE if problem.is_harmless:
            return f"runs or waits since {at}"
        case ProblemKind.BLOCKED if one and one.job:
            return "cannot start its run"
        case ProblemKind.DEGRADED if one:
            return f"does not serve since {format_clock_time(one.since)}"
        case ProblemKind.EJECTED:
            return f"ejected at {at}"
        case ProblemKind.RECOVERED if one:
            return f"serves again since {at}, after {one.failures} failures"
        case ProblemKind.GIVEN_UP if one:
            end = f"given up at {at}" if one.state == MemberState.FAILED else "not restarted"
            return f"{_describe_failures(one)}; {end}"
        case ProblemKind.FAILING if one:
            return _describe_failures(one)
    return (SERVICE_SYMPTOMS[problem.cause] if problem.cause else _SYMPTOMS[problem.kind]) + (at and f" since {at}")


def _suggest_remedy(problem: Problem, agent: AgentView | None, host: str) -> str:
    if problem.cause is not None:
        return _advise_service(problem.cause, problem.reason, problem.agent or "AGENT")
    if problem.kind is ProblemKind.WITHHELD:
        return suggest_withheld_remedy(problem.reason)
    if problem.member is not None and problem.member.is_excused:
        return "unless you have rolled back, read its output; it has succeeded before, so nothing waits for it"
    if agent is not None and agent.dependencies_away and problem.kind is not ProblemKind.JOB_FAILED:
        other = agent.dependencies_away[-1]
        explain = format_advised_command("explain", append_host_to_member_name(other, host))
        own = (
            ""
            if problem.reason.startswith("waits for ")
            else f". Otherwise: {suggest_remedy(problem.reason, problem.agent)}"
        )
        return f"see why {other} is not ready: {explain}; {problem.agent} follows by itself{own}"
    if problem.kind is ProblemKind.LATE:
        return suggest_start_remedy(problem.reason, problem.agent)
    return advise_failure(problem.reason, problem.agent, is_on_trial=bool(problem.member and problem.member.is_changed))


def advise_failure(reason: str, agent: str, *, is_on_trial: bool) -> str:
    """A call that the member held is the first suspect, unless the member has a new configuration."""
    remedy = suggest_remedy(reason, agent)
    if not (held := find_held_calls(reason)):
        return remedy
    suspect = f"it held {held}, whose input may be the cause: see `{_advise_call(held)}`"
    return f"{remedy}. Otherwise: {suspect}" if is_on_trial else f"{suspect}. Otherwise: {remedy}"


def _advise_call(text: str) -> str:
    return format_advised_command("calls", "--id", found[1] if (found := _PLAIN_ID.search(text)) else "ID")


def _advise_service(cause: Cause, reason: str, agent: str) -> str:
    logs, restart, start = (f"`{format_advised_command(each, agent)}`" for each in ("logs", "restart", "start"))
    scale, rollback = f"`{format_advised_command('scale', agent, 'N')}`", f"`{format_advised_command('rollback')}`"
    failed = f"`{format_advised_command('calls', '--result', 'failed')}`"
    doctor = f"`{format_advised_command('doctor')}`"
    if cause is Cause.BAD_INPUT and " (id " in reason:
        call = f"`{_advise_call(reason)}` shows its caller and its size, and {logs} may have the error"
        again = f"{start} lets it try again, and {restart} also ends calls that hang"
        return f"correct what that caller sends; {call}; {again}"
    return {
        Cause.NO_MEMBER: f"mend the problems of its members, if they have any; {start} starts stopped ones",
        Cause.STALLED: f"if stuck calls hold its slots, {restart} ends them; otherwise it needs more members",
        Cause.OVERLOADED: f"unless stuck calls hold slots, add members with {scale}, or mark bulk work as background",
        Cause.FAILING: f"read {logs}, and check what all members depend on; try {restart}; after a deploy, {rollback}",
        Cause.TOO_SLOW: f"give the calls longer timeouts; if they used to be quick, read {logs}, and try {restart}",
        Cause.BAD_INPUT: f"correct what that caller sends; {failed} lists its calls, and {logs} may have the errors",
        Cause.TWO_QUEUES: f"let all hosts and clients reach each balancer's port; {doctor} tests the hosts",
        Cause.IDLE_SLOTS: "let the clients reach all members, and have the queue near the clients with queueHosts",
    }[cause]


def _describe_failures(one: MemberView) -> str:
    since = one.failing_since or one.failed_at
    if one.failures > 1:
        return f"failed {one.failures} times" + ("" if since is None else f" since {format_clock_time(since)}")
    return "failed" if since is None else f"failed at {format_clock_time(since)}"
