"""The pace at which commands and the API try something again, until a deadline."""

from __future__ import annotations

import time
from collections.abc import Iterator

from quaestor_actors.util.backoff import grow_delay

POLL_INTERVAL_S = 0.25


def poll_until(deadline: float, *, pause_s: float = POLL_INTERVAL_S) -> Iterator[None]:
    """Yield at once, and again after each pause, until a monotonic time. A short pause grows to the usual one.

    The time of a try counts as part of the pause after it.
    """
    tried_at = time.monotonic()
    yield
    while (now := time.monotonic()) < deadline:
        time.sleep(max(0.0, min(tried_at + pause_s, deadline) - now))
        tried_at, pause_s = time.monotonic(), grow_delay(pause_s, max_s=POLL_INTERVAL_S)
        yield
