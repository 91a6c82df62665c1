"""Why members fail, since when, and what to do about it: pure functions.

Members of one agent that fail for the same reason are one trouble, however many they are.
"""

from __future__ import annotations

import re
import textwrap
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from quaestor_actors.actors.messages.view import UNKNOWN, AgentView, MemberView
from quaestor_actors.core.diagnosis.remedies import remedy
from quaestor_actors.core.hosts.selector import MOST_NAMED, named, on_host
from quaestor_actors.operations.advice import quaestor
from quaestor_actors.operations.views.folding import cause
from quaestor_actors.operations.views.text import clock_time, printable

MOST_TROUBLES = 3
"""A screen explains no more than this; the others are counted."""

_LABEL_WIDTH = 10
_GIVEN_UP = frozenset({"failed", "stopped"})
_UP = frozenset({"serving"})
_JOB = "job"
_NUMBERS = re.compile(r"\d+")
"""Ports and pids differ among members that fail for the same reason."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Trouble:
    """What keeps some members of one agent from serving."""

    members: tuple[str, ...]
    """Their names, with the host if the cluster has several."""
    agent: str
    host: str = ""
    """Empty if the cluster has a single host."""
    what: str
    """What they do instead, and since when: `failed 7 times since 03:15:02`."""
    why: str
    is_given_up: bool = False
    """They start only by hand."""
    is_over: bool = False
    """They serve again, so far."""
    is_job: bool = False

    @property
    def names(self) -> str:
        """The first members, and how many more there are."""
        return named(self.members)

    @property
    def selectors(self) -> tuple[str, ...]:
        """What a command to these members names; of many, their agent."""
        return self.members if len(self.members) <= MOST_NAMED else (on_host(self.agent, self.host),)

    @property
    def remedy(self) -> str:
        """What an operator can do."""
        return remedy(self.why, self.agent)


def troubles_of(members: Iterable[MemberView], agents: Iterable[AgentView], *, host: str = "") -> list[Trouble]:
    """Return what is wrong with the members of a host: what concerns most of them first, and what may be over last.

    Args:
        members: those that are shown.
        agents: of the host.
        host: its name, if the cluster has several.
    """
    by_name = {agent.agent: agent for agent in agents}
    found: dict[tuple[str, str, str], list[tuple[str, str, str]]] = {}
    for one in members:
        agent = one.member.rpartition("/")[0]
        if agent not in by_name or (state := _trouble(one, by_name[agent])) is None:
            continue
        what, why = state
        shown = one.state if one.job is not None else one.shown_state
        kind = _JOB if one.job is not None and shown != UNKNOWN else shown if shown in _UP | _GIVEN_UP else ""
        found.setdefault((agent, _NUMBERS.sub("", why), kind), []).append((on_host(one.member, host), what, why))
    troubles = [
        Trouble(
            members=tuple(each[0] for each in those),
            agent=agent,
            host=host,
            what=those[0][1],
            why=those[0][2],
            is_given_up=kind in _GIVEN_UP,
            is_over=kind in _UP,
            is_job=kind == _JOB,
        )
        for (agent, _, kind), those in found.items()
    ]
    return by_weight(troubles)


def by_weight(troubles: Iterable[Trouble]) -> list[Trouble]:
    """Return troubles in the order in which an operator should see them."""
    return sorted(troubles, key=lambda trouble: (trouble.is_over, -len(trouble.members)))


def trouble_lines(troubles: Sequence[Trouble], width: int | None) -> tuple[str, ...]:
    """Return the troubles as lines below a list, each with what an operator can do, and the command that shows more.

    Args:
        troubles: all of them.
        width: at which texts continue on the next line; None: nowhere.
    """
    lines: list[str] = []
    for trouble in troubles[:MOST_TROUBLES]:
        facts = [
            ("why", trouble.why),
            *([] if trouble.is_over else [("what to do", trouble.remedy)]),
            *([("then", quaestor("start", *trouble.selectors))] if trouble.is_given_up else []),
            *([("then", quaestor("run-now", *trouble.selectors))] if trouble.is_job else []),
            ("more", quaestor("explain", trouble.members[0])),
        ]
        lines += ["", *wrapped(f"{trouble.names} {trouble.what}", width)]
        lines += [line for label, text in facts for line in wrapped(text, width, first=f"  {label:{_LABEL_WIDTH}}  ")]
    if (more := len(troubles) - MOST_TROUBLES) > 0:
        those = "1 more problem" if more == 1 else f"{more} more problems"
        lines += ["", *wrapped(f"{those}: {quaestor('top')} shows them first", width)]
    return tuple(lines)


def wrapped(text: str, width: int | None, *, first: str = "") -> list[str]:
    """Return a text as lines that fit a terminal, with escapes for unprintable letters.

    Args:
        text: may have any letters.
        width: of the terminal; None: one line.
        first: the beginning of the first line; the others are indented as far.
    """
    text = printable(text)
    if width is None:
        return [first + text]
    # A terminal with a letter in its last column may wrap there.
    room = max(20, width - 1)
    indent = " " * (len(first) or 2)
    # A name with hyphens is one word, so that it can be copied.
    return textwrap.wrap(text, room, initial_indent=first, subsequent_indent=indent, break_on_hyphens=False) or [first]


def lacking(one: MemberView, agent: AgentView) -> str:
    """Return what this machine lacks for the start of a member, such as a folder; empty if it lacks nothing."""
    is_so = one.state == "pending" and not agent.waits_for and cause(one.reason) == agent.reason
    return agent.reason if is_so else ""


def _trouble(one: MemberView, agent: AgentView) -> tuple[str, str] | None:  # noqa: C901, PLR0911 - a table
    """Return what a member does instead of serving, and why; None: it is well, or ended on purpose."""
    why = cause(one.last_failure or one.reason)
    match one.state:
        case "unknown":
            return f"is unknown since {clock_time(one.since)}", cause(one.reason)
        case _ if one.job is not None and one.failed_at is not None:
            return f"failed at {clock_time(one.failed_at)}", one.last_failure
        case "pending" if lack := lacking(one, agent):
            return f"cannot start since {clock_time(one.since)}", lack
        case "degraded":
            return f"does not serve since {clock_time(one.since)}", cause(one.reason)
        case "failed":
            return f"{_failures(one)}; given up at {clock_time(one.since)}", why
        case "stopped" if one.last_failure and one.reason.startswith(one.last_failure):
            return f"{_failures(one)}; not restarted", why
        case "backing_off":
            return _failures(one), why
        case "stopped" | "drained":
            return None
        case "serving" if one.ejected_at is not None:
            return f"ejected at {clock_time(one.ejected_at)}", one.ejection
        case "serving":
            # If one restart has helped, the mark is enough.
            is_new = one.failures > 1
            return (
                (f"serves again since {clock_time(one.since)}, after {one.failures} failures", why) if is_new else None
            )
    return (_failures(one), why) if one.failures else None


def _failures(one: MemberView) -> str:
    since = one.failing_since or one.failed_at
    if one.failures > 1:
        return f"failed {one.failures} times" + ("" if since is None else f" since {clock_time(since)}")
    return "failed" if since is None else f"failed at {clock_time(since)}"
