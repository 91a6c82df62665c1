"""The state of `core.peers.session`, its events, and its effects."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from math import inf
from typing import TYPE_CHECKING

from quaestor_actors.core import follower
from quaestor_actors.core.follower import GrantedLease, KeyFollower
from quaestor_actors.core.location import Location
from quaestor_actors.core.peers.group import GroupChange, GroupState
from quaestor_actors.core.peers.peer import PeerRecord
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.store_requests import ChangeFailed, ChangeStore, StoreChanged, compute_refresh_interval_s
from quaestor_actors.core.table import PersistentMap

if TYPE_CHECKING:
    from quaestor_actors.cluster.protocol import FailureKind, RefusalKind

MemberIndexKey = tuple[str, str] | Location


@dataclass(frozen=True, slots=True, kw_only=True)
class SessionRules:
    """Settings of a session. Times are seconds."""

    boot: str
    """The identifier of this machine's current boot."""
    ttl_s: float = 5.0
    """The lease's time to live. A lost host, or a silent member, is replaced after this time."""

    @property
    def refresh_s(self) -> float:
        """The seconds between two renewals of the lease, and between two heartbeats of a member."""
        return compute_refresh_interval_s(self.ttl_s)

    @property
    def margin_s(self) -> float:
        """The number of seconds before the end of the lease at which its members stop leading."""
        return follower.compute_lease_margin_s(self.ttl_s)


@dataclass(frozen=True, slots=True, kw_only=True)
class LocalMember:
    """A member whose keys are, or will be, under the daemon's lease."""

    group: str
    peer: PeerRecord
    value: str
    """The value of the member's key, which describes `peer`."""
    is_connected: bool = True
    last_heartbeat_at: float
    """The time of the member's last heartbeat."""
    has_joined: bool = False
    """Whether the member was told that it has joined."""
    refusal_deadline: float = inf
    """The time at which the member is refused if another still has its identifier; infinite: none has."""
    token: int = 0
    """The token of the term in which the member was told to lead; 0: it was told that it does not lead."""
    is_heartbeat_answered: bool = False
    """Whether the member has had an answer to its last heartbeat."""
    leads_until: float = 0.0
    """The time until which the member may believe that it leads."""
    stop_reason: str = ""
    """The reason why the member was asked to stop leading; empty: it was not."""
    has_stopped: bool = False
    """Whether the member never leads again with its current key.

    Either it has stopped, or the daemon has asked etcd to delete the key. Such a request may take effect at any later
    time.
    """
    end_reason: str = ""
    """The reason why the membership has ended; empty: it continues."""
    pending_change: int | None = None
    """The number of the member's change of the store that is under way."""
    next_change_at: float = 0.0
    """The earliest time for the member's next change of the store."""
    retry_delay_s: float = 0.0
    """The delay after the member's last change, if that failed."""
    awaited_revision: int = 0
    """The revision of the member's last change, which the watch has yet to deliver."""
    next_check_at: float = inf
    """The time of the member's next check, even if nothing happens."""

    @property
    def name(self) -> tuple[str, str]:
        """The member's group and identifier."""
        return self.group, self.peer.identifier

    @property
    def services(self) -> tuple[Location, ...]:
        """The locations at which the member serves."""
        return self.peer.services

    def is_silent(self, now: float, rules: SessionRules) -> bool:
        """Return whether the member's heartbeats have stopped. They begin when it is told that it has joined."""
        return (self.has_joined or not self.is_connected) and now >= self.last_heartbeat_at + rules.ttl_s

    @property
    def index_keys(self) -> Iterable[MemberIndexKey]:
        """The keys under which `PeersSession.member_numbers` lists the member."""
        yield self.name
        yield from dict.fromkeys(self.services)


@dataclass(frozen=True, slots=True, kw_only=True)
class PendingHandOver:
    """A request to hand over that has not been answered yet."""

    requester: int
    request: int
    group: str
    to: str
    token: int
    """The token of the term that is to end."""
    change: int
    """The number of the store change that tells the leader about the request."""
    deadline: float


