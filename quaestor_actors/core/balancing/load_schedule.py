"""Decides when and how often the balancer learns the load of each serving location.

The balancer first tries to watch a location (`WatchLoad`), which then reports its load by itself. It is polled
(`ReportLoad`) only after a long silence, or when it does not report a client that was sent to it. A location that
cannot be watched is polled often while the balancer is *busy*, that is, while clients ask for the best locations, and
rarely while it is *idle*. The calls per second are limited, however many locations there are.

Locations wait in queues. All locations of a queue wait equally long, so its first one is always due first, and every
event costs the same with four locations as with a thousand. Queues with a due location take turns.
"""

from __future__ import annotations

import math
from collections import OrderedDict
from collections.abc import Hashable
from dataclasses import field
from enum import StrEnum
from itertools import islice
from typing import Generic, TypeVar

from quaestor_actors.core.balancing.timing import CLIENT_ARRIVAL_S
from quaestor_actors.util.data_classes import dataclass

CLIENT_DEMAND_WINDOW_S = 3.0
"""How long further requests are expected after a client's. Each change of a report interval takes a new call."""
MAX_BUSY_POLLS_PER_S = 500
"""For all locations together. It also applies while a first watch or an immediate poll waits."""
MAX_IDLE_POLLS_PER_S = 200
MAX_CATCH_UP_S = 0.02
"""Timers fire late by a millisecond or more, which would lower the rate. Extra calls make up for at most this."""
BUSY_POLL_INTERVAL_S = 0.1
IDLE_POLL_INTERVAL_S = 2.0
"""Also for a watched location that is silent."""

BUSY_SILENCE_TIMEOUT_S = 1.0
"""A watched location that is silent for so long is polled, because it may hang. Also before its first report."""
BUSY_SILENCE_POLLS_PER_S = 10
IDLE_SILENCE_POLLS_PER_S = 5
"""Idle locations are silent, and polling a thousand of them every second would take a whole CPU.

Their repeated reports (every 30 s, see `load_reporting.proto`) show that they are alive, too.
"""
MAX_POLLS_PER_BATCH = 10
"""After any call, gRPC's idle threads wake about 40 times. An idle balancer's polls after silence share that cost."""

HAND_OUT_POLLS_PER_S = 10
"""Few watched locations are silent after a hand-out: those that hang, and those whose client never came."""
HUNG_POLL_DELAY_S = 0.02
"""Short, so that a location that recovers is offered again at once."""
WATCH_RETRY_DELAYS_S = (0.1, 1.0, 5.0)
"""Before the first, the second and every further new attempt."""
CROWDED_RETRY_DELAY_S = 60.0

DEFAULT_REPORT_INTERVAL_MS = 200
"""Between a watched location's reports, while none of its service is handed out. It delays an ejection by as much."""

Key = TypeVar("Key", bound=Hashable)


class WatchEndReason(StrEnum):
    UNKNOWN = "unknown"
    """The server does not implement `WatchLoad`, like those of the C# original."""
    CROWDED = "crowded"
    """The server has too many watchers."""
    UNMONITORED = "unmonitored"
    """The server does not report the load of this service."""
    BROKEN = "broken"


class LoadPollResult(StrEnum):
    REPORT = "report"
    REFUSAL = "refusal"
    TIMEOUT = "timeout"
    UNREACHABLE = "unreachable"


_FAILED_RESULTS = frozenset({LoadPollResult.REFUSAL, LoadPollResult.UNREACHABLE})


@dataclass(frozen=True, slots=True)
class WatchLoad(Generic[Key]):
    key: Key


@dataclass(frozen=True, slots=True)
class PollLoad(Generic[Key]):
    key: Key


@dataclass(frozen=True, slots=True)
class MarkLoadUnknown(Generic[Key]):
    """With either flag, the location is known to be alive."""

    key: Key
    reason: str
    is_busy: bool = False
    reports_no_load: bool = False


