"""The state, events and effects of a peers daemon's session with etcd (`core.peers.session`)."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import field, replace
from math import inf
from typing import TYPE_CHECKING

from quaestor_actors.core import follower
from quaestor_actors.core.follower import Follower, GrantedLease
from quaestor_actors.core.location import Location
from quaestor_actors.core.peers.group import GroupChange, GroupState
from quaestor_actors.core.peers.peer import PeerRecord
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.sharded_map import copy_with
from quaestor_actors.core.store_requests import (
    ChangeStore,
    TransactionFailed,
    TransactionFinished,
    renewal_interval_s,
)
from quaestor_actors.util.data_classes import dataclass

if TYPE_CHECKING:
    from quaestor_actors.cluster.protocol import FailureKind, RefusalKind

IndexKey = tuple[str, str] | Location


@dataclass(frozen=True, slots=True, kw_only=True)
class SessionSettings:
    boot: str
    """The identifier of this machine's current boot."""
    ttl_s: float = 5.0
    """A lost host, or a silent member, is replaced after this time."""

    @property
    def refresh_interval_s(self) -> float:
        """The time between two renewals of the lease, and between two heartbeats of a member."""
        return renewal_interval_s(self.ttl_s)

    @property
    def lease_margin_s(self) -> float:
        """How long before the end of the lease its members stop leading."""
        return follower.lease_margin_s(self.ttl_s)


@dataclass(frozen=True, slots=True, kw_only=True)
class LocalMember:
    """A member that has joined through this daemon. Its keys are, or will be, under the daemon's lease."""

    group: str
    peer: PeerRecord
    value: str
    """`peer`, as it is stored in etcd."""
    is_connected: bool = True
    heard_at: float
    """The time of the last heartbeat."""
    has_joined: bool = False
    """Whether the member was told that it has joined."""
    refuse_at: float = inf
    """The time at which the join is refused if another member still has the same identifier."""
    token: int = 0
    """The fencing token that the member was last sent, or 0 if it was told that it does not lead."""
    is_heartbeat_answered: bool = False
    leads_until: float = 0.0
    """The time until which the member may believe that it leads."""
    stop_reason: str = ""
    """Why the member was asked to stop leading, or empty if it was not asked."""
    has_stopped: bool = False
    """Whether the member has given up its place in the election, and needs a new election key to lead again.

    Either the member has reported that it stopped leading, or the daemon has asked etcd to delete its election key.
    That deletion may take effect at any later time.
    """
    end_reason: str = ""
    """Why the membership has ended, or empty if it continues."""
    transaction: int | None = None
    """The number of the transaction on the member's keys that is in flight."""
    write_at: float = 0.0
    """The earliest time for the next transaction."""
    retry_delay_s: float = 0.0
    written_revision: int = 0
    """The revision of the last transaction, which the watch must reach before the next one."""
    wake_at: float = inf

    @property
    def name(self) -> tuple[str, str]:
        return self.group, self.peer.identifier

    @property
    def services(self) -> tuple[Location, ...]:
        return self.peer.services

    def is_silent(self, now: float, rules: SessionSettings) -> bool:
        """Heartbeats begin when the member is told that it has joined."""
        return (self.has_joined or not self.is_connected) and now >= self.heard_at + rules.ttl_s

    @property
    def index_keys(self) -> Iterable[IndexKey]:
        yield self.name
        yield from dict.fromkeys(self.services)


@dataclass(frozen=True, slots=True, kw_only=True)
class PendingHandOver:
    number: int
    """The requester's connection."""
    request_number: int
    group: str
    to: str
    token: int
    """The fencing token of the leader's term that is to end."""
    change: int
    """The number of the transaction that stores this request, where the leader will see it."""
    deadline: float


