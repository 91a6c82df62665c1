"""Estimates by how many seconds the wall clock of another host leads that of this one."""

from __future__ import annotations

MIN_LEAD_S = 1.0
"""Clocks that may be closer than this count as equal."""
MAX_ERROR_S = 0.5
"""An estimate stays while it may be this close. Each new one changes all times of the host."""


def estimate_lead(known_s: float, reading: float, *, asked_at: float, answered_at: float) -> float:
    """The other clock has shown `reading` at some moment between two times of this one."""
    least_s, most_s = reading - answered_at, reading - asked_at
    if least_s - MAX_ERROR_S <= known_s <= most_s + MAX_ERROR_S:
        return known_s
    return 0.0 if least_s - MIN_LEAD_S < 0 < most_s + MIN_LEAD_S else least_s
