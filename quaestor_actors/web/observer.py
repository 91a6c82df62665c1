"""The observer of a host, a part of the API's actor: it follows the tree, measures the members, and answers followers.

A follower is the API of any host on which a page is open. Its request waits here until there is news, so a crash
reaches it at once, without polling. Without followers the observer only writes the last hour.
"""

from __future__ import annotations

import math
import os
from collections.abc import Callable
from pathlib import Path
from typing import Any

from thespian.actors import ActorAddress

from quaestor_actors.actors.base import TreeActor
from quaestor_actors.actors.messages.hosts import PassedOn
from quaestor_actors.actors.messages.launcher import Changed, ClusterEnding
from quaestor_actors.actors.messages.loads import LoadsReply, LoadsRequest
from quaestor_actors.actors.messages.observer import (
    Measurement,
    ObservationRequest,
    Surroundings,
    UsageReply,
    UsageRequest,
)
from quaestor_actors.actors.messages.status import FollowTree, StatusReply, StatusRequest
from quaestor_actors.actors.messages.view import LoadView, loads_of_members
from quaestor_actors.adapters.machine.host_usage import HostUsage, host_usage
from quaestor_actors.adapters.members.session_usage import UsageMeter
from quaestor_actors.adapters.records.usage_ring import STEP_S, Sample, read_samples, write_samples
from quaestor_actors.core.hosts.selector import spelled
from quaestor_actors.util.bounded import UnresponsiveError
from quaestor_actors.web.observed_host import ObservedHost

MEASURE_S = 3.0
"""The time between two measurements while there are followers."""
LOADS_S = 0.5
"""How long a measurement waits for a balancer that hangs. Then it has no loads."""
FOLLOWED_S = 10.0
"""There are followers until this time after the last request."""
REFRESH_S = 10.0
"""The time between two requests for the whole tree. The root does not report all changes, such as new coordinators."""
REFRESH_PAUSE_S = 0.25
"""The least time between them, while hundreds of agents change."""

_ID = "observer"


