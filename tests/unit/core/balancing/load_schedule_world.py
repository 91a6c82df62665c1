"""The locations and the clock around `core.balancing.load_schedule`, for tests."""

from __future__ import annotations

from collections import Counter

from quaestor_actors.core.balancing import load_schedule
from quaestor_actors.core.balancing.load_schedule import (
    Effect,
    LoadPollResult,
    LoadSchedule,
    MarkLoadUnknown,
    PollLoad,
    SetWakeUpTimer,
    WatchEndReason,
    WatchLoad,
)

EPSILON_S = 1e-9


class World:
    """The calls of some locations, and a clock that never misses a wake-up."""

    def __init__(self) -> None:
        self.schedule: LoadSchedule[int] = LoadSchedule()
        self.now = 0.0
        self.wake_at: float | None = None
        self.started: set[int] = set()
        self.watched: set[int] = set()
        self.asked: set[int] = set()
        self.calls: list[tuple[float, Effect[int]]] = []
        self.failures: list[tuple[int, str]] = []
        self.contact: dict[int, float] = {}

    def do(self, effects: list[Effect[int]]) -> None:
        calls = [effect for effect in effects if isinstance(effect, WatchLoad | PollLoad)]
        assert len(effects) - len(calls) <= 2
        assert len(calls) <= (load_schedule.MAX_POLLS_PER_BATCH if self._is_batch(calls) else 1)
        if calls and self.calls:
            assert self.now - self.calls[-1][0] >= 1 / load_schedule.MAX_BUSY_POLLS_PER_S - EPSILON_S
        for effect in effects:
            match effect:
                case SetWakeUpTimer(at):
                    assert at >= self.now - EPSILON_S
                    self.wake_at = at
                case MarkLoadUnknown(key, reason):
                    assert key in self.started
                    self.failures.append((key, reason))
                case WatchLoad(key):
                    assert key in self.started - self.watched
                    self.watched.add(key)
                    self._call(key, effect)
                case PollLoad(key):
                    assert key in self.started - self.asked
                    self.asked.add(key)
                    self._call(key, effect)

    def _is_batch(self, calls: list[WatchLoad[int] | PollLoad[int]]) -> bool:
        return all(isinstance(call, PollLoad) and call.key in self.watched for call in calls)

    def _call(self, key: int, effect: Effect[int]) -> None:
        self.calls.append((self.now, effect))
        self.contact[key] = self.now

    def start(self, *keys: int) -> None:
        for key in keys:
            self.stop_monitoring(key)
            self.started.add(key)
            self.contact[key] = self.now
            self.do(self.schedule.start(key, now=self.now))

    def stop_monitoring(self, key: int) -> None:
        self.schedule.stop(key)
        for place in (self.started, self.watched, self.asked):
            place.discard(key)

    def hear(self, *keys: int) -> None:
        for key in keys:
            self.contact[key] = self.now
            self.schedule.on_load_reported(key, now=self.now)

    def end_watch(self, key: int, end: WatchEndReason) -> None:
        self.watched.remove(key)
        self.contact[key] = self.now
        self.do(self.schedule.on_watch_ended(key, end, reason=str(end), now=self.now))

    def answer(self, key: int, answer: LoadPollResult = LoadPollResult.REPORT) -> None:
        self.asked.remove(key)
        self.contact[key] = self.now
        self.do(self.schedule.on_poll_ended(key, answer, reason=str(answer), now=self.now))

    def record_demand(self) -> None:
        self.do(self.schedule.record_demand(now=self.now))

    def pass_time(self, duration_s: float, *, answers: bool = False, demand: bool = False) -> None:
        """With `answers`, every question is answered at once; with `demand`, clients ask all the time."""
        end = self.now + duration_s
        while True:
            if demand:
                self.record_demand()
            if answers:
                for key in sorted(self.asked):
                    self.answer(key)
            step = min(end, self.now + load_schedule.CLIENT_DEMAND_WINDOW_S / 2) if demand else end
            if self.wake_at is None or self.wake_at > step:
                self.now = step
                if step >= end:
                    return
                continue
            self.now, self.wake_at = self.wake_at, None
            self.do(self.schedule.on_wake_up(now=self.now))

    def asks(self, *, since: float = 0.0) -> Counter[int]:
        return Counter(call.key for at, call in self.calls if at >= since and isinstance(call, PollLoad))

    def watches(self, *, since: float = 0.0) -> Counter[int]:
        return Counter(call.key for at, call in self.calls if at >= since and isinstance(call, WatchLoad))
