"""A member, an agent or an actor on one screen, with its events: pure functions."""

from __future__ import annotations

import textwrap
from collections.abc import Sequence
from dataclasses import asdict, dataclass
from datetime import tzinfo
from typing import Any

from quaestor_actors.actors.messages.view import (
    ActorView,
    AgentView,
    ConfigurationView,
    HostView,
    MemberView,
    TreeView,
    describe_error_rate,
)
from quaestor_actors.core.event import Event
from quaestor_actors.core.hosts.selector import on_host
from quaestor_actors.core.location import join_address
from quaestor_actors.operations.advice import quaestor
from quaestor_actors.operations.views.changes import change_document, change_lines
from quaestor_actors.operations.views.events import colour_of_event, event_columns, event_document, state_text, why_text
from quaestor_actors.operations.views.folding import Folded, cause, folded, repeated_end
from quaestor_actors.operations.views.jobs import job_facts
from quaestor_actors.operations.views.listing import SCHEMA_VERSION, Colour, Piece, ShownList, colour_of_state
from quaestor_actors.operations.views.next_step import advice, what_next, why
from quaestor_actors.operations.views.status import agent_document, counted_state, member_document, members_summary
from quaestor_actors.operations.views.text import age, clock_time, moment, printable, words
from quaestor_actors.operations.views.troubles import MOST_TROUBLES, troubles_of, wrapped
from quaestor_actors.operations.views.xds import XdsClientRow, client_document, rejection_facts

_LABEL_WIDTH = 12
MOST_EVENTS = 10
"""A screen has no more events than this; repeated failures count once."""
MOST_LINES = 10
"""A screen has no more lines of output than this; repeated ones are there once."""
_MOST_MEMBERS = 10
"""The screen of an agent names no more members than this."""

_NEXT_OF_ACTOR = {
    "failed": "nothing, until its configuration changes or the cluster is started again",
    "done": "nothing",
    "backing_off": "the next try",
    "crashed": "another one, as soon as its process has ended",
}

