"""Pure functions that describe why members fail, since when, and what to do about it.

All members of one agent that fail for the same reason are reported together, as a single problem.
"""

from __future__ import annotations

import re
import textwrap
from collections.abc import Iterable, Sequence

from quaestor_actors.actors.messages.view import UNKNOWN_MEMBER_STATE, AgentView, MemberView
from quaestor_actors.core.diagnosis.remedies import suggest_remedy
from quaestor_actors.core.hosts.selector import MAX_NAMED_MEMBERS, append_host_to_member_name, format_member_list
from quaestor_actors.core.states import (
    DisplayState,
    MemberState,
)
from quaestor_actors.operations.advice import format_advised_command
from quaestor_actors.operations.views.folding import extract_cause
from quaestor_actors.operations.views.text import escape_unprintable, format_clock_time
from quaestor_actors.util.data_classes import dataclass

MAX_DISPLAYED_PROBLEMS = 3
"""The maximum number of problems that are explained in full. Further problems are only counted."""

_LABEL_WIDTH = 10
_GIVEN_UP_STATES = frozenset({MemberState.FAILED, MemberState.STOPPED})
_RECOVERED_STATES = frozenset({MemberState.SERVING})
_JOB_PROBLEM_KIND = "job"
_NUMBERS_IN_REASON_PATTERN = re.compile(r"\d+")
"""The pattern for numbers such as ports and pids, which are ignored when failure reasons are compared."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberProblem:
    """A problem that keeps some members of one agent from serving."""

    members: tuple[str, ...]
    """The names of the affected members, with the host if the cluster has several."""
    agent: str
    host: str = ""
    """The name of the host; empty if the cluster has a single host."""
    symptom: str
    """The text that says what is wrong and since when, such as `failed 7 times since 03:15:02`."""
    reason: str
    remedy: str
    """The advice that tells the operator how to fix the problem."""
    is_given_up: bool = False
    """Whether the members are given up, so that only an operator starts them again."""
    has_recovered: bool = False
    """Whether the members are currently serving again after their failures."""
    is_job: bool = False

    @property
    def member_names_text(self) -> str:
        """A text that names the first affected members and counts the others."""
        return format_member_list(self.members)

    @property
    def selectors(self) -> tuple[str, ...]:
        """The selectors that address the affected members in a command.

        They are the members' names, or their agent's name if there are many members.
        """
        return (
            self.members
            if len(self.members) <= MAX_NAMED_MEMBERS
            else (append_host_to_member_name(self.agent, self.host),)
        )


def find_member_problems(
    members: Iterable[MemberView], agents: Iterable[AgentView], *, host: str = ""
) -> list[MemberProblem]:
    """Group the failing members of a host into problems by agent and cause.

    Problems with the most members come first, and recovered ones last.

    Args:
        members: those that are shown.
        agents: of the host.
        host: its name, if the cluster has several.
    """
    by_name = {agent.agent: agent for agent in agents}
    found: dict[tuple[str, str, str], list[tuple[str, str, str, str]]] = {}
    for one in members:
        agent = one.agent
        if agent not in by_name or (state := _diagnose_member(one, by_name[agent])) is None:
            continue
        what, whole_reason = state
        display_state = one.state if one.job is not None else one.display_state
        kind = (
            _JOB_PROBLEM_KIND
            if one.job is not None and display_state != UNKNOWN_MEMBER_STATE
            else display_state
            if display_state in _RECOVERED_STATES | _GIVEN_UP_STATES
            else ""
        )
        why = whole_reason if kind == _JOB_PROBLEM_KIND else extract_cause(whole_reason)
        found.setdefault((agent, _NUMBERS_IN_REASON_PATTERN.sub("", why), kind), []).append(
            (append_host_to_member_name(one.member, host), what, why, whole_reason)
        )
    problems = [
        MemberProblem(
            members=tuple(each[0] for each in those),
            agent=agent,
            host=host,
            symptom=those[0][1],
            reason=those[0][2],
            remedy=suggest_remedy(those[0][3], agent),
            is_given_up=kind in _GIVEN_UP_STATES,
            has_recovered=kind in _RECOVERED_STATES,
            is_job=kind == _JOB_PROBLEM_KIND,
        )
        for (agent, _, kind), those in found.items()
    ]
    return sort_problems(problems)


def sort_problems(problems: Iterable[MemberProblem]) -> list[MemberProblem]:
    """Sort problems so that those with the most members come first, and recovered ones last."""
    return sorted(problems, key=lambda problem: (problem.has_recovered, -len(problem.members)))


def format_problem_lines(problems: Sequence[MemberProblem], width: int | None) -> tuple[str, ...]:
    """Format problems as lines of text, each with its remedy and the command that shows details.

    Args:
        problems: all of them.
        width: at which texts continue on the next line; None: nowhere.
    """
    lines: list[str] = []
    for problem in problems[:MAX_DISPLAYED_PROBLEMS]:
        facts = [
            ("why", problem.reason),
            *([] if problem.has_recovered else [("what to do", problem.remedy)]),
            *([("then", format_advised_command("start", *problem.selectors))] if problem.is_given_up else []),
            *([("then", format_advised_command("run-now", *problem.selectors))] if problem.is_job else []),
            ("more", format_advised_command("explain", problem.members[0])),
        ]
        lines += ["", *wrap_text(f"{problem.member_names_text} {problem.symptom}", width)]
        lines += [line for label, text in facts for line in wrap_text(text, width, first=f"  {label:{_LABEL_WIDTH}}  ")]
    if (more := len(problems) - MAX_DISPLAYED_PROBLEMS) > 0:
        those = "1 more problem" if more == 1 else f"{more} more problems"
        lines += ["", *wrap_text(f"{those}: {format_advised_command('top')} shows them first", width)]
    return tuple(lines)


def wrap_text(text: str, width: int | None, *, first: str = "") -> list[str]:
    """Wrap a text to fit a terminal, with escapes for unprintable characters.

    Args:
        text: may have any characters.
        width: of the terminal; None: one line.
        first: the beginning of the first line; the others are indented as far.
    """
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


def find_missing_prerequisite(one: MemberView, agent: AgentView) -> str:
    """Return the missing prerequisite that keeps a member from starting, such as a directory.

    Return an empty string if there is none.
    """
    is_blocked = one.state == MemberState.PENDING and not agent.waits_for and extract_cause(one.reason) == agent.reason
    return agent.reason if is_blocked else ""


def _diagnose_member(one: MemberView, agent: AgentView) -> tuple[str, str] | None:  # noqa: C901, PLR0911 - a table
    """Return a failing member's symptom and whole reason, or None if it is healthy or has ended on purpose."""
    why = one.last_failure or one.reason
    match one.state:
        case DisplayState.UNKNOWN:
            return f"is unknown since {format_clock_time(one.since)}", one.reason
        case _ if one.job is not None and one.failed_at is not None:
            return f"failed at {format_clock_time(one.failed_at)}", one.last_failure
        case MemberState.PENDING if missing := find_missing_prerequisite(one, agent):
            return f"cannot start since {format_clock_time(one.since)}", missing
        case MemberState.DEGRADED:
            return f"does not serve since {format_clock_time(one.since)}", one.reason
        case MemberState.FAILED:
            return f"{_describe_failures(one)}; given up at {format_clock_time(one.since)}", why
        case MemberState.STOPPED if one.last_failure and one.reason.startswith(one.last_failure):
            return f"{_describe_failures(one)}; not restarted", why
        case MemberState.BACKING_OFF:
            return _describe_failures(one), why
        case MemberState.STOPPED | MemberState.DRAINED:
            return None
        case MemberState.SERVING if one.ejected_at is not None:
            return f"ejected at {format_clock_time(one.ejected_at)}", one.ejection
        case MemberState.SERVING:
            # If one restart has helped, the `!` after its state is enough.
            is_new = one.failures > 1
            return (
                (f"serves again since {format_clock_time(one.since)}, after {one.failures} failures", why)
                if is_new
                else None
            )
    return (_describe_failures(one), why) if one.failures else None


def _describe_failures(one: MemberView) -> str:
    since = one.failing_since or one.failed_at
    if one.failures > 1:
        return f"failed {one.failures} times" + ("" if since is None else f" since {format_clock_time(since)}")
    return "failed" if since is None else f"failed at {format_clock_time(since)}"
