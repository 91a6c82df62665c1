"""Waiting for a condition, with a deadline."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import TypeVar

T = TypeVar("T")

POLL_S = 0.005
IDLE_PART = 3
"""The pause after a check is this many times as long as the check, to leave the processor to the tested processes."""

WAITED_PART = 0.05
"""The pause is at least this part of the wait so far: what has taken seconds needs no hundred checks in each."""

LONGEST_PAUSE_S = 0.5
"""Also after a check that was slow for another reason."""

PATIENCE_S = 60.0
"""Long enough for a very busy machine: only a failure takes this time."""


def wait_until(predicate: Callable[[], T], timeout_s: float = PATIENCE_S, what: str = "the condition") -> T:
    """Return the predicate's first truthy value.

    Raises:
        TimeoutError: it stayed falsy for `timeout_s`. The message contains `what`.
    """
    since = time.monotonic()
    while True:
        began = time.monotonic()
        value = predicate()
        if value:
            return value
        now = time.monotonic()
        if now > since + timeout_s:
            raise TimeoutError(f"waited {timeout_s:g} s in vain for {what}; last value: {value!r}")
        time.sleep(min(max(POLL_S, IDLE_PART * (now - began), WAITED_PART * (now - since)), LONGEST_PAUSE_S))
