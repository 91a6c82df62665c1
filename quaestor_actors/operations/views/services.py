"""Pure functions that say how the calls of each service fare, as text and as JSON."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence

from quaestor_actors.actors.messages.view import TreeView
from quaestor_actors.actors.services import ServiceView
from quaestor_actors.core.balancing.call_result import CallResult
from quaestor_actors.core.balancing.service_health import Cause
from quaestor_actors.core.balancing.tally import Row
from quaestor_actors.core.duration import format_duration
from quaestor_actors.core.hosts.selector import append_host_to_member_name
from quaestor_actors.core.location import join_address
from quaestor_actors.core.metrics.counter_files import CALL_DURATION_BUCKETS as BUCKETS
from quaestor_actors.core.service_report import StoredCounts
from quaestor_actors.core.stored_requests import State
from quaestor_actors.operations.views.problems import SERVICE_SYMPTOMS, describe_service_problems
from quaestor_actors.operations.views.status_documents import CallCountsDocument, ServiceDocument, SlotDocument
from quaestor_actors.operations.views.text import escape_unprintable, format_count, format_state, label_first
from quaestor_actors.util.data_classes import dataclass

MAX_SLOTS = 20


def format_service_lines(services: Iterable[ServiceView]) -> list[str]:
    """Return a line for each service, first for those that fail their callers."""
    ordered = sorted(services, key=lambda each: each.trouble is None)
    return [escape_unprintable(line) for each in ordered for line in _iter_lines(each)]


def _iter_lines(service: ServiceView) -> Iterator[str]:
    yield f"service {service.service}: {describe_service(service)}"
    if service.trouble is not None and service.trouble.cause is Cause.BAD_INPUT:
        yield f"service {service.service}: {service.trouble.reason}"


def describe_service(service: ServiceView) -> str:
    trouble = "" if service.trouble is None else f"{SERVICE_SYMPTOMS[service.trouble.cause]}; "
    stored = (counts := describe_stored(service.stored or {})) and f"stored requests: {counts}"
    return trouble + "; ".join(filter(None, (_describe_calls(service), _describe_present(service), stored)))


def describe_stored(counts: StoredCounts) -> str:
    """Return "" if there are none."""
    return ", ".join(f"{counts[each]} {each}" for each in State if counts.get(each))


def _describe_calls(service: ServiceView) -> str:
    recent = service.recent
    if not recent.ended:
        # A balancer of 0.4.0 counts none.
        return f"no call {'was reported' if service.slots is None else 'has ended'} in the last minute"
    answered = f"{recent.count_calls(CallResult.ANSWERED)} of {format_count(recent.ended, 'call')} answered"
    others = [f"{count} {format_state(each)}" for each in list(CallResult)[1:] if (count := recent.count_calls(each))]
    means = {"wait": BUCKETS.compute_mean_s(recent.wait), "work": BUCKETS.compute_mean_s(recent.work)}
    times = [f"{name} {_format_seconds(seconds)}" for name, seconds in means.items() if seconds is not None]
    return ", ".join((f"{answered} in the last minute", *others)) + (f"; mean {', '.join(times)}" if times else "")


def _describe_present(service: ServiceView) -> str:
    if service.waiting is None:
        return f"{format_count(service.members, 'member')} offered"
    slots = "" if service.slots is None else f"{service.used_slots} of {format_count(service.slots, 'slot')} in use, "
    oldest = f", the oldest for {_format_seconds(service.longest_wait_s or 0.0)}" if service.waiting else ""
    where = f"; the queue is on {service.queue_host}" if service.queue_host else ""
    return f"{slots}{service.waiting} waiting{oldest}{where}"


def _format_seconds(seconds: float) -> str:
    return format_duration(seconds, in_sentence=True)


@dataclass(frozen=True, slots=True, kw_only=True)
class ServiceCalls:
    """What `explain` shows of some services."""

    services: Sequence[ServiceView] = ()
    slots: Sequence[SlotDocument] = ()

    @property
    def documents(self) -> list[ServiceDocument]:
        return list(map(build_service_document, self.services))

    def list_facts(self) -> list[tuple[str, str]]:
        lines = [f"{each.service}: {describe_service(each)}" for each in self.services]
        holders = [_describe_slot(each) for each in self.slots[:MAX_SLOTS]]
        if len(self.slots) > MAX_SLOTS:
            holders.append(f"and {len(self.slots) - MAX_SLOTS} more, with -o json")
        return label_first("calls", lines) + label_first("slots", holders)

    def list_advice(self) -> list[str]:
        problems = describe_service_problems(self.services)
        return [f"{each.names} {each.symptom}: {each.reason}; {each.remedy}" for each in problems]


def _describe_slot(slot: SlotDocument) -> str:
    where = slot["member"] or slot["address"]
    if slot["for_s"] is None:
        return f"{where}: a call that only the member reports"
    client = f"{slot['client']}, which has given it up" if slot["is_given_up"] else slot["client"]
    return f"{where}: {slot['method'] or 'a call'} for {_format_seconds(slot['for_s'])}, from {client}"


def build_slot_documents(services: Iterable[ServiceView], trees: Mapping[str, TreeView]) -> list[SlotDocument]:
    """`trees` are those of the hosts, by name."""
    members = {
        join_address(each.host, each.port): append_host_to_member_name(each.member, host)
        for host, tree in trees.items()
        for each in tree.members
        if each.port
    }
    return [
        {
            "service": each.service,
            "address": address,
            "member": members.get(address, ""),
            "client": client or None,
            "method": method or None,
            "for_s": _round(seconds),
            "is_given_up": is_given_up,
        }
        for each in services
        for address, client, method, seconds, is_given_up in each.holders
    ]


def build_service_document(service: ServiceView) -> ServiceDocument:
    return {
        "service": service.service,
        "agents": list(service.agents),
        "summary": describe_service(service),
        "problem": None if service.trouble is None else service.trouble.cause.value,
        "members": service.members,
        "slots": service.slots,
        "used_slots": service.used_slots,
        "waiting": service.waiting,
        "queue_host": service.queue_host,
        "stored": service.stored,
        "calls": count_calls(service.totals),
        "last_minute": count_calls(service.recent),
        "mean_wait_s": _round(BUCKETS.compute_mean_s(service.recent.wait)),
        "mean_work_s": _round(BUCKETS.compute_mean_s(service.recent.work)),
    }


def count_calls(row: Row) -> CallCountsDocument:
    return {
        "answered": row.count_calls(CallResult.ANSWERED),
        "failed": row.count_calls(CallResult.FAILED),
        "expired_waiting": row.count_calls(CallResult.EXPIRED_WAITING),
        "expired_running": row.count_calls(CallResult.EXPIRED_RUNNING),
        "refused": row.count_calls(CallResult.REFUSED),
        "cancelled": row.count_calls(CallResult.CANCELLED),
    }


def _round(seconds: float | None) -> float | None:
    return None if seconds is None else round(seconds, 3)
