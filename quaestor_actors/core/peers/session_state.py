"""The state, events and effects of a peers daemon's session with etcd (`core.peers.session`)."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import field, replace
from math import inf
from typing import TYPE_CHECKING

from quaestor_actors.core import follower
from quaestor_actors.core.follower import GrantedLease, KeyWatcherState
from quaestor_actors.core.location import Location
from quaestor_actors.core.peers.group import GroupMembershipChange, GroupState
from quaestor_actors.core.peers.peer import PeerRecord
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.sharded_map import copy_with
from quaestor_actors.core.store_requests import (
    ChangeStore,
    TransactionFailed,
    TransactionFinished,
    compute_lease_renewal_interval_s,
)
from quaestor_actors.util.data_classes import dataclass

if TYPE_CHECKING:
    from quaestor_actors.cluster.protocol import FailureKind, RefusalKind

MemberNameOrLocation = tuple[str, str] | Location


@dataclass(frozen=True, slots=True, kw_only=True)
class SessionSettings:
    """The settings of a peers daemon's session with etcd.

    Times are seconds.
    """

    boot: str
    """The identifier of this machine's current boot."""
    ttl_s: float = 5.0
    """The lease's time to live. A lost host, or a silent member, is replaced after this time."""

    @property
    def refresh_interval_s(self) -> float:
        """The seconds between two renewals of the lease, and between two heartbeats of a member."""
        return compute_lease_renewal_interval_s(self.ttl_s)

    @property
    def lease_margin_s(self) -> float:
        """The number of seconds before the end of the lease at which its members stop leading."""
        return follower.compute_lease_safety_margin_s(self.ttl_s)


@dataclass(frozen=True, slots=True, kw_only=True)
class LocalMember:
    """A group member that has joined through this peers daemon.

    Its keys are, or will be, under the daemon's lease.
    """

    group: str
    peer_record: PeerRecord
    value: str
    """The JSON encoding of `peer_record`, which is stored under the member's etcd key."""
    is_connected: bool = True
    last_heartbeat_at: float
    """The time of the member's last heartbeat."""
    has_joined: bool = False
    """Whether the member was told that it has joined."""
    duplicate_identifier_deadline: float = inf
    """The time at which the join is refused if another member still has the same identifier.

    It is infinite if no other member has the identifier.
    """
    token: int = 0
    """The fencing token that the member was last sent, or 0 if it was told that it does not lead."""
    is_heartbeat_answered: bool = False
    """Whether the member has had an answer to its last heartbeat."""
    leadership_expires_at: float = 0.0
    """The time until which the member may believe that it leads."""
    stop_reason: str = ""
    """The reason why the member was asked to stop leading, or empty if it was not asked."""
    has_stopped_leading: bool = False
    """Whether the member has given up its place in the election, and needs a new election key to lead again.

    Either the member has reported that it stopped leading, or the daemon has asked etcd to delete its election key.

    That deletion may take effect at any later time.
    """
    membership_end_reason: str = ""
    """The reason why the membership has ended, or empty if it continues."""
    pending_transaction_number: int | None = None
    """The number of the etcd transaction on the member's keys that is in flight, if any."""
    next_transaction_at: float = 0.0
    """The earliest time for the next etcd transaction on the member's keys."""
    retry_delay_s: float = 0.0
    """The delay before the member's failed etcd transaction is retried, or 0 after a success."""
    last_write_revision: int = 0
    """The etcd revision of the member's last transaction, which the watch must reach before the next one."""
    next_reconcile_at: float = inf
    """The time at which the member is next reconciled, even if no event arrives."""

    @property
    def name(self) -> tuple[str, str]:
        """The member's group and identifier."""
        return self.group, self.peer_record.identifier

    @property
    def services(self) -> tuple[Location, ...]:
        """The locations at which the member serves."""
        return self.peer_record.services

    def has_heartbeat_timed_out(self, now: float, rules: SessionSettings) -> bool:
        """Return whether the member has sent no heartbeat for the lease's time to live.

        Heartbeats begin when the member is told that it has joined.
        """
        return (self.has_joined or not self.is_connected) and now >= self.last_heartbeat_at + rules.ttl_s

    @property
    def name_and_locations(self) -> Iterable[MemberNameOrLocation]:
        """The keys under which `PeersSession.connections_by_name_or_location` lists the member."""
        yield self.name
        yield from dict.fromkeys(self.services)