@dataclass(frozen=True, slots=True)
class SetWakeUpTimer:
    """Call `on_wake_up` then, instead of at any time that was set before."""

    fires_at: float


Effect = WatchLoad[Key] | PollLoad[Key] | MarkLoadUnknown[Key] | SetWakeUpTimer


class LoadSchedule(Generic[Key]):
    """The owner performs the effects in their order, and reports the results. Those of unknown locations are ignored.

    Times are monotonic seconds. The state changes in place: copying a thousand locations at each event costs too much.
    """

    def __init__(self) -> None:
        self._locations: dict[Key, _Location[Key]] = {}
        self._new = _Queue[Key](0.0, 0.0, is_for_watch=True)
        self._urgent = _Queue[Key](0.0, 0.0)
        self._opening = _Queue[Key](BUSY_SILENCE_TIMEOUT_S, BUSY_SILENCE_TIMEOUT_S)
        self._polled = _Queue[Key](BUSY_POLL_INTERVAL_S, IDLE_POLL_INTERVAL_S)
        self._hung = _Queue[Key](HUNG_POLL_DELAY_S, HUNG_POLL_DELAY_S)
        self._crowded = _Queue[Key](CROWDED_RETRY_DELAY_S, CROWDED_RETRY_DELAY_S, is_for_watch=True)
        self._handed_out = _Queue[Key](
            CLIENT_ARRIVAL_S, CLIENT_ARRIVAL_S, 1 / HAND_OUT_POLLS_PER_S, 1 / HAND_OUT_POLLS_PER_S
        )
        self._silent = _Queue[Key](
            BUSY_SILENCE_TIMEOUT_S, IDLE_POLL_INTERVAL_S, 1 / BUSY_SILENCE_POLLS_PER_S, 1 / IDLE_SILENCE_POLLS_PER_S
        )
        self._retries = [_Queue[Key](delay_s, delay_s, is_for_watch=True) for delay_s in WATCH_RETRY_DELAYS_S]
        unwatched = self._new, self._urgent, self._opening, self._polled, self._hung, self._crowded
        self._queues = [*unwatched, self._handed_out, self._silent, *self._retries]
        """The one that was served longest ago comes first."""
        self._busy_until = -math.inf
        self._called_at = -math.inf
        self._wake_at: float | None = None

    def start(self, key: Key, *, is_watchable: bool = True, now: float) -> list[Effect[Key]]:
        self.stop(key)
        location = self._locations[key] = _Location(key)
        if is_watchable:
            location.await_watch(self._new, now)
        else:
            location.await_poll(self._urgent, now)
        return self._make_due_calls(now)

    def stop(self, key: Key) -> None:
        """Forget a location. The owner cancels its open calls."""
        if (location := self._locations.pop(key, None)) is not None:
            location.leave(location.poll_queue)
            location.leave(location.watch_queue)

    def record_demand(self, *, now: float) -> list[Effect[Key]]:
        was_busy = now < self._busy_until
        self._busy_until = now + CLIENT_DEMAND_WINDOW_S
        return [] if was_busy else self._make_due_calls(now)

    def on_wake_up(self, *, now: float) -> list[Effect[Key]]:
        planned, self._wake_at = self._wake_at, None
        return self._make_due_calls(now, late_s=0.0 if planned is None else min(now - planned, MAX_CATCH_UP_S))

    def on_load_reported(self, key: Key, *, now: float) -> None:
        """Record the report of a watch. No call becomes due earlier, so there are no effects."""
        if (location := self._locations.get(key)) is None:
            return
        location.state = _State.WATCHED
        location.reported_at = now
        if location.polling_since is None:
            location.await_poll(self._silent, now)

    def expect_report(self, key: Key, *, now: float) -> list[Effect[Key]]:
        """Poll a watched location unless it reports soon, because it has not reported a client that was sent to it."""
        location = self._locations.get(key)
        if location is None or location.poll_queue is not self._silent:
            return []
        location.await_poll(self._handed_out, now)
        return self._make_due_calls(now)

    def poll_now(self, key: Key, *, now: float) -> list[Effect[Key]]:
        """Poll a location, unless that is being done, or it does not report its load."""
        location = self._locations.get(key)
        if location is None or location.poll_queue in {None, self._urgent}:
            return []
        location.await_poll(self._urgent, now)
        return self._make_due_calls(now)

    def on_watch_ended(self, key: Key, end: WatchEndReason, *, reason: str, now: float) -> list[Effect[Key]]:
        """Handle a watch that has ended or could not begin."""
        if (location := self._locations.get(key)) is None:
            return []
        if end is WatchEndReason.CROWDED:
            location.await_watch(self._crowded, now)
        elif end is not WatchEndReason.UNKNOWN:
            self._retry_watch(location, now)
        if end is WatchEndReason.UNMONITORED:
            location.state = _State.UNMONITORED
            location.await_poll(None, now)
            return [MarkLoadUnknown(key, reason, reports_no_load=True), *self._make_due_calls(now)]
        location.state = _State.UNWATCHED
        if location.polling_since is None:
            location.await_poll(self._urgent, now)
        return self._make_due_calls(now)

    def on_poll_ended(
        self, key: Key, result: LoadPollResult, *, reason: str = "", is_busy: bool = False, now: float
    ) -> list[Effect[Key]]:
        """`is_busy` means that the poll has failed only because the location is too busy."""
        location = self._locations.get(key)
        if location is None or location.polling_since is None:
            return []
        effects = list[Effect[Key]]()
        is_watched = location.state is _State.WATCHED
        # A location that has reported meanwhile is alive. Its other requests may only have delayed the answer.
        has_reported = is_watched and location.reported_at >= location.polling_since
        is_hung = result is LoadPollResult.TIMEOUT and not has_reported
        if is_hung or (result in _FAILED_RESULTS and not is_watched):
            reports_no_load = result is LoadPollResult.REFUSAL and not is_busy
            effects.append(MarkLoadUnknown(key, reason, is_busy=is_busy, reports_no_load=reports_no_load))
        location.polling_since = None
        if location.state is _State.UNMONITORED:
            location.await_poll(None, now)
        elif is_hung:
            location.await_poll(self._hung, now)
        else:
            location.await_poll(self._silent if is_watched else self._polled, now)
        return effects + self._make_due_calls(now)

    def _retry_watch(self, location: _Location[Key], now: float) -> None:
        if now - location.watched_at > WATCH_RETRY_DELAYS_S[-1]:
            location.retries = 0
        location.await_watch(self._retries[min(location.retries, len(self._retries) - 1)], now)
        location.retries += 1

    def _make_due_calls(self, now: float, *, late_s: float = 0.0) -> list[Effect[Key]]:
        """Return the calls that the limits allow, also for the last `late_s`, and a wake-up for the next one."""
        effects = list[Effect[Key]]()
        is_busy = now < self._busy_until
        is_urgent = is_busy or self._new.waiting or self._urgent.waiting
        gap_s = 1 / (MAX_BUSY_POLLS_PER_S if is_urgent else MAX_IDLE_POLLS_PER_S)
        at = now - late_s
        while (at := max(at, self._called_at + gap_s)) <= now:
            if (queue := next((each for each in self._queues if each.due_at(is_busy) <= now), None)) is None:
                break
            self._called_at = at
            if queue is self._silent and not is_busy:
                effects += self._call_batch(queue, now)
            else:
                effects.append(self._call_first(queue, now))
        if dues := [each.due_at(is_busy) for each in self._queues if each.waiting]:
            wake_at = max(min(dues), self._called_at + gap_s)
            if self._wake_at is None or wake_at < self._wake_at:
                self._wake_at = wake_at
                effects.append(SetWakeUpTimer(wake_at))
        return effects

    def _call_batch(self, queue: _Queue[Key], now: float) -> list[Effect[Key]]:
        """Poll a queue's first location, and the next ones that have waited half of their time.

        The batches are of equal size, so that no location waits longer than it would with evenly spaced polls.
        """
        size = len(queue.waiting) / math.ceil(len(queue.waiting) / MAX_POLLS_PER_BATCH)
        count = sum(now >= since + queue.idle_wait_s / 2 for since in islice(queue.waiting.values(), math.ceil(size)))
        polls = [self._call_first(queue, now) for _ in range(count)]
        queue.next_idle_call_at = now + min(count, size) * queue.idle_gap_s
        return polls

    def _call_first(self, queue: _Queue[Key], now: float) -> Effect[Key]:
        self._queues.remove(queue)
        self._queues.append(queue)
        queue.called_at = now
        queue.next_idle_call_at = now + queue.idle_gap_s
        key, _ = queue.waiting.popitem(last=False)
        location = self._locations[key]
        if not queue.is_for_watch:
            location.poll_queue = None
            location.polling_since = now
            return PollLoad(key)
        location.watch_queue = None
        location.watched_at = now
        location.state = _State.OPENING
        if location.poll_queue is None and location.polling_since is None:
            location.await_poll(self._opening, now)
        return WatchLoad(key)


