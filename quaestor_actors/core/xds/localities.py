"""Chooses the xDS balancing policy of a service, and groups its members into weighted localities.

Localities are used to give members weights. gRPC's round robin ignores the weight of an endpoint, but every client
picks a random locality by weight for each call. So members of equal weight share a locality, within which clients use
round robin. Members that send ORCA load reports share another, within which clients that support
`client_side_weighted_round_robin` compute the weights themselves.

Clients report their failed calls only per locality. So a member that does not count its own failures gets a locality
to itself.

While all weights are equal, clients get a policy that ignores localities, so that the choice is not random.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping
from enum import Enum, auto

from quaestor_actors.core.location import Location, join_address
from quaestor_actors.core.spec import ServiceSpec
from quaestor_actors.core.xds.user_agents import ClientDialect
from quaestor_actors.util.data_classes import dataclass

MAX_RETRIES = 4
"""gRPC allows no more."""

_BASE_WEIGHT = 100
"""The integer xDS weight of the member with the lowest weight, to which all others are scaled.

It is reduced while that member gets only a part of its share of the calls. xDS weights are whole numbers, so this
also sets their precision.
"""

_MAX_WEIGHT_RATIO = 1_000
"""It limits the largest weight against the smallest. The sum over all members must fit into 32 bits."""

ORCA_LOCALITY_NAME = "measured"
"""The locality whose members the clients weigh by ORCA reports."""


class XdsPolicy(Enum):
    """How a client chooses a member for a call."""

    LEAST_REQUEST = auto()
    """The client picks the member with the fewest of its own running calls, or else uses round robin.

    Only Envoy heeds weights with this policy.
    """
    BY_LOCALITY = auto()
    """The client picks a group of members (a locality) by its weight, and then a member within it.

    Within the locality it uses round robin, or the members' ORCA load reports.
    """
    RING_HASH = auto()
    """The client picks the member by a consistent hash of the call's affinity key."""


@dataclass(frozen=True, slots=True, kw_only=True)
class XdsEndpoint:
    """One address at which a service can be called."""

    location: Location
    address: str
    """An IP address, because xDS endpoints (EDS) cannot be host names."""
    host: str
    """The identifier of the member's machine, as `same_host.identify_host` returns it."""
    weight: float | None
    """The member's positive weight relative to the other members, or None to use their mean weight."""
    orca_weight: float | None = None
    """The member's weight according to its ORCA load reports, as a multiple of the members' mean weight.

    It applies only if `weight` is None.
    """
    share: float = 1.0
    """The fraction of its weight that the member gets now, which is 0 while it is ejected."""
    reports_orca: bool = False
    counts_failures: bool = False

    @property
    def own_locality(self) -> str:
        """The name that the member's locality has if the member is alone in it."""
        return join_address(self.address, self.location.port)


@dataclass(frozen=True, slots=True, kw_only=True)
class ServiceTls:
    host_names: tuple[str, ...]
    """The host names that a member's certificate may be issued for."""
    asks_for_client_certificate: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class XdsService:
    """A service with its members and settings, as the control plane offers it to xDS clients."""

    spec: ServiceSpec
    members: tuple[XdsEndpoint, ...] = ()
    tls: ServiceTls | None = None
    """None if clients connect in plain text."""
    has_orca_members: bool = False
    """Whether some members send ORCA load reports, and so may share one locality."""
    needs_call_reports: bool = False
    """Whether clients must report their calls, because some members do not count their own failures."""
    local_hosts: frozenset[str] = frozenset()
    """The hosts whose clients call only the members on the same host."""
    is_failing: bool = False
    """Whether the last calls have failed at every member."""
    is_awaiting_addresses: bool = False
    """Whether the IP addresses of the members are not known yet."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Locality:
    """An xDS locality, which is a weighted set of members that a client picks as a unit."""

    name: str
    weight: int
    members: tuple[tuple[str, int], ...]
    """The addresses and ports of the members, sorted."""
    priority: int = 0
    """0 or 1. Clients use priority 1 only while they reach no member with priority 0."""


def limit_retries(service: XdsService) -> int:
    """Return how often clients may repeat an idempotent call now. xDS has no budget, so the balancer keeps one.

    gRPC repeats a call whether or not it was sent. One that crashes its server must not reach more than two, and calls
    that fail everywhere must not multiply. Further tries only give the last member's successor time to come.
    """
    if service.is_failing:
        return 0
    return 1 if len(service.members) > 1 else MAX_RETRIES


def choose_policy(service: XdsService, dialect: ClientDialect) -> XdsPolicy:
    """For Envoy the choice ignores the members' weights, because Envoy reconnects whenever its policy changes."""
    if service.spec.affinity_key is not None:
        return XdsPolicy.RING_HASH
    if service.has_orca_members or (not dialect.is_envoy and len(set(_compute_weights(service).values())) > 1):
        return XdsPolicy.BY_LOCALITY
    return XdsPolicy.LEAST_REQUEST


def build_localities(
    service: XdsService, dialect: ClientDialect, *, preferred_host: str | None = None
) -> tuple[Locality, ...]:
    """Group the members into sorted localities. Those on `preferred_host` come first."""
    found = defaultdict[tuple[int, str], list[tuple[tuple[str, int], int]]](list)
    for member, weight in _compute_weights(service).items():
        priority = int(preferred_host not in {None, member.host})
        # On a ring, gRPC gives each member the weight of its whole locality.
        if not member.counts_failures or member.share < 1 or service.spec.affinity_key is not None:
            name = member.own_locality
        else:
            name = (
                ORCA_LOCALITY_NAME if dialect.supports_client_side_wrr and member.reports_orca else f"weight-{weight}"
            )
            name += "-elsewhere" * priority
        found[priority, name].append(((member.address, member.location.port), weight))
    return tuple(
        Locality(
            name=name,
            weight=sum(weight for _, weight in here),
            members=tuple(sorted(place for place, _ in here)),
            priority=priority,
        )
        for (priority, name), here in sorted(found.items())
    )


def index_by_locality(service: XdsService) -> Mapping[str, XdsEndpoint]:
    """Return a service's members by the name of the locality that each would have alone.

    Clients refuse an address that comes twice, so only the first member with an address counts.
    """
    return {member.own_locality: member for member in reversed(service.members)}


def _compute_weights(service: XdsService) -> dict[XdsEndpoint, int]:
    """Return the members that get calls, with their weights."""
    members = index_by_locality(service).values()
    # Ejected members are better than none.
    shares = {member: member.share for member in members if member.share} or dict.fromkeys(members, 1.0)
    if service.spec.affinity_key is not None:
        # Each change of a weight would move keys.
        return {member: max(1, round(_BASE_WEIGHT * share)) for member, share in shares.items()}
    known = [member.weight for member in shares if member.weight is not None] or [1.0]
    mean = sum(known) / len(known)
    weights = {member: member.weight or mean * (member.orca_weight or 1.0) for member in shares}
    least = min(weights.values(), default=1.0)
    return {
        member: max(1, round(_BASE_WEIGHT * share * min(weights[member] / least, _MAX_WEIGHT_RATIO)))
        for member, share in shares.items()
    }
