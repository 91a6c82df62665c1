"""Monitors this host's members and resource usage for the web dashboard, as a part of the `api` actor.

The subscribers are the API servers, on any host, that have a dashboard open. They long-poll: each request waits
here until something changes, so a crash is shown at once. While there are no subscribers, the observer only
records the members' resource usage, of which the last hour is kept.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from pathlib import Path
from typing import Any

from thespian.actors import ActorAddress

from quaestor_actors.actors.base import TreeActor
from quaestor_actors.actors.messages.hosts import ForwardedRequest
from quaestor_actors.actors.messages.loads import LoadsReply, LoadsRequest
from quaestor_actors.actors.messages.observer import (
    HostFacts,
    HostMeasurement,
    ObservationRequest,
    UsageReply,
    UsageRequest,
)
from quaestor_actors.actors.messages.status import StatusDifferenceReply
from quaestor_actors.actors.messages.view import MemberView, map_loads_to_members
from quaestor_actors.actors.tree_versions import FOLLOWER_REQUEST_ID, TreeCopy
from quaestor_actors.adapters.machine.host_usage import HostUsage, measure_host_usage
from quaestor_actors.adapters.members.usage import UsageMeter
from quaestor_actors.adapters.records.usage_ring import SAMPLE_INTERVAL_S, UsageSample, read_samples, write_samples
from quaestor_actors.core.hosts.selector import match_name_ignoring_case
from quaestor_actors.util.bounded import UnresponsiveError
from quaestor_actors.web.observed_host import VersionedHostState

MEASURE_INTERVAL_S = 3.0
"""The seconds between two measurements of resource usage while there are subscribers."""
BALANCER_LOADS_TIMEOUT_S = 0.5
"""The seconds that a measurement waits for the balancer's loads before it continues without them."""
MAX_UNANSWERED_REQUESTS = 2
"""Until then the balancer's last answer holds, so that a late one does not look like the end of a problem."""
SUBSCRIBER_IDLE_TIMEOUT_S = 10.0
"""The seconds after the last update request for which the observer assumes it still has subscribers."""

_NO_LOADS = LoadsReply(request_id="", loads=())
_REQUEST_ID_FOR_ROOT_QUERIES = "observer"


