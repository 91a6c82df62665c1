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
    ObservationReply,
    ObservationRequest,
    UsageReply,
    UsageRequest,
)
from quaestor_actors.actors.messages.status import StatusDifferenceReply
from quaestor_actors.actors.messages.view import MemberView, TreeView, map_loads_to_members
from quaestor_actors.actors.tree_versions import FOLLOWER_REQUEST_ID, TreeCopy, VersionedTree
from quaestor_actors.adapters.machine.host_usage import HostUsage, measure_host_usage
from quaestor_actors.adapters.members.usage import UsageMeter
from quaestor_actors.adapters.records.usage_ring import SAMPLE_INTERVAL_S, UsageSample, read_samples, write_samples
from quaestor_actors.core.hosts.selector import match_name_ignoring_case
from quaestor_actors.util.bounded import UnresponsiveError

MEASURE_INTERVAL_S = 3.0
"""The seconds between two measurements of resource usage while there are subscribers."""
LOADS_TIMEOUT_S = 0.5
"""The seconds that a measurement waits for the balancer's loads before it continues without them."""
MAX_UNANSWERED = 2
"""Until then the balancer's last answer holds, so that a late one does not look like the end of a problem."""
SUBSCRIPTION_S = 10.0
"""The seconds after the last update request for which the observer assumes it still has subscribers."""

_NO_LOADS = LoadsReply(request_id="", loads=())
_REQUEST_ID = "observer"


