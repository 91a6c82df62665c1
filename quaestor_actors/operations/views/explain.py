"""Pure functions that format the output of `quaestor explain` for a member, an agent or an actor."""

from __future__ import annotations

import textwrap
from collections.abc import Sequence
from datetime import tzinfo
from typing import TYPE_CHECKING, Protocol

from quaestor_actors.actors.messages.view import (
    ActorView,
    AgentView,
    ConfigurationView,
    HostView,
    JobView,
    MemberView,
    TreeView,
    describe_error_rate,
)
from quaestor_actors.core.duration import format_duration
from quaestor_actors.core.event import Event
from quaestor_actors.core.hosts.selector import append_host_to_member_name, split_selector
from quaestor_actors.core.job.formatting import summarize_run
from quaestor_actors.core.location import join_address
from quaestor_actors.core.states import ActorState, MemberState
from quaestor_actors.operations.advice import format_advised_command
from quaestor_actors.operations.views.changes import describe_change, mention_waiting_files
from quaestor_actors.operations.views.events import (
    EventDocument,
    build_event_columns,
    choose_event_colour,
    format_event_reason,
    format_event_state,
)
from quaestor_actors.operations.views.fields import build_document, build_optional_document
from quaestor_actors.operations.views.folding import count_repeated_tail, extract_cause, fold_failures
from quaestor_actors.operations.views.listing import (
    SCHEMA_VERSION,
    Colour,
    OutputListing,
    TextSpan,
    choose_state_colour,
)
from quaestor_actors.operations.views.member_documents import MemberDocument
from quaestor_actors.operations.views.next_step import (
    describe_fatal_signal,
    describe_next_step,
    describe_reason,
    list_advice,
)
from quaestor_actors.operations.views.problems import MAX_PROBLEMS, find_member_problems, wrap_text
from quaestor_actors.operations.views.services import ServiceCalls
from quaestor_actors.operations.views.status import summarise_members
from quaestor_actors.operations.views.status_documents import ActorFields, AgentDocument, ConfigurationDocument
from quaestor_actors.operations.views.text import (
    escape_unprintable,
    format_clock_time,
    format_state,
    format_timestamp,
    label_first,
)
from quaestor_actors.operations.views.xds import XdsClientRow, build_client_documents, list_rejection_facts
from quaestor_actors.util.data_classes import dataclass

if TYPE_CHECKING:
    from quaestor_actors.operations.views.report_documents import ExplainDocument, OptionalExplainFields

_LABEL_WIDTH = 12
MAX_EVENTS = 10
"""Repeated failures count as one."""
MAX_LINES = 10
_MAX_MEMBERS = 10

_NEXT_STEPS: dict[str, str] = {
    ActorState.FAILED: "nothing, until its configuration changes or the cluster is started again",
    ActorState.DONE: "nothing",
    ActorState.BACKING_OFF: "the next try",
    ActorState.CRASHED: "another one, as soon as its process has ended",
}

