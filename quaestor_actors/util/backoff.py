"""Exponential backoff: the growing delay between attempts or polls."""

from __future__ import annotations

import math

_MAX_BACKOFF_EXPONENT = 64
"""The largest exponent of the backoff factor, which prevents an overflow.

Every sensible limit is reached by then, and 2.0 ** 2000 would overflow.
"""


def grow_delay(delay_s: float, *, max_s: float = math.inf, steps: int = 1, factor: float = 2.0) -> float:
    """Return a delay that was multiplied by `factor` for each step, but at most `max_s`."""
    return min(max_s, delay_s * factor ** min(steps, _MAX_BACKOFF_EXPONENT))
