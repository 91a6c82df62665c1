"""Schedules the calls with which the balancer watches or polls the load of each serving location.

The balancer first tries to watch each location (`WatchLoad`). A watched location reports its load by itself. The
balancer asks it (`ReportLoad`) only after a long silence, or when it does not report a client that was sent to it. It
polls a location that cannot be watched: often while clients ask for the best locations, rarely at other times. The
number of calls per second is limited, however many locations there are.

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

from quaestor_actors.util.data_classes import dataclass

CLIENT_DEMAND_WINDOW_S = 3.0
"""The seconds after a client's last request during which loads are kept fresh."""

MAX_BUSY_POLLS_PER_S = 500
MAX_IDLE_POLLS_PER_S = 200
"""The maximum load calls per second to all locations together, while no client asks for locations.

If there are too many locations for this rate, each is polled less often. While a first watch or an immediate poll is
waiting, `MAX_BUSY_POLLS_PER_S` applies instead.
"""

MAX_COMPENSATED_TIMER_DELAY_S = 0.02
"""The maximum lateness of a timer, in seconds, that is compensated by making extra load calls.

Timers fire late by a millisecond or more, which would otherwise lower the rate of calls.
"""

BUSY_POLL_INTERVAL_S = 0.1
IDLE_POLL_INTERVAL_S = 2.0
"""The seconds between two load polls of an unwatchable location, while no client asks for locations."""

BUSY_SILENCE_TIMEOUT_S = 1.0
"""The seconds without a load report after which a watched location is polled, while clients ask.

Such a location may hang.
"""

IDLE_SILENCE_TIMEOUT_S = 2.0
"""The seconds without a load report after which a watched location is polled, while no client asks."""

MAX_SILENT_LOCATION_POLLS_BUSY_PER_S = 10
MAX_SILENT_LOCATION_POLLS_IDLE_PER_S = 5
"""The maximum polls per second of watched locations that send no reports, while no client asks.

Idle locations are silent, and polling a thousand of them every second would take a whole CPU. Their repeated reports
(every 30 s, see `load_reporting.proto`) show that they are alive, too.
"""

MAX_POLLS_PER_BATCH = 10
"""The maximum number of silent locations that are polled at the same moment, while no client asks.

After any call, gRPC's idle threads wake about 40 times in the next seconds. Calls at the same moment share that cost.
"""

FIRST_REPORT_TIMEOUT_S = 1.0
"""The seconds after which a location is polled if it neither refuses the watch nor sends a report."""

CLIENT_ARRIVAL_S = 0.1
"""The seconds within which a client usually reaches the location that it was sent to."""

SUSPECTED_HANG_POLLS_PER_S = 10
"""The maximum polls per second of watched locations that send no report after a hand-out.

There are few such locations: those that hang, and those whose client never came.
"""

HUNG_LOCATION_POLL_DELAY_S = 0.02
"""The seconds before a hung location is polled again.

The delay is short, so that a location that recovers is offered again at once.
"""

WATCH_RETRY_DELAYS_S = (0.1, 1.0, 5.0)
"""The delays before the first, the second and every further new attempt to watch a location."""

WATCHER_LIMIT_RETRY_DELAY_S = 60.0
"""The delay before another attempt to watch a location that has too many watchers."""

Key = TypeVar("Key", bound=Hashable)


class WatchEndReason(StrEnum):
    """The reason why a `WatchLoad` stream has ended."""

    UNKNOWN = "unknown"
    """The server does not implement `WatchLoad`.

    An example is a worker of quaestor-mini-cluster, the C# program that this project derives from.
    """
    CROWDED = "crowded"
    """The server has too many watchers."""
    UNMONITORED = "unmonitored"
    """The server does not report the load of this service."""
    BROKEN = "broken"
    """The watch ended for a reason that none of the other values covers."""


class LoadPollResult(StrEnum):
    """The result of a `ReportLoad` call."""

    REPORT = "report"
    REFUSAL = "refusal"
    """The server does not report its load."""
    TIMEOUT = "timeout"
    """The location did not answer in time."""
    UNREACHABLE = "unreachable"
    """There is no connection, or no server at its other end."""


