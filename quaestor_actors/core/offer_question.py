"""The questions that a supervisor asks the balancers while it replaces processes that clients use."""

from __future__ import annotations

from dataclasses import dataclass

from quaestor_actors.core.wire_message import WireMessage

MAX_REPLACED_ADDRESSES = 16
"""The maximum number of replaced members in a question; they stand for all members of their agent."""


@dataclass(frozen=True, slots=True, kw_only=True)
class OfferQuestion(WireMessage):
    """The question whether clients find a new location wherever they find the locations that it replaces.

    The answer is an *objection*: a text that says where they do not, or an empty one.
    """

    service: str
    address: str
    """`host:port` of the new process."""
    replaced: tuple[str, ...] = ()
    """The addresses of the processes that may stop afterwards."""


ServiceAddress = tuple[str, str]
"""A service, and the address of one of its locations."""

DEPARTED_MEMBERS_ADDRESS = ""
"""The address that stands for the recent calls of all members that have left a service."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CountedCalls(WireMessage):
    """The calls that one balancer has counted for a location. All counts are 0 if it does not know the location."""

    service: str
    address: str
    source: str = ""
    """The balancer that has counted. Each counts from its own start, so only its own numbers can be subtracted."""
    total: tuple[int, int] = (0, 0)
    """The number of calls that have ended, and the number of those that have failed."""
    ejected_for: tuple[int, int] | None = None
    """The ended and the failed calls because of which the location is ejected; None: it is not ejected."""
    is_from_server: bool = False
    """Whether all balancers count the same calls. Otherwise each host counts those of its own clients."""
    has_affinity: bool = False
    """Whether the members of the service get different kinds of calls."""