Line = tuple[Piece, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class Explained:
    """Everything known about a member or an agent, at one moment."""

    cluster: str
    agent: AgentView
    """The explained agent, or the agent of the explained member."""
    member: MemberView | None
    """None: the agent is explained."""
    members: tuple[MemberView, ...]
    """All members of the agent."""
    supervisor: ActorView | None
    started: float | None
    """When the member's process was started, in seconds since the epoch; None: it has none, or that is not known."""
    events: tuple[Event, ...]
    """The newest first."""
    output: tuple[str, ...]
    """The last lines that the member wrote."""
    output_path: str | None
    now: float
    """Seconds since the epoch."""
    host: HostView | None = None
    """Its host, if the cluster has several."""
    change: ConfigurationView | None = None
    """The last configuration of the host; None: the cluster has no files."""
    clients: tuple[XdsClientRow, ...] = ()
    """The xDS clients of its services that reject something."""

    @property
    def host_name(self) -> str:
        """The name of its host; empty if the cluster has a single host."""
        return "" if self.host is None else self.host.name


@dataclass(frozen=True, slots=True, kw_only=True)
class ExplainedActor:
    """Everything known about an actor, at one moment."""

    cluster: str
    actor: ActorView
    events: tuple[Event, ...]
    """The newest first."""
    now: float
    """Seconds since the epoch."""
    host: HostView | None = None
    """Its host, if the cluster has several."""


def explain_listing(
    known: Explained, *, width: int | None = None, is_wide: bool = False, zone: tzinfo | None = None
) -> ShownList[Event]:
    """Return the screen of a member or an agent; its rows are the events.

    Args:
        known: about the member or the agent.
        width: at which reasons continue on the next line; None: a reason is one line.
        is_wide: the events are a table with all columns, and nothing is cut.
        zone: of the times for people; None: of this machine.
    """
    facts = _member_facts(known, known.member) if known.member is not None else _agent_facts(known)
    facts = [*_host_facts(known.host, known.now), *facts]
    above = [_title(known), *labelled(facts, None if is_wide else width)]
    below = [*_output_lines(known), *_advice_lines(known, None if is_wide else width)]
    return ShownList(
        columns=event_columns(zone),
        rows=known.events[:MOST_EVENTS],
        document=_document(known),
        head=tuple("".join(text for text, _ in line) for line in (*above, *below)) if is_wide else (),
        drawing=None
        if is_wide
        else (*above, *event_lines(known.events, known.now, has_subjects=known.member is None), *below),
    )


def actor_of(tree: TreeView, name: str) -> ActorView | None:
    """Return an actor of a tree by its name; the prefix `actor/` of a user's actor may be left out."""
    return next((each for each in tree.actors if each.name in {name, f"actor/{name}"}), None)


def actor_listing(
    known: ExplainedActor, *, width: int | None = None, is_wide: bool = False, zone: tzinfo | None = None
) -> ShownList[Event]:
    """Return the screen of an actor, as `explain_listing` does for a member."""
    actor = known.actor
    name = on_host(actor.name.removeprefix("actor/"), "" if known.host is None else known.host.name)
    title = (
        (f"actor {name}: ", None),
        (words(actor.state), colour_of_state(actor.state)),
        (f" for {age(known.now - actor.since)}", None),
    )
    facts = [
        *_host_facts(known.host, known.now),
        ("why", actor.reason or "started with the cluster"),
        ("process", "none" if actor.pid is None else f"pid {actor.pid}"),
        ("restarts", str(actor.restarts)),
        ("next", _NEXT_OF_ACTOR.get(actor.state, "nothing")),
    ]
    above = [title, *labelled(facts, None if is_wide else width)]
    return ShownList(
        columns=event_columns(zone),
        rows=known.events,
        document=_actor_document(known),
        head=tuple("".join(text for text, _ in line) for line in above) if is_wide else (),
        drawing=None if is_wide else (*above, *event_lines(known.events, known.now, has_subjects=False)),
    )


def _title(known: Explained) -> Line:
    one = known.member
    if one is not None:
        return (
            (f"{on_host(one.member, known.host_name)}: ", None),
            (words(one.shown_state), colour_of_state(one.shown_state)),
            (f" for {age(known.now - one.shown_since)}", None),
        )
    phase = known.agent.phase
    return (
        (f"agent {on_host(known.agent.agent, known.host_name)}: ", None),
        (words(phase), colour_of_state(phase)),
        (f", {members_summary([counted_state(each) for each in known.members])}", None),
    )


def _host_facts(host: HostView | None, now: float) -> list[tuple[str, str]]:
    """Return the state of a host that does not answer; nothing for any other."""
    if host is None or host.is_current:
        return []
    last = age(now - (host.tree_at or now))
    return [("host", f"{host.name}: {words(host.state)}: {host.reason}; this is what it said {last} ago")]


def _member_facts(known: Explained, one: MemberView) -> list[tuple[str, str]]:
    if one.job is not None:
        process = [] if one.pid is None else [("process", f"pid {one.pid}")]
        return [("why", why(one, known.agent)), *process, ("next", _next(known, one)), *job_facts(one.job, known.now)]
    failed_checks = f"; failed in a row: {one.failed_checks}" if one.failed_checks else ""
    return [
        ("why", why(one, known.agent)),
        ("process", _process(known, one)),
        ("restarts", _restarts(known, one)),
        ("check", (one.check or "no result yet") + failed_checks),
        *([] if one.error_rate is None else [("errors", f"{describe_error_rate(one.error_rate)} of its recent calls")]),
        *([("beside it", one.beside)] if one.beside else []),
        *_change_facts(known),
        *rejection_facts(known.clients),
        ("next", _next(known, one)),
    ]


def _change_facts(known: Explained) -> list[tuple[str, str]]:
    """Return how the last configuration concerns the member or the agent; nothing if it does not."""
    agent, change = known.agent, known.change
    if change is None or not (agent.affected or change.reason.startswith(f"{agent.agent}/")):
        return []
    if known.member is None or not agent.affected:
        return [("change", line) for line in change_lines(change, [agent], known.now)]
    is_new = known.member.is_changed
    has = f"{change.number}, which" if is_new else f"{change.former}, while {change.number}"
    return [("change", f"it has configuration {has} is on trial")]


def _next(known: Explained, one: MemberView) -> str:
    return what_next(one, known.agent, known.now, host=known.host_name)


def _process(known: Explained, one: MemberView) -> str:
    if one.pid is None:
        return f"none; it has had {one.incarnation}" if one.incarnation else "none yet"
    up = f", up for {age(known.now - known.started)}" if known.started is not None else ""
    port = f", {join_address(one.host, one.port)}" if one.port is not None else ""
    return f"pid {one.pid}{port}, incarnation {one.incarnation}{up}"


def _restarts(known: Explained, one: MemberView) -> str:
    retries = known.agent.startup_retries
    parts = [str(one.restarts), f"unexpected ends in a row: {one.failures}"]
    if retries is not None:
        parts.append(f"failed starts in a row: {one.failed_starts} of {retries}")
    return "; ".join((*parts, f"restarts of the agent: {_intensity(known)}"))


def _intensity(known: Explained) -> str:
    agent = known.agent
    if agent.restart_limit is None or agent.restart_period_s is None:
        return "no limit"
    recent = sum(at > known.now - agent.restart_period_s for at in agent.recent_restarts)
    return f"{recent} of {agent.restart_limit} within {agent.restart_period_s:g} s"


def _agent_facts(known: Explained) -> list[tuple[str, str]]:
    agent, supervisor = known.agent, known.supervisor
    facts = [("why", agent.reason)] if agent.reason else []
    if agent.waits_for:
        facts.append(("waits for", ", ".join(agent.waits_for)))
    if agent.to_replace:
        facts.append(("to replace", ", ".join(agent.to_replace)))
    if agent.aborted:
        facts.append(("aborted", f"the last rolling restart: {agent.aborted}"))
    facts += _change_facts(known)
    facts += rejection_facts(known.clients)
    if supervisor is not None:
        pid = f"pid {supervisor.pid}" if supervisor.pid is not None else "no process"
        facts.append(("supervisor", f"{words(supervisor.state)}, {pid}, restarts: {supervisor.restarts}"))
    facts.append(("restarts", _intensity(known)))
    # Members that serve come last: they matter least here.
    ordered = sorted(known.members, key=lambda one: (one.shown_state == "serving", -(one.error_rate or 0.0)))
    for number, one in enumerate(ordered[:_MOST_MEMBERS]):
        label = "" if number else "members"
        state = f"{words(one.shown_state if one.job is None else one.state)} for {age(known.now - one.shown_since)}"
        errors = "" if one.error_rate is None else f", errors {describe_error_rate(one.error_rate)}"
        facts.append((label, f"{one.member} {state}{errors}: {why(one, agent)}"))
    if len(ordered) > _MOST_MEMBERS:
        facts.append(("", f"and {len(ordered) - _MOST_MEMBERS} more"))
    return facts


def labelled(facts: list[tuple[str, str]], width: int | None) -> list[Line]:
    """Return lines with a label in front of each fact; width None: a fact is one line."""
    lines: list[Line] = []
    for label, text in facts:
        room = None if width is None else max(20, width - _LABEL_WIDTH - 2)
        # Escapes make a text longer.
        pieces = [text] if room is None else textwrap.wrap(printable(text), room) or [""]
        for number, piece in enumerate(pieces):
            lines.append(((f"  {label if number == 0 else '':{_LABEL_WIDTH}}{piece}", None),))
    return lines


def event_lines(events: Sequence[Event], now: float, *, has_subjects: bool) -> list[Line]:
    """Return the latest events with their ages, below a title; repeated failures are one line."""
    lines: list[Line] = [(("", None),), (("events, the newest first", None),)]
    for each in folded(events)[:MOST_EVENTS]:
        event = each.event
        if each.is_repeated:
            lines.append(_repeated(each, now, has_subjects=has_subjects))
            continue
        subject = f"{event.subject}  " if has_subjects else ""
        before = f"{state_text(event, event.before)} -> " if event.before else ""
        when = f"{age(now - event.at)} ago"
        lines.append(
            (
                (f"  {when:{_LABEL_WIDTH}}{subject}{before}", None),
                (state_text(event, event.after), colour_of_event(event)),
                (f"  {why_text(event)}", None),
            )
        )
    return lines if events else [*lines, (("  none", None),)]


def _repeated(each: Folded, now: float, *, has_subjects: bool) -> Line:
    subject = f"{each.event.subject}  " if has_subjects else ""
    when = f"{age(now - each.event.at)} ago"
    return (
        (f"  {when:{_LABEL_WIDTH}}{subject}", None),
        (f"failed {each.failures} times since {clock_time(each.since)}", Colour.RED),
        (f"  {cause(each.event.reason)}", None),
    )


def _advice_lines(known: Explained, width: int | None) -> list[Line]:
    """Return what the user can do, as the last lines of the screen."""
    lines = [line for text in _advice(known) for line in wrapped(text, width, first="  ")]
    return [(("", None),), (("what to do", None),), *(((line, None),) for line in lines)] if lines else []


def _advice(known: Explained) -> list[str]:
    if known.member is not None:
        return advice(known.member, known.agent, known.now, host=known.host_name)
    found = troubles_of(known.members, [known.agent], host=known.host_name)[:MOST_TROUBLES]
    return [
        text
        for trouble in found
        for text in (f"{trouble.names}: {trouble.remedy}", f"more about it: {quaestor('explain', trouble.members[0])}")
    ]


def _output_lines(known: Explained) -> list[Line]:
    if known.output_path is None:
        return []
    repeated = repeated_end(known.output)
    title = "output (repeated)" if repeated else "output"
    lines: list[Line] = [(("", None),), ((f"{title}, the last lines of {known.output_path}", None),)]
    lines += [((f"  {line}", None),) for line in known.output[-min(repeated or MOST_LINES, MOST_LINES) :]]
    return lines if known.output else [*lines, (("  none", None),)]


def _document(known: Explained) -> dict[str, Any]:
    return {
        "schemaVersion": SCHEMA_VERSION,
        "cluster": known.cluster,
        **_host_fields(known.host),
        "subject": known.agent.agent if known.member is None else known.member.member,
        "member": None if known.member is None else member_document(known.member, known.now),
        "process_started": None if known.started is None else moment(known.started),
        "next": None if known.member is None else _next(known, known.member),
        "agent": agent_document(known.agent),
        "members": [member_document(each, known.now) for each in known.members],
        "supervisor": None if known.supervisor is None else _supervisor_fields(known.supervisor),
        "events": [event_document(event) for event in known.events[:MOST_EVENTS]],
        "advice": _advice(known),
        "output": list(known.output[-MOST_LINES:]),
        "output_path": known.output_path,
        "change": change_document(known.change),
        "clients": [client_document(each, known.now) for each in known.clients],
    }


def _actor_document(known: ExplainedActor) -> dict[str, Any]:
    """Return an actor in the shape of the document of a member, whose `supervisor` is the actor itself."""
    return {
        "schemaVersion": SCHEMA_VERSION,
        "cluster": known.cluster,
        **_host_fields(known.host),
        "subject": known.actor.name,
        "member": None,
        "process_started": None,
        "next": _NEXT_OF_ACTOR.get(known.actor.state, "nothing"),
        "agent": None,
        "members": [],
        "supervisor": _supervisor_fields(known.actor),
        "events": [event_document(event) for event in known.events],
        "advice": [],
        "output": [],
        "output_path": None,
        "change": None,
    }


def _host_fields(host: HostView | None) -> dict[str, Any]:
    return {} if host is None else {"cluster_host": host.name, "is_current": host.is_current}


def _supervisor_fields(actor: ActorView) -> dict[str, Any]:
    return {name: value for name, value in asdict(actor).items() if name != "since"}
