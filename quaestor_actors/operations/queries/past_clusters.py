"""Determines from a cluster's events when and why it stopped, and what people had decided before that."""

from __future__ import annotations

import os
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from quaestor_actors.adapters.records import runtime_directory
from quaestor_actors.adapters.records.event_log import (
    ROOT_EVENTS_FILE_NAME,
    EventLog,
    EventLogReader,
    build_older_log_path,
)
from quaestor_actors.adapters.records.event_selection import ClusterEventReader, select_new_events
from quaestor_actors.core.event import Event, EventKind
from quaestor_actors.core.hosts.selector import format_member_list
from quaestor_actors.core.spec import ClusterSpec
from quaestor_actors.core.states import ESSENTIAL_STOP_PREFIX, ClusterPhase, MemberState
from quaestor_actors.errors import NotRunningError, QuaestorError
from quaestor_actors.operations.queries.hosts import find_running_cluster
from quaestor_actors.operations.queries.records import find_log_directory
from quaestor_actors.operations.views.folding import extract_cause
from quaestor_actors.operations.views.text import format_clock_time

_RECENT_EVENTS = 100
"""How many events about the cluster are searched for its last phases. Events of other kinds may follow those."""


def describe_last_end(name: str | None) -> str:
    """Return a sentence on when and why a cluster stopped, or an empty string if it runs or that is unknown."""
    with suppress(NotRunningError):
        find_running_cluster(name)
        return ""
    try:
        return _describe_end(find_log_directory(name))[0]
    except QuaestorError:
        return ""


def describe_death(logs: Path) -> str:
    """Say how a cluster that does not run has ended, if nobody has asked for that. `logs` is its log directory."""
    sentence, is_death = _describe_end(logs)
    return sentence if is_death else ""


def was_stopped(logs: Path) -> bool:
    """Return whether the last run of a cluster has ended as somebody wished, or `down` has followed its death."""
    sentence, is_death = _describe_end(logs)
    return bool(sentence) and not is_death


def record_down(name: str | None) -> str:
    """Note that a cluster which has died is meant to be down. Return its name, or nothing if it has not died."""
    with suppress(QuaestorError, OSError):
        if describe_death(logs := find_log_directory(name)):
            EventLog(logs / ROOT_EVENTS_FILE_NAME).append(
                Event(at=time.time(), kind=EventKind.CLUSTER, subject=logs.name, before=None, after=each, reason="down")
                for each in (ClusterPhase.STOPPING.value, ClusterPhase.STOPPED.value)
            )
            return logs.name
    return ""


def _read_phases(logs: Path) -> list[Event]:
    events = select_new_events([EventLogReader(logs / ROOT_EVENTS_FILE_NAME)], [logs.name], count=_RECENT_EVENTS)
    return [each for each in events if each.kind is EventKind.CLUSTER]


def _was_killed(logs: Path, phases: list[Event]) -> bool:
    # After a long run, newer events have displaced that of the start.
    return (
        phases[-1].after == ClusterPhase.RUNNING
        if phases
        else build_older_log_path(logs / ROOT_EVENTS_FILE_NAME).exists()
    )


def _describe_end(logs: Path) -> tuple[str, bool]:
    if _was_killed(logs, phases := _read_phases(logs)):
        at = max((each.at for each in ClusterEventReader(logs).read_new_events(count=1)), default=0.0)
        return f"{logs.name} was killed after {format_clock_time(at)}, or its machine went down", True
    if not phases:
        return "", False
    reason = next((each for each in phases[-2:] if each.after == ClusterPhase.STOPPING), phases[-1]).reason
    sentence = f"{logs.name} stopped at {format_clock_time(phases[-1].at)}: {extract_cause(reason)}"
    return sentence, reason.startswith(ESSENTIAL_STOP_PREFIX)


def describe_undone_stops(spec: ClusterSpec) -> Iterator[str]:
    """Yield a remark on the members that a person has stopped or drained, and that the cluster's start lets run."""
    states = runtime_directory.find_runtime_base_directory(os.environ) / spec.name / "agents"
    last: dict[str, Event] = {}
    with suppress(QuaestorError, OSError):
        logs = find_log_directory(spec.name)
        # The next launcher continues where a killed one has stopped.
        if _was_killed(logs, _read_phases(logs)) and any(states.glob("*.json")):
            return
        for agent in (each for each in spec.agents if not (each.job or each.floating)):
            path = logs / f"{agent.agent_type}.events"
            # To parse all events would slow each start.
            if any(
                b'"stopped by ' in data or b'"drained by ' in data for _, data in EventLogReader(path).iter_new_blocks()
            ):
                events = select_new_events([EventLogReader(path)])
                last |= {each.subject: each for each in events if each.before and each.subject in agent.members}
    for state, command in ((MemberState.STOPPED, "stop"), (MemberState.DRAINED, "drain")):
        if names := [
            name for name, each in last.items() if each.after == state and each.reason.startswith(f"{state} by ")
        ]:
            yield f"this start undoes `quaestor {command}` of {format_member_list(names)}; repeat it if it still holds"