@dataclass(frozen=True, slots=True, kw_only=True)
class PeersSession:
    """The state of a peers daemon for one etcd. Times are seconds of a clock that runs during a suspend."""

    follower: Follower = field(default_factory=Follower)
    failed_at: float = -inf
    """The time at which a transaction last failed."""
    groups: Mapping[str, GroupState] = field(default_factory=dict)
    offset: int = 0
    """The value of `keys.FENCING_TOKEN_OFFSET_KEY`, which is added to the tokens that members see.

    The tokens in this state are the store's plain revisions.
    """
    has_reread: bool = False
    """Whether the daemon has read all keys again since it last feared that its lease had expired.

    If the lease has expired, etcd has deleted the keys under it, so an older reading cannot be trusted.
    """
    members: Mapping[int, LocalMember] = field(default_factory=dict)
    """The members under this daemon's lease, by connection number. Those without a connection have negative ones."""
    index: Mapping[IndexKey, tuple[int, ...]] = field(default_factory=dict)
    """The connection numbers of the members, by name and by location. Usually there is one for each."""
    writers: Mapping[int, int] = field(default_factory=dict)
    """The member's connection number for each transaction in flight."""
    last_transaction: int = 0
    last_placeholder: int = 0
    """The last number that was given to a member without a connection."""
    hand_overs: tuple[PendingHandOver, ...] = ()
    wake_at: float = inf

    is_taking_over: bool = False
    """Whether this daemon has restarted, and has not finished taking over the previous daemon's lease.

    During that time, requests of the previous daemon may still take effect. So members get no updates, and the
    leaders among them keep leading.
    """
    takeover_transaction: int | None = None
    """The number of the transaction that writes the daemon's key (`keys.build_daemon_key`), while it is in flight."""
    has_locked_out: bool = False
    """Whether that key is written, and the watch has yet to deliver all earlier changes."""
    takeover_revision: int = 0
    """The revision of that key, or 0. Each transaction requires it, so late requests of a previous daemon fail."""

    @property
    def lease(self) -> GrantedLease | None:
        return self.follower.lease

    @property
    def revision(self) -> int:
        """The etcd revision up to which the groups are known."""
        return self.follower.revision

    @property
    def is_current(self) -> bool:
        """Whether the keys have been listed, so that the watch can continue from there."""
        return self.follower.is_current

    @property
    def last_error(self) -> str:
        """Why the store does not answer, or empty if it does."""
        return "" if self.follower.outage is None else self.follower.outage.reason

    def has_valid_lease(self, now: float, rules: SessionSettings) -> bool:
        return self.follower.has_valid_lease(now, rules)

    def get_group(self, local: LocalMember) -> GroupState:
        return self.groups.get(local.group) or GroupState()

    def with_member(self, number: int, local: LocalMember) -> PeersSession:
        """Add or update a member. Its name and its services never change."""
        members = copy_with(self.members, {number: local})
        state = replace(self, members=members, wake_at=min(self.wake_at, local.wake_at))
        if number in self.members:
            return state
        index = self.index
        for each in local.index_keys:
            index = copy_with(index, {each: (*index.get(each, ()), number)})
        return replace(state, index=index)

    def without_member(self, number: int) -> PeersSession:
        local, index = self.members[number], self.index
        for each in local.index_keys:
            others = tuple(other for other in index[each] if other != number)
            index = copy_with(index, {each: others} if others else {}, (each,))
        pending = () if local.transaction is None else (local.transaction,)
        members, writers = copy_with(self.members, {}, (number,)), copy_with(self.writers, {}, pending)
        return replace(self, members=members, index=index, writers=writers)


# Events


@dataclass(frozen=True, slots=True, kw_only=True)
class JoinRequested:
    number: int
    group: str
    peer: PeerRecord
    services: tuple[Location, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class HeartbeatReceived:
    number: int


@dataclass(frozen=True, slots=True, kw_only=True)
class PeerUpdated:
    """A member has changed its metadata, or whether it may lead."""

    number: int
    peer: PeerRecord


@dataclass(frozen=True, slots=True, kw_only=True)
class StoppedLeading:
    """A member has stopped working as the leader, on request or by itself."""

    number: int
    token: int
    why: str = ""
    """The reason, if the member stopped without being asked."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LeaveRequested:
    """A member asks to leave its group, and no longer leads."""

    number: int


@dataclass(frozen=True, slots=True, kw_only=True)
class PeerDisconnected:
    """The connection of a member has ended; its process may live on."""

    number: int


@dataclass(frozen=True, slots=True, kw_only=True)
class PeerProcessEnded:
    number: int


@dataclass(frozen=True, slots=True, kw_only=True)
class HandOverRequested:
    number: int
    request_number: int = 0
    """It is returned with the answer."""
    group: str
    to: str
    requester: str


Event = (
    follower.Event
    | TransactionFinished
    | TransactionFailed
    | JoinRequested
    | HeartbeatReceived
    | PeerUpdated
    | StoppedLeading
    | LeaveRequested
    | PeerDisconnected
    | PeerProcessEnded
    | HandOverRequested
)


# Effects


@dataclass(frozen=True, slots=True, kw_only=True)
class WatchProcess:
    """The answer is `PeerProcessEnded`, which comes at once if there is no such process."""

    number: int
    process: ProcessId


@dataclass(frozen=True, slots=True, kw_only=True)
class JoinAccepted:
    number: int


@dataclass(frozen=True, slots=True, kw_only=True)
class JoinRefused:
    number: int
    kind: RefusalKind
    """`taken` if the identifier is in use, `etcd` if etcd refuses the user or write."""
    reason: str


@dataclass(frozen=True, slots=True, kw_only=True)
class LeadershipStatus:
    """Tell a member whether it leads, and until when this is certain."""

    number: int
    token: int
    """0 if the member does not lead."""
    until: float


@dataclass(frozen=True, slots=True, kw_only=True)
class StopLeading:
    """The answer is `StoppedLeading`."""

    number: int
    token: int
    why: str


@dataclass(frozen=True, slots=True, kw_only=True)
class ForgetMember:
    """The member's keys are gone."""

    number: int


@dataclass(frozen=True, slots=True, kw_only=True)
class GroupChanged:
    """The members or the leader have changed. `PeersSession.groups` has the new state."""

    group: str
    change: GroupChange
    is_initial_snapshot: bool
    """Whether the group existed before, and the daemon has only just learned of it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AnswerHandOver:
    """Tell the requester who leads now, or why the request failed."""

    number: int
    request_number: int
    to: str = ""
    """The new leader."""
    kind: FailureKind | None = None
    """The kind of failure, or None if another member now leads."""
    reason: str = ""


Request = follower.Request | ChangeStore
Effect = (
    Request
    | WatchProcess
    | JoinAccepted
    | JoinRefused
    | LeadershipStatus
    | StopLeading
    | ForgetMember
    | GroupChanged
    | AnswerHandOver
)