StyledLine = tuple[TextSpan, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class ExplainPage:
    """What `quaestor explain` shows about any subject, from top to bottom."""

    title: StyledLine
    facts: list[tuple[str, str]]
    """Pairs of a label and a text."""
    event_lines: Sequence[StyledLine]
    output_lines: Sequence[StyledLine] = ()
    rows: Sequence[Event]
    """The events for the formats `wide` and `tsv`."""
    document: ExplainDocument


class Explanation(Protocol):
    """The data about a subject of `quaestor explain`."""

    def build_page(self) -> ExplainPage: ...


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberExplanation:
    cluster: str
    agent: AgentView
    member: MemberView | None
    """None if the whole agent is explained."""
    members: tuple[MemberView, ...]
    """All members of the agent."""
    supervisor: ActorView | None
    process_started_at: float | None = None
    """The start time of the member's process in epoch seconds, or None if there is none or it is unknown."""
    events: tuple[Event, ...] = ()
    """The newest first."""
    output: tuple[str, ...] = ()
    output_path: str | None = None
    now: float
    host: HostView | None = None
    """The host of the member or agent, if the cluster has several hosts."""
    change: ConfigurationView | None = None
    """The host's last configuration change, or None if the cluster has no configuration files."""
    rejecting_xds_clients: tuple[XdsClientRow, ...] = ()
    """The xDS clients that reject a resource of the agent's services."""
    calls: ServiceCalls = ServiceCalls()

    @property
    def host_name(self) -> str:
        return "" if self.host is None else self.host.name

    def build_page(self) -> ExplainPage:
        facts = _list_agent_facts(self) if self.member is None else _list_member_facts(self, self.member)
        return ExplainPage(
            title=_format_title(self),
            facts=[*_list_host_facts(self.host, self.now), *self.calls.list_facts(), *facts],
            event_lines=format_event_lines(self.events, self.now, has_subjects=self.member is None),
            output_lines=_format_output(self),
            rows=self.events[:MAX_EVENTS],
            document=_build_document(self),
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class ActorExplanation:
    cluster: str
    actor: ActorView
    events: tuple[Event, ...] = ()
    """The newest first."""
    now: float
    host: HostView | None = None
    """The actor's host, if the cluster has several hosts."""

    def build_page(self) -> ExplainPage:
        """Describe the actor. The document has its status under the key `supervisor`."""
        actor, next_step = self.actor, _NEXT_STEPS.get(self.actor.state, "nothing")
        name = append_host_to_member_name(
            actor.name.removeprefix("actor/"), "" if self.host is None else self.host.name
        )
        return ExplainPage(
            title=_format_state(f"actor {name}", actor.state, f" for {format_duration(self.now - actor.since)}"),
            facts=[
                *_list_host_facts(self.host, self.now),
                ("why", actor.reason or "started with the cluster"),
                ("process", "none" if actor.pid is None else f"pid {actor.pid}"),
                ("restarts", str(actor.restarts)),
                ("next", next_step),
            ],
            event_lines=format_event_lines(self.events, self.now, has_subjects=False),
            rows=self.events,
            document={
                **build_bare_document(self.cluster, actor.name, self.events, self.host),
                "next": next_step,
                "supervisor": build_document(ActorFields, actor),
                "change": None,
            },
        )


def build_explain_listing(
    explanation: Explanation, *, width: int | None = None, is_wide: bool = False, zone: tzinfo | None = None
) -> OutputListing[Event]:
    """The rows of the listing are the events. With `is_wide` they are a table with all columns, and nothing is cut."""
    page, width = explanation.build_page(), None if is_wide else width
    above = [page.title, *format_facts(page.facts, width)]
    advice = [line for text in page.document["advice"] for line in wrap_text(text, width, first="  ")]
    below = [*page.output_lines, *(format_plain_lines("", "what to do", *advice) if advice else ())]
    return OutputListing(
        columns=build_event_columns(zone),
        rows=page.rows,
        document=page.document,
        header_lines=tuple("".join(text for text, _ in line) for line in (*above, *below)) if is_wide else (),
        lines_instead_of_table=None if is_wide else (*above, *page.event_lines, *below),
    )


def format_plain_lines(*texts: str) -> list[StyledLine]:
    return [((text, None),) for text in texts]


def find_actor(tree: TreeView, name: str) -> ActorView | None:
    """The prefix `actor/` of a user's actor may be left out."""
    return next((each for each in tree.actors if each.name in {name, f"actor/{name}"}), None)


def _format_title(explanation: MemberExplanation) -> StyledLine:
    one, agent, host = explanation.member, explanation.agent, explanation.host_name
    if one is None:
        name = f"agent {append_host_to_member_name(agent.agent, host)}"
        return _format_state(name, agent.phase, f", {summarise_members(explanation.members)}")
    age = format_duration(explanation.now - one.display_state_since)
    return _format_state(append_host_to_member_name(one.member, host), one.display_state, f" for {age}")


def _format_state(name: str, state: str, end: str) -> StyledLine:
    return (f"{name}: ", None), (format_state(state), choose_state_colour(state)), (end, None)


def _list_host_facts(host: HostView | None, now: float) -> list[tuple[str, str]]:
    if host is None or host.is_current:
        return []
    last = format_duration(now - (host.tree_at or now))
    return [("host", f"{host.name}: {format_state(host.state)}: {host.reason}; this is what it said {last} ago")]


def _list_member_facts(explanation: MemberExplanation, one: MemberView) -> list[tuple[str, str]]:
    if one.job is not None:
        process = [] if one.pid is None else [("process", f"pid {one.pid}")]
        return [
            ("why", describe_reason(one, explanation.agent)),
            *process,
            ("next", _describe_next(explanation, one)),
            *_list_job_facts(one.job, explanation.now),
        ]
    failed_checks = f"; failed in a row: {one.failed_checks}" if one.failed_checks else ""
    return [
        ("why", describe_reason(one, explanation.agent)),
        ("process", _describe_process(explanation, one)),
        ("restarts", _describe_restarts(explanation, one)),
        ("check", (one.check or "no result yet") + failed_checks),
        *([] if one.error_rate is None else [("errors", f"{describe_error_rate(one.error_rate)} of its recent calls")]),
        *([("beside it", one.beside)] if one.beside else []),
        *_list_change_facts(explanation),
        *list_rejection_facts(explanation.rejecting_xds_clients),
        ("next", _describe_next(explanation, one)),
    ]


def _list_job_facts(job: JobView, now: float) -> list[tuple[str, str]]:
    schedule = "manual" if job.schedule is None else f"{job.schedule} ({job.time_zone})"
    succeeded = "never" if job.succeeded_at is None else f"{format_duration(now - job.succeeded_at)} ago"
    totals = ", ".join(f"{count} {outcome}" for outcome, count in job.totals)
    runs = [f"{format_clock_time(run.at)}  {summarize_run(run)}" for run in reversed(job.runs)] or ["none yet"]
    return [
        ("schedule", schedule),
        ("succeeded", f"{succeeded}; in all: {totals}" if totals else succeeded),
        *label_first("runs", runs),
    ]


def _list_change_facts(explanation: MemberExplanation) -> list[tuple[str, str]]:
    agent, change = explanation.agent, explanation.change
    if change is None or not (agent.affected or change.reason.startswith(f"{agent.agent}/")):
        return []
    if explanation.member is None or not agent.affected:
        return [("change", line) for line in describe_change(change, [agent], explanation.now)]
    is_new = explanation.member.is_changed
    has = f"{change.number}, which" if is_new else f"{change.former}, while {change.number}"
    return [("change", f"it has configuration {has} is on trial")]


def _describe_next(explanation: MemberExplanation, one: MemberView) -> str:
    return describe_next_step(one, explanation.agent, explanation.now, host=explanation.host_name)


def _describe_process(explanation: MemberExplanation, one: MemberView) -> str:
    if one.pid is None:
        return f"none; {one.incarnation} started so far" if one.incarnation else "none yet"
    started_at = explanation.process_started_at
    up = "" if started_at is None else f", up for {format_duration(explanation.now - started_at)}"
    port = f", {join_address(one.host, one.port)}" if one.port is not None else ""
    return f"pid {one.pid}{port}, incarnation {one.incarnation}{up}"


def _describe_restarts(explanation: MemberExplanation, one: MemberView) -> str:
    retries = explanation.agent.startup_retries
    parts = [str(one.restarts), f"unexpected ends in a row: {one.failures}"]
    if retries is not None and not explanation.agent.dependencies_away:
        parts.append(f"failed starts in a row: {one.failed_starts} of {retries}")
    return "; ".join((*parts, f"restarts of the agent: {_describe_intensity(explanation)}"))


def _describe_intensity(explanation: MemberExplanation) -> str:
    agent = explanation.agent
    if agent.restart_limit is None or agent.restart_period_s is None:
        return "no limit"
    recent = sum(at > explanation.now - agent.restart_period_s for at in agent.recent_restarts)
    return f"{recent} of {agent.restart_limit} within {agent.restart_period_s:g} s"


def _list_agent_facts(explanation: MemberExplanation) -> list[tuple[str, str]]:
    agent, supervisor = explanation.agent, explanation.supervisor
    facts = [("why", agent.reason)] if agent.reason else []
    if agent.waits_for:
        facts.append(("waits for", ", ".join(agent.waits_for)))
    if agent.to_replace:
        facts.append(("to replace", ", ".join(agent.to_replace)))
    if agent.aborted:
        facts.append(("aborted", f"the last rolling restart: {agent.aborted}"))
    facts += _list_change_facts(explanation)
    facts += list_rejection_facts(explanation.rejecting_xds_clients)
    if supervisor is not None:
        pid = f"pid {supervisor.pid}" if supervisor.pid is not None else "no process"
        facts.append(("supervisor", f"{format_state(supervisor.state)}, {pid}, restarts: {supervisor.restarts}"))
    facts.append(("restarts", _describe_intensity(explanation)))
    # Members that serve come last: they matter least here.
    ordered = sorted(
        explanation.members, key=lambda one: (one.display_state == MemberState.SERVING, -(one.error_rate or 0.0))
    )
    members = [_describe_member(one, agent, explanation.now) for one in ordered[:_MAX_MEMBERS]]
    if len(ordered) > _MAX_MEMBERS:
        members.append(f"and {len(ordered) - _MAX_MEMBERS} more")
    return facts + label_first("members", members)


def _describe_member(one: MemberView, agent: AgentView, now: float) -> str:
    state = format_state(one.display_state if one.job is None else one.state)
    age = format_duration(now - one.display_state_since)
    errors = "" if one.error_rate is None else f", errors {describe_error_rate(one.error_rate)}"
    return f"{one.member} {state} for {age}{errors}: {describe_reason(one, agent)}"


def format_facts(facts: list[tuple[str, str]], width: int | None) -> list[StyledLine]:
    """Format (label, text) pairs as aligned lines, wrapped at `width` unless that is None."""
    lines: list[StyledLine] = []
    for label, text in facts:
        text_width = None if width is None else max(20, width - _LABEL_WIDTH - 2)
        # Escapes make a text longer.
        pieces = [text] if text_width is None else textwrap.wrap(escape_unprintable(text), text_width) or [""]
        for number, piece in enumerate(pieces):
            lines.append(((f"  {label if number == 0 else '':{_LABEL_WIDTH}}{piece}", None),))
    return lines


def format_event_lines(events: Sequence[Event], now: float, *, has_subjects: bool) -> list[StyledLine]:
    """Format the latest events with their ages under a title, collapsing repeated failures into one line."""
    lines = format_plain_lines("", "events, the newest first")
    for each in fold_failures(events)[:MAX_EVENTS]:
        event = each.newest
        when = f"{format_duration(now - event.at)} ago"
        start = f"  {when:{_LABEL_WIDTH}}" + (f"{event.subject}  " if has_subjects else "")
        if each.failures > 1:
            failed = f"failed {each.failures} times since {format_clock_time(each.since)}"
            lines.append(((start, None), (failed, Colour.RED), (f"  {extract_cause(event.reason)}", None)))
        else:
            before = f"{format_event_state(event, event.before)} -> " if event.before else ""
            after = (format_event_state(event, event.after), choose_event_colour(event))
            lines.append(((start + before, None), after, (f"  {format_event_reason(event)}", None)))
    return lines if events else lines + format_plain_lines("  none")


def _list_advice(explanation: MemberExplanation) -> list[str]:
    advice = _list_remedies(explanation)
    return advice and [*advice, *mention_waiting_files(explanation.change)]


def _list_remedies(explanation: MemberExplanation) -> list[str]:
    agent, host, events = explanation.agent, explanation.host_name, explanation.events
    if explanation.member is not None:
        return list_advice(explanation.member, agent, explanation.now, host=host, events=events)
    advice = []
    for problem in find_member_problems(explanation.members, [agent], host=host)[:MAX_PROBLEMS]:
        member, _ = split_selector(problem.members[0], [host])
        remedy = describe_fatal_signal(member, problem.reason, events) or problem.remedy
        advice.append(f"{problem.names}: {remedy}")
        advice.append(f"more about it: {format_advised_command('explain', problem.members[0])}")
    return advice


def _format_output(explanation: MemberExplanation) -> list[StyledLine]:
    if explanation.output_path is None:
        return []
    repeated = count_repeated_tail(explanation.output)
    title = "output (repeated)" if repeated else "output"
    last = explanation.output[-min(repeated or MAX_LINES, MAX_LINES) :] or ["none"]
    return format_plain_lines(
        "", f"{title}, the last lines of {explanation.output_path}", *(f"  {line}" for line in last)
    )


def build_bare_document(
    cluster: str, subject: str, events: Sequence[Event], host: HostView | None = None
) -> ExplainDocument:
    """Return the JSON keys that the explanations of all subjects have. Those about a member are empty."""
    where: OptionalExplainFields = {} if host is None else {"cluster_host": host.name, "is_current": host.is_current}
    return {
        "schemaVersion": SCHEMA_VERSION,
        "cluster": cluster,
        **where,
        "subject": subject,
        "member": None,
        "process_started": None,
        "next": None,
        "agent": None,
        "members": [],
        "supervisor": None,
        "events": [build_document(EventDocument, event) for event in events],
        "advice": [],
        "output": [],
        "output_path": None,
    }


def _build_document(explanation: MemberExplanation) -> ExplainDocument:
    member, now, started_at = explanation.member, explanation.now, explanation.process_started_at
    subject = explanation.agent.agent if member is None else member.member
    return {
        **build_bare_document(explanation.cluster, subject, explanation.events[:MAX_EVENTS], explanation.host),
        "member": build_optional_document(MemberDocument, member, now),
        "process_started": None if started_at is None else format_timestamp(started_at),
        "next": None if member is None else _describe_next(explanation, member),
        "agent": build_document(AgentDocument, explanation.agent),
        "members": [build_document(MemberDocument, each, now) for each in explanation.members],
        "supervisor": build_optional_document(ActorFields, explanation.supervisor),
        "advice": [*explanation.calls.list_advice(), *_list_advice(explanation)],
        "services": explanation.calls.documents,
        "slots": explanation.calls.slots,
        "output": list(explanation.output[-MAX_LINES:]),
        "output_path": explanation.output_path,
        "change": build_optional_document(ConfigurationDocument, explanation.change),
        "clients": build_client_documents(explanation.rejecting_xds_clients, now),
    }