_POLL_RESULTS_WITHOUT_LOAD_REPORT = frozenset({LoadPollResult.REFUSAL, LoadPollResult.UNREACHABLE})


# Effects


@dataclass(frozen=True, slots=True)
class WatchLoad(Generic[Key]):
    """The effect that starts a `WatchLoad` stream to a location."""

    key: Key


@dataclass(frozen=True, slots=True)
class PollLoad(Generic[Key]):
    """The effect that polls a location's load with `ReportLoad`."""

    key: Key


@dataclass(frozen=True, slots=True)
class MarkLoadUnknown(Generic[Key]):
    """Report that the load of the location is unknown, and why."""

    key: Key
    reason: str
    is_busy: bool = False
    """Whether the location is alive, but too busy to report its load."""
    reports_no_load: bool = False
    """Whether the location is alive, but does not report its load."""


@dataclass(frozen=True, slots=True)
class SetWakeUpTimer:
    """The effect that sets the timer at which the owner calls `LoadSchedule.on_wake_up`.

    It replaces any earlier `SetWakeUpTimer`.
    """

    fires_at: float


Effect = WatchLoad[Key] | PollLoad[Key] | MarkLoadUnknown[Key] | SetWakeUpTimer


@dataclass(slots=True, eq=False)
class _LoadCallQueue(Generic[Key]):
    """A rate-limited FIFO queue of locations that wait for a `WatchLoad` or `ReportLoad` call."""

    wait_with_clients_s: float
    wait_without_clients_s: float
    """How long a location waits while no client asks."""
    call_interval_with_clients_s: float = 0.0
    call_interval_without_clients_s: float = 0.0
    """The queue's own limit while no client asks."""
    is_for_watching: bool = False
    """Whether the locations wait for `WatchLoad`, not for `ReportLoad`."""
    enqueued_at: OrderedDict[Key, float] = field(default_factory=OrderedDict)
    last_call_at: float = -math.inf
    next_call_without_clients_at: float = -math.inf


class _LoadWatchState(StrEnum):
    """Whether a location is watched."""

    UNWATCHED = "unwatched"
    OPENING = "opening"
    """`WatchLoad` was called, and the location has not answered yet."""
    WATCHED = "watched"
    UNMONITORED = "unmonitored"
    """The location is neither watched nor polled, because its server does not report its load."""


@dataclass(slots=True)
class _ScheduledLocation(Generic[Key]):
    """The state of watching and polling one location's load.

    The location waits in at most one queue for `ReportLoad` and in one for `WatchLoad`.
    """

    state: _LoadWatchState = _LoadWatchState.UNWATCHED
    queue_for_next_poll: _LoadCallQueue[Key] | None = None
    queue_for_next_watch: _LoadCallQueue[Key] | None = None
    poll_started_at: float | None = None
    """The time at which the pending `ReportLoad` call began, or None if there is none."""
    last_report_at: float = 0.0
    """When the watch last delivered a report."""
    watch_started_at: float = 0.0
    """When `WatchLoad` was last called."""
    watch_retry_count: int = 0


