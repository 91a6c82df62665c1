"""The order of waiting calls. A client that passes a slot on sorts its calls by it, too, so it imports nothing."""

from __future__ import annotations

from typing import NamedTuple


class Turn(NamedTuple):
    """The call with the least turn is next. `waiting.py` fills in the fields."""

    yields: bool = False
    """The call's client has lately left a slot unused."""
    is_background: bool = False
    is_late: bool = False
    """In an overload, the call has too little time left."""
    held: int = 0
    """The slots that the caller holds; 0 unless it has a backlog."""
    since: float = 0.0
    """When the call was made. It is later for a backlog that has just had a turn, and negated for a late call."""
    number: int = 0
    """Decides between a client's calls of one moment."""