@dataclass(slots=True, eq=False)
class _Queue(Generic[Key]):
    busy_wait_s: float
    idle_wait_s: float
    busy_gap_s: float = 0.0
    """The least time between two calls of this queue."""
    idle_gap_s: float = 0.0
    is_for_watch: bool = False
    waiting: OrderedDict[Key, float] = field(default_factory=OrderedDict)
    """Since when each location waits."""
    called_at: float = -math.inf
    next_idle_call_at: float = -math.inf

    def due_at(self, is_busy: bool) -> float:  # noqa: FBT001 - called for each queue at each event
        for since in self.waiting.values():
            if is_busy:
                return max(since + self.busy_wait_s, self.called_at + self.busy_gap_s)
            return max(since + self.idle_wait_s, self.next_idle_call_at)
        return math.inf


class _State(StrEnum):
    UNWATCHED = "unwatched"
    OPENING = "opening"
    """`WatchLoad` was called, and the location has not answered yet."""
    WATCHED = "watched"
    UNMONITORED = "unmonitored"
    """Neither watched nor polled, because the server does not report this load."""


@dataclass(slots=True)
class _Location(Generic[Key]):
    key: Key
    state: _State = _State.UNWATCHED
    poll_queue: _Queue[Key] | None = None
    watch_queue: _Queue[Key] | None = None
    polling_since: float | None = None
    reported_at: float = 0.0
    """When the watch last delivered a report."""
    watched_at: float = 0.0
    """When `WatchLoad` was last called."""
    retries: int = 0

    def await_poll(self, queue: _Queue[Key] | None, now: float) -> None:
        if queue is self.poll_queue and queue is not None:
            queue.waiting.move_to_end(self.key)
        else:
            self.leave(self.poll_queue)
            self.poll_queue = queue
        if queue is not None:
            queue.waiting[self.key] = now

    def await_watch(self, queue: _Queue[Key], now: float) -> None:
        self.leave(self.watch_queue)
        self.watch_queue = queue
        queue.waiting[self.key] = now

    def leave(self, queue: _Queue[Key] | None) -> None:
        if queue is not None:
            del queue.waiting[self.key]


class ServiceDemand:
    """Decides how often the watched locations of one service report.

    A report costs about as much as a call, and only the choice of the best location needs every change at once. Weights
    and ejections come from totals. Servers with the SDK of 0.2.0 or earlier ignore the interval, and report after 5 ms.
    """

    handed_out_at = -math.inf

    def choose_interval_ms(self, now: float) -> int:
        return 0 if now < self.handed_out_at + CLIENT_DEMAND_WINDOW_S else DEFAULT_REPORT_INTERVAL_MS
