"""Pure functions that parse and describe the etcd clusters of peer groups and their hosts."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Annotated, NamedTuple, NotRequired, TypedDict

from quaestor_actors.cluster.snapshot_states import EtcdHostState
from quaestor_actors.core.duration import format_duration
from quaestor_actors.core.etcd.majority import compute_majority, format_address_list
from quaestor_actors.core.etcd.space import (
    DatabaseSpace,
    describe_built_in_space_warning,
    is_database_full_error,
    parse_database_space,
)
from quaestor_actors.operations.views.fields import Count, Field, Filled, Time
from quaestor_actors.util.data_classes import dataclass

if TYPE_CHECKING:
    from quaestor_actors.cluster.snapshot import DaemonEtcdSnapshot, DaemonSnapshot


@dataclass(frozen=True, slots=True, kw_only=True)
class EtcdHostView:
    """One of the hosts that jointly run an etcd."""

    address: str
    is_local: bool
    state: str | None
    """An `EtcdHostState`, or None if it is not known yet."""
    since: float | None
    """None if the host was already in that state when the peers daemon first polled it."""


class WaitingMember(NamedTuple):
    """A local member that has not joined its group yet."""

    member: str
    """`GROUP/MEMBER`."""
    pid: int


@dataclass(frozen=True, slots=True, kw_only=True)
class GroupEtcdView:
    """The state of the etcd that stores peer groups, as the peers daemon reports it."""

    name: str
    """The address of the etcd, as shown to the user."""
    lease_s: float
    lease_left_s: float | None
    """None if the peers daemon has no lease now."""
    last_error: str
    """The reason why the etcd does not answer; empty if it answers."""
    hosts: tuple[EtcdHostView, ...] = ()
    """Those that run the etcd jointly, with this host first. Another kind of etcd has none."""
    waiting: tuple[WaitingMember, ...] = ()
    space: DatabaseSpace | None = None
    """On this host. None if it is unknown, or if the peers daemon does not run this etcd."""

    @property
    def knows_leaders(self) -> bool:
        """The leaders that were last read hold while etcd answers, and in an outage until this host's lease expires."""
        return not self.last_error or bool(self.lease_left_s)

    @property
    def lost_hosts(self) -> tuple[EtcdHostView, ...]:
        return tuple(each for each in self.hosts if each.state == EtcdHostState.LOST)


def parse_group_etcds(reply: DaemonSnapshot) -> tuple[GroupEtcdView, ...]:
    return tuple(map(parse_group_etcd, reply["stores"]))


def parse_group_etcd(document: DaemonEtcdSnapshot) -> GroupEtcdView:
    """The daemon may be of an earlier version."""
    return GroupEtcdView(
        name=document["etcd"],
        lease_s=document["lease_s"],
        lease_left_s=document["lease_left_s"],
        last_error=document["trouble"] or "",
        hosts=tuple(
            EtcdHostView(address=each["address"], is_local=each["is_here"], state=each["state"], since=each["since"])
            for each in document.get("hosts", ())
        ),
        waiting=tuple(
            WaitingMember(f"{each['group']}/{each['identifier']}", each["pid"]) for each in document.get("waiting", ())
        ),
        space=parse_database_space(document.get("space")),
    )


def format_etcd_problems(stores: Iterable[GroupEtcdView], now: float) -> tuple[str, ...]:
    lines = []
    for store in stores:
        if store.last_error:
            lines.append(f"etcd ({store.name}) {describe_etcd_error(store)}")
        elif store.lost_hosts:
            lines.append(_describe_lost_hosts(store, now))
        if (shortage := describe_built_in_space_warning(store.space)) is not None:
            lines.append(f"{store.name}: {'; '.join(shortage)}")
        if store.waiting:
            members = ", ".join(f"{name} (pid {pid})" for name, pid in store.waiting)
            lines.append(f"not joined yet: {members}")
    # Members with different leases have their etcd several times.
    return tuple(dict.fromkeys(lines))


def describe_etcd_error(store: GroupEtcdView) -> str:
    """Return what is wrong with an etcd, and what that means for its groups."""
    left = store.lease_left_s
    if is_database_full_error(store.last_error):
        return f"is full, and no member can join: {store.last_error}"
    leaders = f"leaders here lead for {left:.1f}s more" if left else "no member here leads"
    return f"does not answer, and {leaders}: {store.last_error}"


def _describe_lost_hosts(store: GroupEtcdView, now: float) -> str:
    """Describe which etcd hosts do not answer, and how many more the quorum can lose."""
    lost, hosts = store.lost_hosts, len(store.hosts)
    missing = f"host {describe_etcd_host(lost[0], now)}"
    if len(lost) > 1:
        missing = f"hosts {format_address_list(each.address for each in lost)} do not answer"
    left = hosts - len(lost)
    spare = left - compute_majority(hosts)
    may = f"{spare} more may be lost" if spare > 0 else "none of them may be lost"
    return f"{missing}; the other {left} of {hosts} hosts keep the groups going, and {may}"


def describe_etcd_host(host: EtcdHostView, now: float) -> str:
    """Describe the state of an etcd host: `10.0.0.8:7170 has not answered for 3m12s`."""
    if host.is_local:
        return f"{host.address} is this host"
    match host.state:
        case None:
            text = "has yet to be asked"
        case EtcdHostState.LOST:
            text = (
                "does not answer" if host.since is None else f"has not answered for {format_duration(now - host.since)}"
            )
        case EtcdHostState.WAITS:
            text = "answers, and its etcd does not"
        case _:
            text = "serves"
    return f"{host.address} {text}"


class EtcdHostDocument(TypedDict):
    """One of the hosts that keep an etcd together."""

    host: Annotated[str, Field("address")]
    """Its address, as the services name it."""
    is_here: Annotated[bool, Field("is_local")]
    """It is this host."""
    state: Annotated[str | None, Field(examples=EtcdHostState)]
    """`waits`: the host answers, and its etcd does not; `lost`: the host does not answer; null: not known yet."""
    since: Time | None
    """ISO 8601: the beginning of this state; null: it began before the peers daemon looked."""


class WaitingDocument(TypedDict):
    """A member that has not joined its group yet."""

    member: str
    """`GROUP/MEMBER`."""
    pid: int


class SpaceDocument(TypedDict):
    """The database of an etcd."""

    size_bytes: Count
    """The size of the file of etcd's database."""
    used_bytes: Count
    """The part of that file that has data or their history."""
    quota_bytes: Count
    """The size of that file at which etcd refuses all changes; 0: there is none."""
    has_alarm: bool
    """Whether etcd refuses all changes, because its database is full."""


class GroupEtcdDocument(TypedDict):
    """An etcd of groups, also before a member has joined."""

    etcd: Annotated[str, Field("name")]
    """Its address, as readable text."""
    trouble: Annotated[Filled | None, Field("last_error")]
    """The reason why it does not answer; null: it does."""
    lease_s: float
    """The time of this host's lease."""
    lease_left_s: float | None
    """The rest of it; null: the host has no lease."""
    hosts: Sequence[EtcdHostDocument]
    """The hosts that keep this etcd together, this one first; empty: it is another etcd."""
    waiting: Sequence[WaitingDocument]
    """Members here that have not joined yet."""
    space: NotRequired[SpaceDocument | None]
    """The database of the built-in etcd on this host; null: it is unknown, or this is another etcd."""
