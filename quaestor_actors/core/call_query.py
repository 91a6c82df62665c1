"""Says which calls `quaestor calls` shows, and in what order."""

from __future__ import annotations

import math
from collections.abc import Iterable
from dataclasses import replace

from quaestor_actors.core.balancing.call_record import CallRecord, CallState
from quaestor_actors.core.balancing.call_result import CallResult
from quaestor_actors.core.wire_message import WireMessage
from quaestor_actors.util.data_classes import dataclass

LIVE_STATES = tuple(each.value for each in CallState if each is not CallState.ENDED)
RESULT_WORDS = (*LIVE_STATES, *(each.value for each in CallResult))


def name_result(call: CallRecord) -> str:
    """Return the result of an ended call, and the state of any other."""
    return str(call.result if call.state is CallState.ENDED else call.state)


def measure_duration_s(call: CallRecord) -> float:
    return call.wait_s + call.work_s


@dataclass(frozen=True, slots=True, kw_only=True)
class CallQuery(WireMessage):
    """A filter that is empty lets all calls pass. Times are in seconds since the epoch."""

    count: int
    services: tuple[str, ...] = ()
    id: str = ""
    caller: str = ""
    """A part of the caller's name."""
    results: tuple[str, ...] = ()
    """Of `RESULT_WORDS`."""
    since: float = 0.0
    until: float = math.inf
    min_duration_s: float = 0.0
    wants_slowest: bool = False

    @property
    def wants_ended(self) -> bool:
        return not self.results or not set(self.results) <= set(LIVE_STATES)

    def matches_times(self, at: float, duration_s: float) -> bool:
        return self.since <= at <= self.until and duration_s >= self.min_duration_s

    def matches(self, call: CallRecord) -> bool:
        return (
            self.matches_times(call.at, measure_duration_s(call))
            and self.id in {"", call.id}
            and self.caller in call.caller
            and (not self.results or name_result(call) in self.results)
        )

    def rank(self, call: CallRecord) -> tuple[bool, float]:
        """Calls are shown in this order, and the last `count` are kept. Those at a member outrank those that wait."""
        if call.state is not CallState.ENDED:
            return call.state is not CallState.WAITING, measure_duration_s(call)
        return False, measure_duration_s(call) if self.wants_slowest else call.at

    def select(self, calls: Iterable[CallRecord]) -> list[CallRecord]:
        """The calls must all have ended, or none of them."""
        ranked = sorted(filter(self.matches, calls), key=self.rank)
        return ranked[max(0, len(ranked) - self.count) :]

    def shift(self, seconds: float) -> CallQuery:
        """Return the query for a host whose clock is ahead by these seconds."""
        return replace(self, since=self.since + seconds, until=self.until + seconds)