@dataclass(frozen=True, slots=True, kw_only=True)
class PendingHandOver:
    """A request for a change of leader that has not been answered yet."""

    requester_connection_number: int
    request_number: int
    group: str
    to: str
    token: int
    """The fencing token of the leader's term that is to end."""
    change: int
    """The number of the etcd transaction that stores this hand-over request, where the leader will see it."""
    deadline: float


@dataclass(frozen=True, slots=True, kw_only=True)
class PeersSession:
    """The state of a peers daemon for one etcd. Times are seconds of a clock that runs during a suspend."""

    follower: KeyWatcherState = field(default_factory=KeyWatcherState)
    last_transaction_failed_at: float = -inf
    """The time at which a change of the store last failed."""
    groups: Mapping[str, GroupState] = field(default_factory=dict)
    fencing_token_offset: int = 0
    """The offset that is added to etcd revisions to give the fencing tokens that members see.

    It is the value of `keys.FENCING_TOKEN_OFFSET_KEY`. The tokens in this state are the store's plain revisions.
    """
    has_reread_keys_after_lease_loss: bool = False
    """Whether the daemon has read all group keys again since it last feared that its lease had expired.

    If the lease has expired, etcd has deleted the keys under it, so an older reading cannot be trusted.
    """
    is_taking_over_lease: bool = False
    """Whether this daemon has restarted, and has not finished taking over the previous daemon's etcd lease.

    During that time, requests of the previous daemon may still take effect. So members get no updates, and the
    leaders among them keep leading.
    """
    lease_takeover_revision: int = 0
    """The etcd revision of the key that a restarted daemon writes to take over the lease, or 0 without one.

    Each transaction on a member's keys requires this revision, so late requests of a previous daemon fail.

    `keys.build_daemon_key` builds the key.
    """
    local_members: Mapping[int, LocalMember] = field(default_factory=dict)
    """The members under this daemon's lease, by connection number.

    Members without a connection have negative numbers.
    """
    connections_by_name_or_location: Mapping[MemberNameOrLocation, tuple[int, ...]] = field(default_factory=dict)
    """The connection numbers of the local members, indexed by member name and by location.

    Usually there is one number for each.
    """
    connections_by_pending_transaction: Mapping[int, int] = field(default_factory=dict)
    """The member's connection number for each etcd transaction in flight, by transaction number."""
    last_transaction_number: int = 0
    last_placeholder_connection_number: int = 0
    lease_takeover_transaction_number: int | None = None
    """The number of the etcd transaction that takes over the previous daemon's lease, while in flight."""
    has_locked_out_previous_daemon: bool = False
    """Whether this restarted daemon has written the key that makes the previous daemon's requests fail.

    It is true only during the takeover of the lease, until the etcd watch has delivered all earlier changes.
    """
    pending_hand_overs: tuple[PendingHandOver, ...] = ()
    next_reconcile_at: float = inf
    """The earliest time at which a local member must be reconciled, even if no event arrives."""

    @property
    def lease(self) -> GrantedLease | None:
        """The daemon's lease."""
        return self.follower.lease

    @property
    def revision(self) -> int:
        """The etcd revision up to which the groups are known."""
        return self.follower.revision

    @property
    def are_keys_up_to_date(self) -> bool:
        """Whether the groups' keys have been read from etcd, so that the watch can continue from there."""
        return self.follower.are_keys_up_to_date

    @property
    def last_error(self) -> str:
        """The reason why the store does not answer, or empty if it answers."""
        return "" if self.follower.outage is None else self.follower.outage.reason

    def has_valid_lease(self, now: float, rules: SessionSettings) -> bool:
        """Return whether the lease is certain to be still valid, so that members may lead under it."""
        return self.follower.has_valid_lease(now, rules)

    def get_group(self, local: LocalMember) -> GroupState:
        """Return the group of a local member."""
        return self.groups.get(local.group) or GroupState()

    def with_local_member(self, number: int, local: LocalMember) -> PeersSession:
        """Return a copy of the session in which a local member is added or updated.

        A member's name and its services never change.
        """
        state = replace(
            self,
            local_members=copy_with(self.local_members, {number: local}),
            next_reconcile_at=min(self.next_reconcile_at, local.next_reconcile_at),
        )
        if number in self.local_members:
            return state
        member_numbers = self.connections_by_name_or_location
        for each in local.name_and_locations:
            member_numbers = copy_with(member_numbers, {each: (*member_numbers.get(each, ()), number)})
        return replace(state, connections_by_name_or_location=member_numbers)

    def drop_local_member(self, number: int) -> PeersSession:
        """Return a copy of the session from which a local member is removed."""
        local, member_numbers = self.local_members[number], self.connections_by_name_or_location
        for each in local.name_and_locations:
            others = tuple(other for other in member_numbers[each] if other != number)
            member_numbers = copy_with(member_numbers, {each: others} if others else {}, (each,))
        pending = () if local.pending_transaction_number is None else (local.pending_transaction_number,)
        return replace(
            self,
            local_members=copy_with(self.local_members, {}, (number,)),
            connections_by_name_or_location=member_numbers,
            connections_by_pending_transaction=copy_with(self.connections_by_pending_transaction, {}, pending),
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
    """The process of a member has ended."""

    number: int


@dataclass(frozen=True, slots=True, kw_only=True)
class HandOverRequested:
    """A member or an operator asks a group's leader to pass the leadership to another member."""

    number: int
    request_number: int = 0
    """The number of the request, which is returned with the answer."""
    group: str
    to: str
    requester: str


Event = (
    follower.KeyWatcherEvent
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
class WatchProcessEffect:
    """Watch for the end of a member's process.

    The answer is `PeerProcessEnded`, which comes at once if there is no such process.
    """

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
    """The kind of refusal: `taken` if the identifier is in use, `etcd` if etcd refuses the user or write."""
    reason: str


@dataclass(frozen=True, slots=True, kw_only=True)
class LeadershipStatus:
    """Tell a member whether it leads, and until when this is certain."""

    number: int
    token: int
    """The fencing token of the member's term, or 0 if the member does not lead."""
    until: float


@dataclass(frozen=True, slots=True, kw_only=True)
class StopLeading:
    """Ask a member to stop working as the leader.

    The answer is `StoppedLeading`.
    """

    number: int
    token: int
    why: str


@dataclass(frozen=True, slots=True, kw_only=True)
class ForgetMemberEffect:
    """Forget a member whose keys are gone."""

    number: int


@dataclass(frozen=True, slots=True, kw_only=True)
class GroupChanged:
    """The members or the leader of a group have changed.

    `PeersSession.groups` has the group's new state.
    """

    group: str
    change: GroupMembershipChange
    is_initial_snapshot: bool
    """Whether the group existed before, and the daemon has only just learned of it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AnswerHandOverEffect:
    """Tell the requester of a leadership hand-over who leads now, or why the request failed."""

    number: int
    request_number: int
    to: str = ""
    """The new leader."""
    kind: FailureKind | None = None
    """The kind of failure, or None if another member now leads."""
    reason: str = ""


Request = follower.KeyWatcherRequest | ChangeStore
Effect = (
    Request
    | WatchProcessEffect
    | JoinAccepted
    | JoinRefused
    | LeadershipStatus
    | StopLeading
    | ForgetMemberEffect
    | GroupChanged
    | AnswerHandOverEffect
)
