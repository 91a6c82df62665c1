"""Converts the times in a host's answers to another clock."""

from __future__ import annotations

from dataclasses import replace
from typing import Any, cast

from quaestor_actors.actors.messages import observer, view
from quaestor_actors.actors.messages.loads import LoadsReply
from quaestor_actors.core.job.record import JobRun

_FIELDS: dict[type, tuple[str, ...]] = {
    view.TreeView: ("actors", "agents", "members", "registry", "coordination", "change"),
    view.ActorView: ("since", "crashed_at"),
    view.AgentView: ("recent_restarts", "settles_at"),
    view.MemberView: ("since", "deadline", "recycle_at", "failed_at", "failing_since", "crashed_at", "job"),
    view.JobView: ("next_at", "runs", "verdict", "succeeded_at"),
    JobRun: ("at", "due_at"),
    view.RegistryView: ("since",),
    view.CoordinationView: ("since",),
    view.ConfigurationView: ("at",),
    LoadsReply: ("loads", "services"),
    view.LoadView: ("ejected_at", "withheld_at"),
    observer.ObservationReply: ("measurement", "surroundings"),
    observer.HostMeasurement: ("loads", "services"),
    observer.HostFacts: ("groups",),
    observer.LeaderView: ("since",),
}
"""The fields that are times, or contain some. The times of a silence are its version, so they must stay."""
_SERVICE_REPORT_KEYS = ("trouble", "new_trouble")


def shift_times[T](value: T, seconds: float) -> T:
    """A `TreeDifference` stays as it is, because the tree that it updates may have been shifted by another amount."""
    return cast("T", _shift(value, seconds)) if seconds else value


def _shift(value: Any, seconds: float) -> Any:
    match value:
        case float() | int():
            return value + seconds
        case tuple():
            return tuple(_shift(each, seconds) for each in value)
        case dict():
            return value | {key: _shift(value[key], seconds) for key in _SERVICE_REPORT_KEYS if key in value}
        case _ if names := _FIELDS.get(type(value)):
            return replace(value, **{name: _shift(getattr(value, name), seconds) for name in names})
    return value