class HostObserver:
    """The monitor that follows this host's tree, measures its members, and answers requests for updates."""

    def __init__(self, owner: TreeActor, logs: Path, collect_host_facts: Callable[[], None]) -> None:
        """Begin to follow the supervision tree, and schedule the first measurement.

        Args:
            owner: the actor, which has reported that it is ready. It calls `handle_message`.
            logs: the cluster's log directory.
            collect_host_facts: makes another thread collect the `HostFacts`, which then come as a message.
        """
        self._api_actor, self._log_directory, self._start_collecting_host_facts = owner, logs, collect_host_facts
        self._versioned_host_state = VersionedHostState()
        self._root_tree = TreeCopy()
        self._pending_long_poll_requests: list[tuple[ObservationRequest, ActorAddress]] = []
        self._subscribers_count_as_gone_at = -math.inf
        self._is_waiting_for_balancer_loads = False
        self._loads = _NO_LOADS
        self._unanswered_requests = 0
        self._usage_meter = UsageMeter()
        self._last_timed_host_usage: tuple[float, HostUsage] | None = None
        """The time and result of the last measurement of the machine's CPU and memory usage."""
        self._last_written_usage_interval: float | None = None
        """The number of the last sampling interval for which usage samples were written to disk."""
        self._last_usage_file_write_error = ""
        owner.send(owner.parent, self._root_tree.request_next())
        owner.call_in(self._on_timer, MEASURE_INTERVAL_S)

    def handle_message(self, message: Any) -> bool:
        """Handle a message if it is meant for the observer, and return whether it was."""
        match message:
            case ForwardedRequest(request=ObservationRequest() as request):
                self._add_subscriber_request(request, message.reply_to)
            case ForwardedRequest(request=UsageRequest() as request):
                self._api_actor.send(message.reply_to, self._read_usage_history(request))
            case StatusDifferenceReply() if message.request_id == FOLLOWER_REQUEST_ID:
                self._root_tree = self._root_tree.apply(message.difference)
                self._api_actor.send(self._api_actor.parent, self._root_tree.request_next())
            case LoadsReply() if message.request_id == _REQUEST_ID_FOR_ROOT_QUERIES:
                # It is incomplete also if only another host's balancer is silent.
                if message.is_complete or message.loads or message.services:
                    self._loads, self._unanswered_requests = message, 0
                self._finish_usage_measurement()
            case HostFacts():
                self._versioned_host_state.update_host_facts(message)
            case _:
                return False
        self._answer_subscribers()
        return True

    def _on_timer(self) -> None:
        """Start a measurement, or finish one for which the balancer's loads have not arrived in time."""
        if self._is_waiting_for_balancer_loads:
            self._finish_usage_measurement()
            self._answer_subscribers()
        else:
            self._begin_usage_measurement()

    @property
    def _now(self) -> float:
        return self._api_actor.env.clock()

    @property
    def _members(self) -> tuple[MemberView, ...]:
        return () if self._root_tree.tree is None else self._root_tree.tree.members

    @property
    def _has_recent_subscribers(self) -> bool:
        return self._now < self._subscribers_count_as_gone_at

    # Subscribers

    def _add_subscriber_request(self, request: ObservationRequest, reply_to: ActorAddress) -> None:
        is_first = not self._has_recent_subscribers
        self._subscribers_count_as_gone_at = self._now + SUBSCRIBER_IDLE_TIMEOUT_S
        self._pending_long_poll_requests.append((request, reply_to))
        if is_first:
            self._begin_usage_measurement()

    def _answer_subscribers(self) -> None:
        if self._root_tree.tree is None or not self._pending_long_poll_requests:
            return
        self._versioned_host_state.update_tree(self._root_tree.tree)
        waiting, self._pending_long_poll_requests = self._pending_long_poll_requests, []
        for request, reply_to in waiting:
            if (reply := self._versioned_host_state.build_update_for_subscriber(request)) is None:
                self._pending_long_poll_requests.append((request, reply_to))
            else:
                self._api_actor.send(reply_to, reply)

    # Measurements

    def _begin_usage_measurement(self) -> None:
        self._is_waiting_for_balancer_loads = True
        self._unanswered_requests += 1
        self._api_actor.send(self._api_actor.parent, LoadsRequest(request_id=_REQUEST_ID_FOR_ROOT_QUERIES))
        self._api_actor.call_in(self._on_timer, BALANCER_LOADS_TIMEOUT_S)
        if self._has_recent_subscribers:
            self._start_collecting_host_facts()

    def _finish_usage_measurement(self) -> None:
        if not self._is_waiting_for_balancer_loads:
            return
        self._is_waiting_for_balancer_loads = False
        is_silent = self._unanswered_requests > MAX_UNANSWERED_REQUESTS
        reply = _NO_LOADS if is_silent else self._loads
        names = {each.pid: each.member for each in self._members if each.pid is not None}
        members = tuple(
            (names[pid], None if each.cpu_percent is None else round(each.cpu_percent, 1), each.memory_bytes)
            for pid, each in self._usage_meter.measure(names).items()
        )
        now, machine = self._now, measure_host_usage()
        before, self._last_timed_host_usage = self._last_timed_host_usage, (now, machine)
        busy = None if before is None else (machine.cpu_s - before[1].cpu_s) / (now - before[0]) / machine.cpu_count
        measurement = HostMeasurement(
            at=now,
            members=members,
            loads=reply.loads,
            queues=reply.queues,
            services=reply.services,
            is_balancer_silent=is_silent,
            cpu_percent=None if busy is None else round(100 * min(busy, 1.0), 1),
            memory_percent=round(100 * (1 - machine.available_bytes / machine.memory_bytes), 1),
        )
        self._versioned_host_state.update_measurement(measurement)
        at = self._api_actor.env.wall_clock()
        if at // SAMPLE_INTERVAL_S != self._last_written_usage_interval:
            self._last_written_usage_interval = at // SAMPLE_INTERVAL_S
            self._write_usage_samples(at, measurement)
        self._api_actor.call_at(
            self._on_timer,
            now + (MEASURE_INTERVAL_S if self._has_recent_subscribers else SAMPLE_INTERVAL_S - at % SAMPLE_INTERVAL_S),
        )

    # Usage history of the last hour

    def _write_usage_samples(self, at: float, measurement: HostMeasurement) -> None:
        loads = map_loads_to_members(self._members, measurement.loads)
        samples: dict[str, UsageSample] = {
            name: (cpu, size, loads.get(name)) for name, cpu, size in measurement.members
        }
        try:
            write_samples(self._log_directory, at, samples)
        except OSError as error:
            if str(error.strerror) != self._last_usage_file_write_error:
                self._last_usage_file_write_error = str(error.strerror)
                self._api_actor.log.warning(
                    "the last hour of members is not written to %s: %s", self._log_directory, error.strerror
                )
        else:
            self._last_usage_file_write_error = ""

    def _read_usage_history(self, request: UsageRequest) -> UsageReply:
        names = [each.member for each in self._members]
        member = match_name_ignoring_case(request.member, names)
        now = self._api_actor.env.wall_clock()
        try:
            samples = tuple((now - at, *sample) for at, sample in read_samples(self._log_directory, member, now))
        except UnresponsiveError as error:
            return UsageReply(request_id=request.request_id, refusal=str(error))
        refusal = (
            "" if samples or member in names else f"there is no member {request.member!r}; name one, such as Worker/2"
        )
        return UsageReply(request_id=request.request_id, samples=samples, refusal=refusal)