@dataclass(frozen=True, slots=True, kw_only=True)
class PeersSession:
    """The state of a peers daemon for one etcd. Times are seconds of a clock that runs during a suspend."""

    follower: KeyFollower = field(default_factory=KeyFollower)
    change_failed_at: float = -inf
    """The time at which a change of the store last failed."""
    groups: PersistentMap[str, GroupState] = field(default_factory=PersistentMap)
    token_offset: int = 0
    """The value of `keys.OFFSET_KEY`. Tokens here are the store's revisions; members see them plus this."""
    is_listed_since_lease_lapse: bool = False
    """Whether the groups were listed since the lease may last have expired, and its keys vanished."""
    is_taking_over_lease: bool = False
    """Whether the lease is that of the previous daemon, whose last requests may still take effect or are unknown.

    Meanwhile, members get no updates, and those that lead keep leading.
    """
    daemon_revision: int = 0
    """The revision of `keys.build_daemon_key`, on which each change depends; 0: no daemon has inherited the lease."""
    local_members: PersistentMap[int, LocalMember] = field(default_factory=PersistentMap)
    """The members under this daemon's lease, by connection number; those without one have negative numbers."""
    member_numbers: PersistentMap[MemberIndexKey, tuple[int, ...]] = field(default_factory=PersistentMap)
    """The numbers of the local members by name, and by location. Usually there is one for each."""
    members_by_pending_change: PersistentMap[int, int] = field(default_factory=PersistentMap)
    """The number of the member for each change that is under way."""
    last_change_number: int = 0
    last_adopted_number: int = 0
    takeover_change: int | None = None
    """The number of the change that shuts out the previous daemon, if it is under way."""
    has_shut_out_predecessor: bool = False
    """Whether the previous daemon is shut out, but the watch has yet to deliver the changes before that."""
    hand_overs: tuple[PendingHandOver, ...] = ()
    next_check_at: float = inf
    """The time at which the next member needs a check, even if nothing happens."""

    @property
    def lease(self) -> GrantedLease | None:
        """The daemon's lease."""
        return self.follower.lease

    @property
    def revision(self) -> int:
        """The revision up to which the groups are known."""
        return self.follower.revision

    @property
    def is_current(self) -> bool:
        """Whether the groups were listed, and the watch can continue from there."""
        return self.follower.is_current

    @property
    def last_error(self) -> str:
        """The reason why the store does not answer; empty: it does."""
        return "" if self.follower.outage is None else self.follower.outage.reason

    def has_valid_lease(self, now: float, rules: SessionRules) -> bool:
        """Return whether the lease certainly lasts, so that members may lead under it."""
        return self.follower.has_valid_lease(now, rules)

    def get_group(self, local: LocalMember) -> GroupState:
        """Return the group of a local member."""
        return self.groups.get(local.group) or GroupState()

    def with_local_member(self, number: int, local: LocalMember) -> PeersSession:
        """Return the state with a new or changed local member. Its name and its services never change."""
        state = replace(
            self,
            local_members=self.local_members.with_entry(number, local),
            next_check_at=min(self.next_check_at, local.next_check_at),
        )
        if number in self.local_members:
            return state
        member_numbers = self.member_numbers
        for each in local.index_keys:
            member_numbers = member_numbers.with_entry(each, (*member_numbers.get(each, ()), number))
        return replace(state, member_numbers=member_numbers)

    def drop_local_member(self, number: int) -> PeersSession:
        """Return the state without a local member."""
        local, member_numbers = self.local_members[number], self.member_numbers
        for each in local.index_keys:
            others = tuple(other for other in member_numbers[each] if other != number)
            member_numbers = (
                member_numbers.with_entry(each, others) if others else member_numbers.with_key_removed(each)
            )
        members_by_pending_change = (
            self.members_by_pending_change
            if local.pending_change is None
            else self.members_by_pending_change.with_key_removed(local.pending_change)
        )
        return replace(
            self,
            local_members=self.local_members.with_key_removed(number),
            member_numbers=member_numbers,
            members_by_pending_change=members_by_pending_change,
        )


# Events


@dataclass(frozen=True, slots=True, kw_only=True)
class JoinRequested:
    """A process asks to join a group."""

    number: int
    group: str
    peer: PeerRecord
    services: tuple[Location, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class HeartbeatReceived:
    """A member has sent a heartbeat."""

    number: int


@dataclass(frozen=True, slots=True, kw_only=True)
class PeerUpdated:
    """A member has changed its metadata, or whether it may lead."""

    number: int
    peer: PeerRecord


@dataclass(frozen=True, slots=True, kw_only=True)
class StoppedLeading:
    """A member has ended the work of a term, as it was asked, or by itself."""

    number: int
    token: int
    why: str = ""
    """The reason, if the member stopped without being asked."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LeaveRequested:
    """A member has stopped leading, and leaves."""

    number: int


@dataclass(frozen=True, slots=True, kw_only=True)
class PeerDisconnected:
    """The connection of a member has ended; its process may live on."""

    number: int


@dataclass(frozen=True, slots=True, kw_only=True)
class PeerProcessEnded:
    """The process of a member has ended."""

    number: int


@dataclass(frozen=True, slots=True, kw_only=True)
class HandOverRequested:
    """A member or an operator asks the leader to hand over."""

    number: int
    request: int = 0
    """The number of the request, which is returned with the answer."""
    group: str
    to: str
    by: str


Event = (
    follower.FollowerEvent
    | StoreChanged
    | ChangeFailed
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
    """Watch for the end of a member's process. Answer: PeerProcessEnded, at once if there is none."""

    number: int
    process: ProcessId


@dataclass(frozen=True, slots=True, kw_only=True)
class JoinAccepted:
    """A member has joined."""

    number: int


@dataclass(frozen=True, slots=True, kw_only=True)
class JoinRefused:
    """A member cannot join."""

    number: int
    kind: RefusalKind
    """The kind of refusal. `taken`: the identifier is in use. `etcd`: the store refuses the user or the write."""
    reason: str


@dataclass(frozen=True, slots=True, kw_only=True)
class LeadershipStatus:
    """Tell a member whether it leads, and until when this is certain."""

    number: int
    token: int
    """The fencing token of the member's term; 0: it does not lead."""
    until: float


@dataclass(frozen=True, slots=True, kw_only=True)
class StopLeading:
    """Ask a member to end the work of its term. Answer: StoppedLeading."""

    number: int
    token: int
    why: str


@dataclass(frozen=True, slots=True, kw_only=True)
class ForgetMember:
    """Forget a member whose keys are gone."""

    number: int


@dataclass(frozen=True, slots=True, kw_only=True)
class GroupChanged:
    """A group has changed; `PeersSession.groups` has its new state."""

    group: str
    change: GroupChange
    is_initial_snapshot: bool
    """Whether the group existed before, and the daemon has only just learned of it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class HandOverAnswered:
    """The answer to `HandOverRequested`."""

    number: int
    request: int
    to: str = ""
    """The new leader."""
    kind: FailureKind | None = None
    """The kind of failure; None: another member leads."""
    reason: str = ""


Request = follower.FollowerRequest | ChangeStore
Effect = (
    Request
    | WatchProcess
    | JoinAccepted
    | JoinRefused
    | LeadershipStatus
    | StopLeading
    | ForgetMember
    | GroupChanged
    | HandOverAnswered
)
