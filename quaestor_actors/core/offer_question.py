"""The queries that a supervisor sends to the balancers while it replaces members that clients use."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field

from quaestor_actors.core.wire_message import WireMessage
from quaestor_actors.util.data_classes import dataclass

MAX_OLD_ADDRESSES = 16
"""In one query. If an agent has more members, this sample represents all of them."""


@dataclass(frozen=True, slots=True, kw_only=True)
class IsSuccessorOfferedQuery(WireMessage):
    """Do all clients that can get the old processes now get the new one, too?

    A balancer answers with "" for yes, or with an *objection*, which says where the new process is not offered.
    """

    service: str
    address: str
    """The `host:port` of the new process."""
    replaced: tuple[str, ...] = ()
    """The addresses of the old processes, which may stop once the new one is offered."""
    is_rollback: bool = False
    """Whether the new process has an earlier configuration, which was good even if it sent no load reports."""


ServiceAddress = tuple[str, str]
"""A pair of a service's name and the `host:port` of one of its locations."""

REMOVED_MEMBERS = ""
"""The dummy address under which balancers count recent calls to members that have left a service."""
OTHER_HOSTS = "elsewhere"
"""The dummy address that also asks for the counts of some members on other hosts than those of the real addresses."""

KindCounts = tuple[str, tuple[int, int], tuple[float, ...], tuple[float, ...]]
"""The name of a kind of calls, with their `total`, `pace` and `running` as below. The empty name is for all calls."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LocationCallCounts(WireMessage):
    """What one balancer has counted for a location. All counts are 0 if it does not know the location."""

    service: str
    address: str
    source: str = ""
    """Identifies the balancer. Each counts from its own start, so only its own numbers can be subtracted."""
    total: tuple[int, int] = (0, 0)
    """The number of finished calls to the location, and how many of them have failed."""
    ejected_for: tuple[int, int] | None = None
    """The finished and failed calls that caused the location's ejection, or None if it is not ejected."""
    is_from_server: bool = False
    """Whether the counts come from the server, so that all balancers see the same calls.

    Otherwise each host counts the calls of its own clients.
    """
    has_affinity: bool = False
    """Whether the service routes calls by an affinity key, so its members get different kinds of calls."""
    is_offered: bool = False
    is_elsewhere: bool = False
    """Whether it is there for `OTHER_HOSTS`."""
    pace: tuple[float, ...] = ()
    """With a queue, this and the next two are those of its `MemberPace`."""
    running: tuple[float, ...] = ()
    stuck_s: float = 0.0
    slots: tuple[int, int] = (0, 0)
    """With a queue: its own, and those of the whole service."""
    kinds: tuple[KindCounts, ...] = ()
    """With a queue: its own calls by method or path, without bad input."""
    former: Mapping[str, tuple[float, ...]] = field(default_factory=dict)
    """With a queue: the pace of the same member's earlier processes, by the names of `kinds`."""
    has_bad_input: bool = False
    """A caller has lately sent some to the service, so `total` may count failures that are not the members'."""
    is_loading: bool = False
    """The member has lately said so to a gateway, which has given the request to another."""
