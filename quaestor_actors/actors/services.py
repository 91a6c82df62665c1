"""Joins what the balancers of all hosts report about each service."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from quaestor_actors.actors.messages.view import AgentView
from quaestor_actors.core.balancing.service_health import Cause, Trouble
from quaestor_actors.core.balancing.tally import Row, add_rows
from quaestor_actors.core.location import QueueLength
from quaestor_actors.core.service_report import Holder, ServiceReport, StoredCounts, read_trouble
from quaestor_actors.util.data_classes import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class ServiceView:
    service: str
    agents: tuple[str, ...]
    """Those that offer it."""
    members: int = 0
    """Those that the balancers offer."""
    used_slots: int | None = None
    slots: int | None = None
    """None without a queue, and if only balancers of 0.4.0 answer."""
    waiting: int | None = None
    """None without a queue."""
    longest_wait_s: float | None = None
    queue_host: str | None = None
    """The one that has its queue, if several share that."""
    stored: StoredCounts | None = None
    """Those of all hosts that answer. None if no gateway stores requests."""
    totals: Row = Row()
    recent: Row = Row()
    trouble: Trouble | None = None
    holders: Sequence[Holder] = ()


def merge_services(
    reports: Iterable[ServiceReport], queues: Iterable[QueueLength], agents: Iterable[AgentView]
) -> list[ServiceView]:
    """Return the services by name. One of gRPC agents is there even if no balancer knows a member of it."""
    reported: dict[str, list[ServiceReport]] = {}
    lengths: dict[str, list[QueueLength]] = {}
    offering: dict[str, dict[str, AgentView]] = {}
    for report in reports:
        reported.setdefault(report["service"], []).append(report)
    for queue in queues:
        lengths.setdefault(queue[0], []).append(queue)
    for agent in agents:
        for service in agent.services:
            offering.setdefault(service, {})[agent.agent] = agent
    expected = (name for name, by in offering.items() if any(each.is_probed_by_grpc for each in by.values()))
    return [
        _merge(name, reported.get(name, ()), lengths.get(name, ()), tuple(offering.get(name, ())))
        for name in sorted({*reported, *lengths, *expected})
    ]


def name_host(reports: Iterable[ServiceReport], host: str) -> list[ServiceReport]:
    return [{**each, "host": host} for each in reports]


def group_by_members(reports: Sequence[ServiceReport]) -> list[Sequence[ServiceReport]]:
    """Return a service's reports in groups that have the same members. Without etcd, each host has its own."""
    together = [each for each in reports if not each["is_alone"]]
    return [*([each] for each in reports if each["is_alone"]), *([together] if together else [])]


def select_counting(reports: Sequence[ServiceReport]) -> Sequence[ServiceReport]:
    """Return those of such a group whose calls add up to all its calls."""
    if any(each["is_shared"] for each in reports):
        return [max(reports, key=lambda each: Row(each["totals"]).ended)]
    return reports


def _merge(
    service: str, reports: Sequence[ServiceReport], queues: Sequence[QueueLength], agents: tuple[str, ...]
) -> ServiceView:
    groups = group_by_members(reports)
    counting = [each for group in groups for each in select_counting(group)]
    slots = list(filter(None, ([each["slots"] for each in group if each["slots"] is not None] for group in groups)))
    troubles = [Trouble(Cause(found[0]), *found[1:]) for each in reports if (found := read_trouble(each)) is not None]
    holders = [holder for each in reports for holder in each["holders"]]
    # A balancer without the queue's clients knows only that the members have calls.
    known = {address for address, _, _, seconds, _ in holders if seconds is not None}
    unknown = dict.fromkeys(each for each in holders if each[0] not in known)
    stored = [each["stored"] for each in reports if "stored" in each]
    return ServiceView(
        service=service,
        agents=agents,
        members=sum(max(each["members"] for each in group) for group in groups),
        used_slots=sum(max(used for used, _ in group) for group in slots) if slots else None,
        slots=sum(max(total for _, total in group) for group in slots) if slots else None,
        waiting=sum(waiting for _, waiting, _ in queues) if queues else None,
        longest_wait_s=max((wait_s for _, _, wait_s in queues), default=None),
        queue_host=next((each["host"] for each in reports if each.get("is_holder")), None),
        stored={name: sum(each.get(name, 0) for each in stored) for name in stored[0]} if stored else None,
        totals=add_rows(Row(each["totals"]) for each in counting),
        recent=add_rows(Row(each["recent"]) for each in counting),
        trouble=min(troubles, key=lambda each: (each.cause is Cause.BAD_INPUT, each.since), default=None),
        holders=[
            *unknown,
            *sorted((each for each in holders if each[3] is not None), key=lambda each: -(each[3] or 0)),
        ],
    )
