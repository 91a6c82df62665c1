"""Exponential backoff: the growing delay between attempts or polls."""

from __future__ import annotations

import math

_MAX_STEPS = 64
"""Every sensible limit is reached by then, and 2.0 ** 2000 would overflow."""


def grow_delay(delay_s: float, *, max_s: float = math.inf, steps: int = 1, factor: float = 2.0) -> float:
    return min(max_s, delay_s * factor ** min(steps, _MAX_STEPS))
