"""What a supervisor asks the balancers while it replaces processes that clients use."""

from __future__ import annotations

from dataclasses import dataclass

from quaestor_actors.core.crossing import Crossing

MOST_REPLACED = 16
"""So many members stand for all of their agent in a question."""


@dataclass(frozen=True, slots=True, kw_only=True)
class OfferQuestion(Crossing):
    """Do clients find this location wherever they find those that it replaces?

    The answer is an *objection*: a text that says where they do not, or an empty one.
    """

    service: str
    address: str
    """`host:port` of the new process."""
    replaced: tuple[str, ...] = ()
    """The addresses of the processes that may stop afterwards."""


Place = tuple[str, str]
"""A service, and the address of one of its locations."""

DEPARTED = ""
"""The address that stands for the recent calls of all members that have left a service."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CountedCalls(Crossing):
    """What one balancer has counted at a place. All is 0 for a location that it does not know."""

    service: str
    address: str
    source: str = ""
    """The balancer. Each one counts from its own start, so only numbers of the same one can be subtracted."""
    total: tuple[int, int] = (0, 0)
    """The calls that have ended, and those of them that have failed."""
    ejected_for: tuple[int, int] | None = None
    """The same of the calls for which the location is ejected; None: it is not."""
    is_from_server: bool = False
    """All balancers count the same calls. Otherwise each host counts those of its own clients."""
    has_affinity: bool = False
    """The members of the service get different kinds of calls."""