class LoadSchedule(Generic[Key]):
    """The scheduler of the `WatchLoad` and `ReportLoad` calls to all serving locations.

    The owner performs the effects in their order and reports the results.

    Times are seconds of the caller's monotonic clock. Results for a location that was not started, or was stopped, have
    no effect. The state changes in place, because copying a thousand locations at each event would cost too much.
    """

    def __init__(self) -> None:
        """Create an empty schedule, with no locations and no recent client requests."""
        self._locations: dict[Key, _ScheduledLocation[Key]] = {}
        self._first_watch_attempt_queue = _LoadCallQueue[Key](0.0, 0.0, is_for_watching=True)
        self._first_report_queue = _LoadCallQueue[Key](FIRST_REPORT_TIMEOUT_S, FIRST_REPORT_TIMEOUT_S)
        self._immediate_poll_queue = _LoadCallQueue[Key](0.0, 0.0)
        self._periodic_poll_queue = _LoadCallQueue[Key](BUSY_POLL_INTERVAL_S, IDLE_POLL_INTERVAL_S)
        self._poll_after_silence_queue = _LoadCallQueue[Key](
            BUSY_SILENCE_TIMEOUT_S,
            IDLE_SILENCE_TIMEOUT_S,
            call_interval_with_clients_s=1 / MAX_SILENT_LOCATION_POLLS_BUSY_PER_S,
            call_interval_without_clients_s=1 / MAX_SILENT_LOCATION_POLLS_IDLE_PER_S,
        )
        self._poll_after_hand_out_queue = _LoadCallQueue[Key](
            CLIENT_ARRIVAL_S,
            CLIENT_ARRIVAL_S,
            call_interval_with_clients_s=1 / SUSPECTED_HANG_POLLS_PER_S,
            call_interval_without_clients_s=1 / SUSPECTED_HANG_POLLS_PER_S,
        )
        self._hung_location_poll_queue = _LoadCallQueue[Key](HUNG_LOCATION_POLL_DELAY_S, HUNG_LOCATION_POLL_DELAY_S)
        self._watch_retry_queues = tuple(
            _LoadCallQueue[Key](delay_s, delay_s, is_for_watching=True) for delay_s in WATCH_RETRY_DELAYS_S
        )
        self._too_many_watchers_retry_queue = _LoadCallQueue[Key](
            WATCHER_LIMIT_RETRY_DELAY_S, WATCHER_LIMIT_RETRY_DELAY_S, is_for_watching=True
        )
        watched = (self._poll_after_hand_out_queue, self._poll_after_silence_queue)
        unwatched = (
            self._first_watch_attempt_queue,
            self._immediate_poll_queue,
            self._first_report_queue,
            self._periodic_poll_queue,
            self._hung_location_poll_queue,
            self._too_many_watchers_retry_queue,
        )
        # The queue that was served longest ago comes first.
        self._queues = [*unwatched, *watched, *self._watch_retry_queues]
        self._client_demand_ends_at = -math.inf
        self._last_call_at = -math.inf
        self._wake_at: float | None = None

    def start(self, key: Key, *, is_watchable: bool = True, now: float) -> list[Effect[Key]]:
        """Start monitoring a location that has begun to serve; its earlier state is dropped."""
        self.stop_monitoring(key)
        location = self._locations[key] = _ScheduledLocation[Key]()
        if is_watchable:
            self._enqueue_watch(key, location, self._first_watch_attempt_queue, now=now)
        else:
            self._enqueue_poll(key, location, self._immediate_poll_queue, now=now)
        return self._build_effects_for_due_load_calls(now)

    def stop_monitoring(self, key: Key) -> None:
        """Stop monitoring a location. The caller cancels its open calls."""
        location = self._locations.pop(key, None)
        if location is not None:
            _remove_from_queue(key, location.queue_for_next_poll)
            _remove_from_queue(key, location.queue_for_next_watch)

    def record_demand(self, *, now: float) -> list[Effect[Key]]:
        """Record that a client has asked for the best locations, so their loads must be fresh from now on."""
        was_busy = now < self._client_demand_ends_at
        self._client_demand_ends_at = now + CLIENT_DEMAND_WINDOW_S
        return [] if was_busy else self._build_effects_for_due_load_calls(now)

    def on_wake_up(self, *, now: float) -> list[Effect[Key]]:
        """Handle the timer of the last `SetWakeUpTimer`, and return the load calls that are due."""
        planned, self._wake_at = self._wake_at, None
        return self._build_effects_for_due_load_calls(
            now, late_s=0.0 if planned is None else min(now - planned, MAX_COMPENSATED_TIMER_DELAY_S)
        )

    def on_load_reported(self, key: Key, *, now: float) -> None:
        """Record that a watched location has sent a load report.

        No call becomes due earlier, so there are no effects.
        """
        location = self._locations.get(key)
        if location is None:
            return
        location.state = _LoadWatchState.WATCHED
        location.last_report_at = now
        if location.poll_started_at is None:
            self._enqueue_poll(key, location, self._poll_after_silence_queue, now=now)

    def expect_report(self, key: Key, *, now: float) -> list[Effect[Key]]:
        """Poll a watched location unless it reports soon, because it has not reported a client that was sent to it."""
        location = self._locations.get(key)
        if location is None or location.queue_for_next_poll is not self._poll_after_silence_queue:
            return []
        self._enqueue_poll(key, location, self._poll_after_hand_out_queue, now=now)
        return self._build_effects_for_due_load_calls(now)

    def on_watch_ended(self, key: Key, end: WatchEndReason, *, reason: str, now: float) -> list[Effect[Key]]:
        """Handle a watch that has ended or could not begin; `reason` is for users."""
        location = self._locations.get(key)
        if location is None:
            return []
        location.state = _LoadWatchState.UNWATCHED
        effects = list[Effect[Key]]()
        match end:
            case WatchEndReason.UNKNOWN:
                self._poll_soon(key, location, now=now)
            case WatchEndReason.CROWDED:
                self._enqueue_watch(key, location, self._too_many_watchers_retry_queue, now=now)
                self._poll_soon(key, location, now=now)
            case WatchEndReason.BROKEN:
                self._schedule_watch_retry(key, location, now=now)
                self._poll_soon(key, location, now=now)
            case WatchEndReason.UNMONITORED:
                location.state = _LoadWatchState.UNMONITORED
                self._schedule_watch_retry(key, location, now=now)
                self._enqueue_poll(key, location, None, now=now)
                effects.append(MarkLoadUnknown(key, reason, reports_no_load=True))
        return effects + self._build_effects_for_due_load_calls(now)

    def on_poll_ended(
        self, key: Key, answer: LoadPollResult, *, reason: str = "", is_busy: bool = False, now: float
    ) -> list[Effect[Key]]:
        """Handle the result of a `ReportLoad` call.

        Args:
            key: The location.
            answer: The result.
            reason: Why it failed, for users.
            is_busy: It failed only because the location is too busy.
            now: The time.
        """
        location = self._locations.get(key)
        if location is None or location.poll_started_at is None:
            return []
        effects = list[Effect[Key]]()
        is_silent = answer is LoadPollResult.TIMEOUT and not self._has_watch_reported_since_poll(
            location, location.poll_started_at
        )
        if is_silent or (answer in _POLL_RESULTS_WITHOUT_LOAD_REPORT and location.state is not _LoadWatchState.WATCHED):
            is_refusal = answer is LoadPollResult.REFUSAL and not is_busy
            effects.append(MarkLoadUnknown(key, reason, is_busy=is_busy, reports_no_load=is_refusal))
        location.poll_started_at = None
        self._enqueue_poll(key, location, self._choose_next_queue(location, is_silent=is_silent), now=now)
        return effects + self._build_effects_for_due_load_calls(now)

    @staticmethod
    def _has_watch_reported_since_poll(location: _ScheduledLocation[Key], poll_started_at: float) -> bool:
        """Return whether a location's `WatchLoad` stream has delivered a report since a poll began.

        If so, the location is alive even if the poll times out: its other requests may only have delayed the answer.
        """
        return location.state is _LoadWatchState.WATCHED and location.last_report_at >= poll_started_at

    def _choose_next_queue(self, location: _ScheduledLocation[Key], *, is_silent: bool) -> _LoadCallQueue[Key] | None:
        if location.state is _LoadWatchState.UNMONITORED:
            return None
        if is_silent:
            return self._hung_location_poll_queue
        return (
            self._poll_after_silence_queue if location.state is _LoadWatchState.WATCHED else self._periodic_poll_queue
        )

    def _poll_soon(self, key: Key, location: _ScheduledLocation[Key], *, now: float) -> None:
        if location.poll_started_at is None:
            self._enqueue_poll(key, location, self._immediate_poll_queue, now=now)

    def _schedule_watch_retry(self, key: Key, location: _ScheduledLocation[Key], *, now: float) -> None:
        """Schedule another attempt to watch the location. The delay grows with each failure in short succession."""
        if now - location.watch_started_at > WATCH_RETRY_DELAYS_S[-1]:
            location.watch_retry_count = 0
        delay_index = min(location.watch_retry_count, len(self._watch_retry_queues) - 1)
        location.watch_retry_count += 1
        self._enqueue_watch(key, location, self._watch_retry_queues[delay_index], now=now)

    def _enqueue_poll(
        self, key: Key, location: _ScheduledLocation[Key], queue: _LoadCallQueue[Key] | None, *, now: float
    ) -> None:
        if queue is location.queue_for_next_poll and queue is not None:
            queue.enqueued_at[key] = now
            queue.enqueued_at.move_to_end(key)
            return
        _remove_from_queue(key, location.queue_for_next_poll)
        location.queue_for_next_poll = queue
        if queue is not None:
            queue.enqueued_at[key] = now

    def _enqueue_watch(
        self, key: Key, location: _ScheduledLocation[Key], queue: _LoadCallQueue[Key], *, now: float
    ) -> None:
        _remove_from_queue(key, location.queue_for_next_watch)
        location.queue_for_next_watch = queue
        queue.enqueued_at[key] = now

    def _build_effects_for_due_load_calls(self, now: float, *, late_s: float = 0.0) -> list[Effect[Key]]:
        """Return the load calls that are due and within the rate limits, and a wake-up for the next one.

        Args:
            now: The time.
            late_s: The seconds by which the timer has fired late. Calls that were possible within that time are made as
                well.
        """
        effects = list[Effect[Key]]()
        is_busy = now < self._client_demand_ends_at
        is_urgent = (
            is_busy or bool(self._first_watch_attempt_queue.enqueued_at) or bool(self._immediate_poll_queue.enqueued_at)
        )
        gap_s = 1 / (MAX_BUSY_POLLS_PER_S if is_urgent else MAX_IDLE_POLLS_PER_S)
        at = now - late_s
        while (at := max(at, self._last_call_at + gap_s)) <= now:
            queue = next(
                (each for each in self._queues if (due := _compute_due_time(each, is_busy)) is not None and due <= now),
                None,
            )
            if queue is None:
                break
            self._last_call_at = at
            if queue is self._poll_after_silence_queue and not is_busy:
                effects += self._dequeue_batch_of_polls(queue, now=now)
            else:
                effects.append(self._dequeue_call(queue, now=now))
        dues = [due for due in (_compute_due_time(each, is_busy) for each in self._queues) if due is not None]
        if dues:
            wake_at = max(min(dues), self._last_call_at + gap_s)
            if self._wake_at is None or wake_at < self._wake_at:
                self._wake_at = wake_at
                effects.append(SetWakeUpTimer(wake_at))
        return effects

    def _dequeue_batch_of_polls(self, queue: _LoadCallQueue[Key], *, now: float) -> list[Effect[Key]]:
        """Return the polls of a queue's first location, and of the next ones that have waited half of their time.

        The batches are of equal size, so that no location waits longer than it would with evenly spaced polls.
        """
        size = len(queue.enqueued_at) / math.ceil(len(queue.enqueued_at) / MAX_POLLS_PER_BATCH)
        first = islice(queue.enqueued_at.values(), math.ceil(size))
        count = sum(now >= since + queue.wait_without_clients_s / 2 for since in first)
        polls = [self._dequeue_call(queue, now=now) for _ in range(count)]
        queue.next_call_without_clients_at = now + min(count, size) * queue.call_interval_without_clients_s
        return polls

    def _dequeue_call(self, queue: _LoadCallQueue[Key], *, now: float) -> Effect[Key]:
        self._queues.remove(queue)
        self._queues.append(queue)
        queue.last_call_at = now
        queue.next_call_without_clients_at = now + queue.call_interval_without_clients_s
        key, _ = queue.enqueued_at.popitem(last=False)
        location = self._locations[key]
        if not queue.is_for_watching:
            location.queue_for_next_poll = None
            location.poll_started_at = now
            return PollLoad(key)
        location.queue_for_next_watch = None
        location.watch_started_at = now
        location.state = _LoadWatchState.OPENING
        if location.queue_for_next_poll is None and location.poll_started_at is None:
            self._enqueue_poll(key, location, self._first_report_queue, now=now)
        return WatchLoad(key)


def _compute_due_time(queue: _LoadCallQueue[Key], is_busy: bool) -> float | None:  # noqa: FBT001 - called for each queue at each event
    for since in queue.enqueued_at.values():
        if is_busy:
            return max(since + queue.wait_with_clients_s, queue.last_call_at + queue.call_interval_with_clients_s)
        return max(since + queue.wait_without_clients_s, queue.next_call_without_clients_at)
    return None


def _remove_from_queue(key: Key, queue: _LoadCallQueue[Key] | None) -> None:
    if queue is not None:
        del queue.enqueued_at[key]
