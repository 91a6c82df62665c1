"""Counts the calls of one service at one balancer: in total, and in each step of the last hour.

The pool's ended calls come to `count_call`, by way of `adapters/balancing/tallies.py`. `service_health.py` judges them.

A tally is a fixed number of *rows* of counters. The first has the totals, and the others are a ring with one for each
step. Rows add up, so any period, and the calls of several balancers, make one row again. Hosts send rows to each other,
so a row may only grow at its end. Times are seconds since the epoch.
"""

from __future__ import annotations

import zlib
from array import array
from collections.abc import Iterable, Iterator, Sequence
from itertools import zip_longest
from typing import NamedTuple, Protocol

from quaestor_actors.core.balancing.call_record import CallRecord
from quaestor_actors.core.balancing.call_result import FAILURES, CallResult
from quaestor_actors.core.metrics.counter_files import CALL_DURATION_BUCKETS as BUCKETS

STEP_S = 5
HISTORY_S = 3600
RECENT_S = 60
LONG_WAIT_S = 0.5
"""A call that is cancelled after such a wait has probably met its caller's own timeout."""

_STEPS = HISTORY_S // STEP_S
_COLUMNS = {result: column for column, result in enumerate(CallResult, 1)}
"""Column 0 has the time at which the row's step begins."""
_UNSERVED, _SAMPLES, _BUSY, _MEMBERS, _WAIT = range(len(_COLUMNS) + 1, len(_COLUMNS) + 6)
_WORK = _WAIT + BUCKETS.counter_count


def is_unserved(call: CallRecord) -> bool:
    """Return whether a call was lost for lack of a slot. Background calls may starve."""
    if call.is_background or call.is_bad_input:
        return False
    if call.result is CallResult.CANCELLED:
        return call.wait_s >= max(LONG_WAIT_S, call.work_s) and not call.is_stored
    return call.result in {CallResult.EXPIRED_WAITING, CallResult.REFUSED}


class Row(NamedTuple):
    values: Sequence[float] = ()
    """Missing ones are 0."""

    @property
    def at(self) -> float:
        return self._get(0)

    @property
    def ended(self) -> int:
        return self.count_calls(*CallResult)

    @property
    def unserved(self) -> int:
        return round(self._get(_UNSERVED))

    @property
    def is_idle(self) -> bool:
        return not self._get(_BUSY) and not self.ended

    @property
    def mean_members(self) -> float | None:
        return self._get(_MEMBERS) / samples if (samples := self._get(_SAMPLES)) else None

    @property
    def wait(self) -> Sequence[float]:
        """The counters of a histogram, like `work`."""
        return self.values[_WAIT:_WORK]

    @property
    def work(self) -> Sequence[float]:
        return self.values[_WORK : _WORK + BUCKETS.counter_count]

    def average_busy(self, seconds: float) -> float:
        """Return the mean number of members with calls. A second without a sample had none."""
        return self._get(_BUSY) / max(seconds, self._get(_SAMPLES))

    def count_calls(self, *results: CallResult) -> int:
        return round(sum(self._get(_COLUMNS[each]) for each in results))

    def _get(self, column: int) -> float:
        return self.values[column] if column < len(self.values) else 0.0


def add_rows(rows: Iterable[Row]) -> Row:
    """The sum has the earliest time."""
    columns = list(zip_longest(*(each.values for each in rows if each.values), fillvalue=0.0))
    return Row((min(columns[0]), *map(sum, columns[1:])) if columns else ())


class Counters(Protocol):
    def add(self, index: int, amount: float = 1.0) -> None: ...

    def read(self, index: int, count: int) -> Sequence[float]: ...

    def write(self, index: int, values: Sequence[float]) -> None: ...


class Tally:
    """Its counters may be those of an earlier balancer. Only a queue knows how long calls take."""

    def __init__(self, counters: Counters, *, has_queue: bool) -> None:
        self._counters, self._width = counters, _WORK + BUCKETS.counter_count if has_queue else _WAIT
        self._step = -1
        self.failures_in_a_row = 0
        """The calls that have failed or expired at members, since the last answer."""

    def count_call(self, call: CallRecord, *, now: float) -> None:
        amounts = [(_COLUMNS[call.result or CallResult.CANCELLED], 1.0), *_place(_WAIT, call.wait_s)]
        if call.work_s:
            amounts += _place(_WORK, call.work_s)
        if is_unserved(call):
            amounts.append((_UNSERVED, 1.0))
        self._add(amounts, now)
        if call.result is CallResult.ANSWERED:
            self.failures_in_a_row = 0
        self.failures_in_a_row += call.result in FAILURES

    def count_reported(self, ended: int, failed: int, *, now: float) -> None:
        """Count calls of a service without a queue, as servers or clients have reported them."""
        self._add([(_COLUMNS[CallResult.ANSWERED], ended - failed), (_COLUMNS[CallResult.FAILED], failed)], now)
        self.failures_in_a_row = self.failures_in_a_row + failed if failed == ended else 0

    def sample(self, *, busy: int, members: int, now: float) -> None:
        """Call this once a second while there are calls."""
        self._add([(_SAMPLES, 1), (_BUSY, busy), (_MEMBERS, members)], now)

    @property
    def totals(self) -> Row:
        return Row(self._counters.read(0, self._width))

    def iter_rows(self, now: float, span_s: int = HISTORY_S) -> Iterator[Row]:
        """Yield a row for each step, from the present one backwards."""
        last = int(now // STEP_S)
        for step in range(last, last - span_s // STEP_S, -1):
            row = Row(self._counters.read(self._find_row(step), self._width))
            yield row if row.at == step * STEP_S else Row()

    def _add(self, amounts: Iterable[tuple[int, float]], now: float) -> None:
        counters, row = self._counters, self._find_row(step := int(now // STEP_S))
        if step != self._step and Row(counters.read(row, 1)).at != step * STEP_S:
            counters.write(row, [step * STEP_S] + [0.0] * (self._width - 1))
        self._step = step
        for column, amount in (each for each in amounts if each[0] < self._width):
            counters.add(column, amount)
            counters.add(row + column, amount)

    def _find_row(self, step: int) -> int:
        return (1 + step % _STEPS) * self._width


def _place(histogram: int, duration_s: float) -> list[tuple[int, float]]:
    return [(histogram + BUCKETS.find_bucket_index(duration_s), 1.0), (histogram + BUCKETS.sum_index, duration_s)]


def pack_rows(rows: Iterable[Row]) -> bytes:
    """Most counters are 0, so this takes a small part of their size."""
    return zlib.compress(b"".join(array("d", [len(each.values), *each.values]) for each in rows if each.values), 1)


def unpack_rows(packed: bytes) -> Iterator[Row]:
    values, at = array("d", zlib.decompress(packed) if packed else b""), 0
    while at < len(values):
        yield Row(values[at + 1 : (at := at + 1 + int(values[at]))])
