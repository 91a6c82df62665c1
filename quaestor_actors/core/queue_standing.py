"""What a balancer tells the other hosts about one service with a queue. `core/balancing/place.py` judges it."""

from __future__ import annotations

from typing import TypedDict


class Standing(TypedDict):
    """It is plain data, because hosts of 0.5.0 get it, too. A later key must be optional."""

    service: str
    balancer: str
    """Its address, as in `order`."""
    term: int
    order: tuple[str, ...]
    is_named: bool
    """Its host is among the service's `queueHosts`."""
    members: int
    """Those that it offers."""
    is_cut_off: bool
    has_members: bool
    """Its own host has some, even at rest."""
    has_far_callers: bool
    used_s: float
    """How long ago a call has last held one of its slots."""
    called_s: float
    """The age of the youngest call that has come to it."""