class HostObserver:
    def __init__(self, actor: TreeActor, logs: Path, collect_facts: Callable[[], None]) -> None:
        """The actor must have reported that it is ready. `collect_facts` has the `HostFacts` come as a message."""
        self._actor, self._logs, self._collect_facts = actor, logs, collect_facts
        self._state = VersionedHostState()
        self._copy = TreeCopy()
        self._waiting: list[tuple[ObservationRequest, ActorAddress]] = []
        self._subscribed_until = -math.inf
        self._awaits_loads = False
        self._loads = _NO_LOADS
        self._unanswered = 0
        self._meter = UsageMeter()
        self._last_usage: tuple[float, HostUsage] | None = None
        self._written_interval: float | None = None
        """The number of the last sampling interval for which usage samples were written to disk."""
        self._write_error = ""
        actor.send(actor.parent, self._copy.request_next())
        actor.call_in(self._on_timer, MEASURE_INTERVAL_S)

    def handle_message(self, message: Any) -> bool:
        """Handle a message if it is meant for the observer, and return whether it was."""
        match message:
            case ForwardedRequest(request=ObservationRequest() as request):
                self._subscribe(request, message.reply_to)
            case ForwardedRequest(request=UsageRequest() as request):
                self._actor.send(message.reply_to, self._read_usage(request))
            case StatusDifferenceReply() if message.request_id == FOLLOWER_REQUEST_ID:
                self._copy = self._copy.apply(message.difference)
                self._actor.send(self._actor.parent, self._copy.request_next())
            case LoadsReply() if message.request_id == _REQUEST_ID:
                # It is incomplete also if only another host's balancer is silent.
                if message.is_complete or message.loads or message.services:
                    self._loads, self._unanswered = message, 0
                self._end_measuring()
            case HostFacts():
                self._state.update_facts(message)
            case _:
                return False
        self._answer_subscribers()
        return True

    def _on_timer(self) -> None:
        """Start a measurement, or finish one for which the balancer's loads have not arrived in time."""
        if self._awaits_loads:
            self._end_measuring()
            self._answer_subscribers()
        else:
            self._begin_measuring()

    @property
    def _now(self) -> float:
        return self._actor.env.clock()

    @property
    def _members(self) -> tuple[MemberView, ...]:
        return () if self._copy.tree is None else self._copy.tree.members

    @property
    def _has_subscribers(self) -> bool:
        return self._now < self._subscribed_until

    # Subscribers

    def _subscribe(self, request: ObservationRequest, reply_to: ActorAddress) -> None:
        is_first = not self._has_subscribers
        self._subscribed_until = self._now + SUBSCRIPTION_S
        self._waiting.append((request, reply_to))
        if is_first:
            self._begin_measuring()

    def _answer_subscribers(self) -> None:
        if self._copy.tree is None or not self._waiting:
            return
        self._state.update_tree(self._copy.tree)
        waiting, self._waiting = self._waiting, []
        for request, reply_to in waiting:
            if (reply := self._state.build_update(request)) is None:
                self._waiting.append((request, reply_to))
            else:
                self._actor.send(reply_to, reply)

    # Measurements

    def _begin_measuring(self) -> None:
        self._awaits_loads = True
        self._unanswered += 1
        self._actor.send(self._actor.parent, LoadsRequest(request_id=_REQUEST_ID))
        self._actor.call_in(self._on_timer, LOADS_TIMEOUT_S)
        if self._has_subscribers:
            self._collect_facts()

    def _end_measuring(self) -> None:
        if not self._awaits_loads:
            return
        self._awaits_loads = False
        is_silent = self._unanswered > MAX_UNANSWERED
        reply = _NO_LOADS if is_silent else self._loads
        names = {each.pid: each.member for each in self._members if each.pid is not None}
        members = tuple(
            (names[pid], None if each.cpu_percent is None else round(each.cpu_percent, 1), each.memory_bytes)
            for pid, each in self._meter.measure(names).items()
        )
        now, machine = self._now, measure_host_usage()
        before, self._last_usage = self._last_usage, (now, machine)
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
        self._state.update_measurement(measurement)
        at = self._actor.env.wall_clock()
        if at // SAMPLE_INTERVAL_S != self._written_interval:
            self._written_interval = at // SAMPLE_INTERVAL_S
            self._write_samples(at, measurement)
        self._actor.call_at(
            self._on_timer,
            now + (MEASURE_INTERVAL_S if self._has_subscribers else SAMPLE_INTERVAL_S - at % SAMPLE_INTERVAL_S),
        )

    # Usage history of the last hour

    def _write_samples(self, at: float, measurement: HostMeasurement) -> None:
        loads = map_loads_to_members(self._members, measurement.loads)
        samples: dict[str, UsageSample] = {
            name: (cpu, size, loads.get(name)) for name, cpu, size in measurement.members
        }
        try:
            write_samples(self._logs, at, samples)
        except OSError as error:
            if str(error.strerror) != self._write_error:
                self._write_error = str(error.strerror)
                self._actor.log.warning("the last hour of members is not written to %s: %s", self._logs, error.strerror)
        else:
            self._write_error = ""

    def _read_usage(self, request: UsageRequest) -> UsageReply:
        names = [each.member for each in self._members]
        member = match_name_ignoring_case(request.member, names)
        now = self._actor.env.wall_clock()
        try:
            samples = tuple((now - at, *sample) for at, sample in read_samples(self._logs, member, now))
        except UnresponsiveError as error:
            return UsageReply(request_id=request.request_id, refusal=str(error))
        refusal = (
            "" if samples or member in names else f"there is no member {request.member!r}; name one, such as Worker/2"
        )
        return UsageReply(request_id=request.request_id, samples=samples, refusal=refusal)


class VersionedHostState:
    """Each change gets the next number. A subscriber sends the last one that it has seen, and gets the newer parts.

    A subscriber of an earlier observer gets the whole state.
    """

    def __init__(self) -> None:
        self._versions = VersionedTree()
        self._measurement: HostMeasurement | None = None
        self._facts = HostFacts()
        self._measurement_number = self._facts_number = 0

    def update_tree(self, tree: TreeView) -> None:
        self._versions.update(tree)

    def update_measurement(self, measurement: HostMeasurement) -> None:
        self._measurement, self._measurement_number = measurement, self._versions.take_number()

    def update_facts(self, facts: HostFacts) -> None:
        if facts != self._facts:
            self._facts, self._facts_number = facts, self._versions.take_number()

    def build_update(self, request: ObservationRequest) -> ObservationReply | None:
        difference = self._versions.build_difference((request.observer, request.number))
        known = difference.since or -1
        if known == difference.number:
            return None
        return ObservationReply(
            request_id=request.request_id,
            observer=difference.source,
            number=difference.number,
            measurement=self._measurement if self._measurement_number > known else None,
            surroundings=self._facts if self._facts_number > known else None,
            difference=difference,
        )