class Observer:
    """Shell around `ObservedHost`."""

    def __init__(self, owner: TreeActor, logs: Path, look_around: Callable[[], None]) -> None:
        """Follow the tree.

        Args:
            owner: the actor, which has reported that it is ready. It calls `handle` and `wake`.
            logs: the cluster's log directory.
            look_around: has another thread find the `Surroundings`, which then come as a message.
        """
        self._owner, self._logs, self._look_around = owner, logs, look_around
        self._host = ObservedHost(os.urandom(8).hex())
        self._waiting: list[tuple[ObservationRequest, ActorAddress]] = []
        self._followed_until = self._refreshed_at = -math.inf
        self._is_outdated = True
        """The tree may have changed while there was no follower."""
        self._awaits_loads = False
        self._meter = UsageMeter()
        self._machine: tuple[float, HostUsage] | None = None
        """The last measurement of the machine, with its time."""
        self._step: float | None = None
        """The last step of the hour that was written."""
        self._write_fault = ""
        owner.send(owner.parent, FollowTree(name=owner.identity.name))
        owner.wake_at("measure", self._now + MEASURE_S)

    def handle(self, message: Any) -> bool:
        """Handle a message; return whether it is one for the observer."""
        match message:
            case PassedOn(request=ObservationRequest() as request):
                self._follow(request, message.reply_to)
            case PassedOn(request=UsageRequest() as request):
                self._owner.send(message.reply_to, self._last_hour(request))
            case StatusReply() if message.request_id in {"", _ID}:
                self._host.take_tree(message.tree)
                self._is_outdated = False
            case Changed():
                self._host.take_members(message.members, gone=message.gone)
                is_more = message.agents or message.actors or message.registry or message.configuration
                if is_more and self._is_followed:
                    self._owner.wake_at("refresh", self._refreshed_at + REFRESH_PAUSE_S)
            case LoadsReply() if message.request_id == _ID:
                self._measure(message.loads)
            case Surroundings():
                self._host.take_surroundings(message)
            case _:
                return isinstance(message, ClusterEnding)
        self._answer()
        return True

    def wake(self, key: str) -> None:
        """Ask for the tree, begin a measurement, or end one without loads."""
        if key == "refresh":
            self._refresh()
        elif self._awaits_loads:
            self._measure(())
            self._answer()
        else:
            self._begin_measurement()

    @property
    def _now(self) -> float:
        return self._owner.outside.clock()

    @property
    def _is_followed(self) -> bool:
        return self._now < self._followed_until

    # Followers

    def _follow(self, request: ObservationRequest, reply_to: ActorAddress) -> None:
        is_first = not self._is_followed
        self._followed_until = self._now + FOLLOWED_S
        self._waiting.append((request, reply_to))
        if is_first:
            self._is_outdated = True
            self._begin_measurement()
            self._refresh()

    def _refresh(self) -> None:
        if self._is_followed:
            self._refreshed_at = self._now
            self._owner.send(self._owner.parent, StatusRequest(request_id=_ID))
            self._owner.wake_at("refresh", self._now + REFRESH_S)

    def _answer(self) -> None:
        if self._is_outdated:
            return
        waiting, self._waiting = self._waiting, []
        for request, reply_to in waiting:
            if (reply := self._host.reply_to(request)) is None:
                self._waiting.append((request, reply_to))
            else:
                self._owner.send(reply_to, reply)

    # Measurements

    def _begin_measurement(self) -> None:
        self._awaits_loads = True
        self._owner.send(self._owner.parent, LoadsRequest(request_id=_ID))
        self._owner.wake_at("measure", self._now + LOADS_S)
        if self._is_followed:
            self._look_around()

    def _measure(self, loads: tuple[LoadView, ...]) -> None:
        if not self._awaits_loads:
            return
        self._awaits_loads = False
        names = {each.pid: name for name, each in self._host.members.items() if each.pid is not None}
        members = tuple(
            (names[pid], None if each.cpu_percent is None else round(each.cpu_percent, 1), each.memory_bytes)
            for pid, each in self._meter.measure(names).items()
        )
        now, machine = self._now, host_usage()
        before, self._machine = self._machine, (now, machine)
        busy = None if before is None else (machine.cpu_s - before[1].cpu_s) / (now - before[0]) / machine.cpus
        measurement = Measurement(
            at=now,
            members=members,
            loads=loads,
            cpu_percent=None if busy is None else round(100 * min(busy, 1.0), 1),
            memory_percent=round(100 * (1 - machine.available_bytes / machine.memory_bytes), 1),
        )
        self._host.take_measurement(measurement)
        at = self._owner.outside.wall_clock()
        if at // STEP_S != self._step:
            self._step = at // STEP_S
            self._write(at, measurement)
        self._owner.wake_at("measure", now + (MEASURE_S if self._is_followed else STEP_S - at % STEP_S))

    # The last hour

    def _write(self, at: float, measurement: Measurement) -> None:
        loads = loads_of_members(self._host.members.values(), measurement.loads)
        samples: dict[str, Sample] = {name: (cpu, size, loads.get(name)) for name, cpu, size in measurement.members}
        try:
            write_samples(self._logs, at, samples)
        except OSError as error:
            if str(error.strerror) != self._write_fault:
                self._write_fault = str(error.strerror)
                self._owner.log.warning("the last hour of members is not written to %s: %s", self._logs, error.strerror)
        else:
            self._write_fault = ""

    def _last_hour(self, request: UsageRequest) -> UsageReply:
        member = spelled(request.member, self._host.members)
        now = self._owner.outside.wall_clock()
        try:
            samples = tuple((now - at, *sample) for at, sample in read_samples(self._logs, member, now))
        except UnresponsiveError as error:
            return UsageReply(request_id=request.request_id, refusal=str(error))
        is_known = samples or member in self._host.members
        refusal = "" if is_known else f"there is no member {request.member!r}; name one, such as Worker/2"
        return UsageReply(request_id=request.request_id, samples=samples, refusal=refusal)
