"""Decides whether another search of logs may start."""

from __future__ import annotations

from collections import Counter
from typing import Final

MAX_CONCURRENT_SEARCHES: Final = 16
"""The number of searches that one actor runs at a time."""


def explain_search_refusal(running: Counter[str | None], token: str | None) -> str:
    """Return why a search may not start, or an empty string if it may.

    A token gets a place only while it holds fewer than are free. So it takes at most half of what the others leave.

    Args:
        running: the number of searches by the name of their token.
        token: the name of the token that asks, or None for a search that needs none.
    """
    free = MAX_CONCURRENT_SEARCHES - running.total()
    if free <= 0:
        return f"{MAX_CONCURRENT_SEARCHES} searches are running; try again when one has ended"
    if token is not None and running[token] >= free:
        return (
            f"this token runs {running[token]} of {running.total()} searches, and the other places are kept for other "
            "tokens; try again when one has ended"
        )
    return ""
