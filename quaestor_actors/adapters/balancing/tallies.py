"""Keeps the tally of each service that has calls, in a file that outlives the balancer, and reports from it."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path
from typing import TYPE_CHECKING

from quaestor_actors.adapters.connections.store_socket import StoreSocket
from quaestor_actors.adapters.records.counter_file import MetricCounterFile
from quaestor_actors.core.balancing.call_record import CallRecord
from quaestor_actors.core.balancing.ejection import CallCounts
from quaestor_actors.core.balancing.live_view import LiveView, ServiceKey, list_usable
from quaestor_actors.core.balancing.service_health import CAUSES_OF_0_5, KindTallies, find_trouble
from quaestor_actors.core.balancing.tally import RECENT_S, Tally, add_rows, pack_rows
from quaestor_actors.core.balancing.traffic import TrafficTracker
from quaestor_actors.core.metrics.counter_files import name_call_file
from quaestor_actors.core.service_report import ServiceReport
from quaestor_actors.core.xds.names import build_resource_name

if TYPE_CHECKING:
    from quaestor_actors.adapters.balancing.places import QueuePlaces
    from quaestor_actors.adapters.balancing.queues import ServiceQueues

SAMPLE_INTERVAL_S = 1.0


class ServiceTallies:
    """Thread-safe. The owner calls `sample` every `SAMPLE_INTERVAL_S` until that returns False."""

    def __init__(
        self, directory: Path | None, *, queued: Iterable[str], view: Callable[[], LiveView], traffic: TrafficTracker
    ) -> None:
        self._directory, self._queued, self._view, self._traffic = directory, frozenset(queued), view, traffic
        self._lock = threading.Lock()
        self._tallies: dict[str, Tally] = {}
        self._kinds = {
            each: KindTallies(lambda: Tally(MetricCounterFile(None), has_queue=False)) for each in self._queued
        }
        self._reported_at: dict[ServiceKey, float] = {}
        """The services without a queue that have had calls lately."""

    def count_calls(self, service: str, calls: Iterable[CallRecord]) -> None:
        with self._lock:
            for call in calls:
                self._open(service).count_call(call, now=call.at)
                self._kinds[service].count_call(call)

    def count_reported(self, counts: Mapping[ServiceKey, CallCounts]) -> None:
        for key, (ended, failed) in counts.items():
            if (service := build_resource_name(*key)) not in self._queued:
                self._reported_at[key] = time.monotonic()
                with self._lock:
                    self._open(service).count_reported(ended, failed, now=time.time())

    def sample(self, queues: ServiceQueues) -> bool:
        """Count the busy members, and return whether any service may still have some."""
        members = {name: (pool.busy_members, pool.members) for name, pool in queues.describe(only_active=True).items()}
        self._reported_at = {key: at for key, at in self._reported_at.items() if time.monotonic() < at + RECENT_S}
        for key in self._reported_at:
            loads = [self._traffic.estimate_load(each.registration.location) for each in list_usable(self._view(), key)]
            members[build_resource_name(*key)] = sum(each.current_requests > 0 for each in loads), len(loads)
        with self._lock:
            for service, (busy, offered) in members.items():
                self._open(service).sample(busy=busy, members=offered, now=time.time())
        return bool(members)

    def report(
        self, queues: ServiceQueues, places: QueuePlaces, *, with_holders: bool, history_of: str
    ) -> list[ServiceReport]:
        """Describe each service that has a queue, a usable member, or calls. Or only `history_of`."""
        view, pools, now, reports = self._view(), queues.describe(), time.time(), list[ServiceReport]()
        keys = {build_resource_name(*key): key for key in view.services}
        with self._lock:
            counted = list(self._tallies)
        known = {*keys, *pools, *counted}
        for service in sorted(known & {history_of} if history_of else known):
            key, pool = keys.get(service, ("", service)), pools.get(service)
            pool = pool and pool._replace(split=places.describe_split(service))
            usable = [each.registration.location for each in list_usable(view, key)]
            report = ServiceReport(
                service=service,
                host="",
                is_alone=False,
                is_shared=pool is None and any(map(self._traffic.counts_failures, usable)),
                members=len(usable),
                slots=pool and (pool.used_slots, pool.slots),
                totals=(),
                recent=(),
                trouble=None,
                holders=queues.list_holders(service) if with_holders else (),
                history=b"",
                is_holder=places.is_holder(service),
            )
            if pool and self._directory and (stored := StoreSocket(self._directory, service).read_counts()):
                report["stored"] = stored
            with self._lock:
                if pool or service in self._tallies or history_of:
                    tally = self._open(service)
                    kinds, all_fail = self._kinds.get(service), self._traffic.is_failing(key)
                    trouble = find_trouble(tally, pool, kinds, all_fail=all_fail, now=now)
                    report["totals"] = tuple(tally.totals.values)
                    report["recent"] = tuple(add_rows(tally.iter_rows(now, RECENT_S)).values)
                    if trouble is not None and trouble.cause not in CAUSES_OF_0_5:
                        report["new_trouble"] = trouble.cause.value, trouble.since, trouble.reason
                    elif trouble is not None:
                        report["trouble"] = trouble.cause.value, trouble.since, trouble.reason
                    report["history"] = pack_rows(tally.iter_rows(now)) if history_of else b""
            if usable or pool or report["recent"] or report["history"]:
                reports.append(report)
        return reports

    def _open(self, service: str) -> Tally:
        if (tally := self._tallies.get(service)) is None:
            has_queue = service in self._queued
            path = self._directory and self._directory / name_call_file(service, has_queue=has_queue)
            tally = self._tallies[service] = Tally(MetricCounterFile(path), has_queue=has_queue)
        return tally
