"""The state of `core.peers.session`, its events, and its effects."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from math import inf

from quaestor_actors.core import follower
from quaestor_actors.core.follower import Follower, Lease
from quaestor_actors.core.location import Location
from quaestor_actors.core.peers.group import Group, GroupChange
from quaestor_actors.core.peers.peer import Peer
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.store_requests import ChangeFailed, ChangeStore, StoreChanged, refresh_pause_s
from quaestor_actors.core.table import Table

Mark = tuple[str, str] | Location


@dataclass(frozen=True, slots=True, kw_only=True)
class SessionRules:
    """Settings of a session. Times are seconds."""

    boot: str
    """The present boot of this machine."""
    ttl_s: float = 5.0
    """How long the lease lasts. A lost host, or a silent member, is replaced after this time."""

    @property
    def refresh_s(self) -> float:
        """How often the lease is kept alive, and how often a member is to send a sign of life."""
        return refresh_pause_s(self.ttl_s)

    @property
    def margin_s(self) -> float:
        """How long before the end of the lease its members stop leading."""
        return follower.margin_s(self.ttl_s)


@dataclass(frozen=True, slots=True, kw_only=True)
class Local:
    """A member whose keys are, or will be, under the daemon's lease."""

    group: str
    peer: Peer
    value: str
    """The value of its key, which describes `peer`."""
    is_connected: bool = True
    heard_at: float
    """When it last gave a sign of life."""
    has_joined: bool = False
    """Whether it was told that it is a member."""
    refused_at: float = inf
    """Another member has its identifier, and must have ended by then, or this one is refused. Infinite: none has."""
    token: int = 0
    """The term in which it was told to lead; 0: it was told that it does not."""
    is_told: bool = False
    """Whether it has had an answer to its last sign of life."""
    until: float = 0.0
    """The time until which it may believe that it leads."""
    stop_why: str = ""
    """The reason why it was asked to stop leading; empty: it was not."""
    has_stopped: bool = False
    """Whether it never leads again with its present key: it has stopped, or the daemon has asked etcd to delete that.
    Such a request may take effect at any later time."""
    over: str = ""
    """The reason for the end of its membership; empty: it goes on."""
    changing: int | None = None
    """Its change of the store that is under way."""
    change_at: float = 0.0
    """When its next change may begin."""
    pause_s: float = 0.0
    """The pause after its last change, if that failed."""
    awaited: int = 0
    """The revision of its last change, which the watch has yet to deliver."""
    look_at: float = inf
    """When it needs the next look, even if nothing happens."""

    @property
    def name(self) -> tuple[str, str]:
        """Its group and its identifier."""
        return self.group, self.peer.identifier

    @property
    def services(self) -> tuple[Location, ...]:
        """Where it serves."""
        return self.peer.services

    def is_silent(self, now: float, rules: SessionRules) -> bool:
        """Return whether it gives no signs of life. A member begins with them when it was told that it has joined."""
        return (self.has_joined or not self.is_connected) and now >= self.heard_at + rules.ttl_s

    @property
    def marks(self) -> Iterable[Mark]:
        """The keys under which `Session.numbers` has it."""
        yield self.name
        yield from dict.fromkeys(self.services)


@dataclass(frozen=True, slots=True, kw_only=True)
class PendingHandOver:
    """A request to hand over that has not been answered yet."""

    asker: int
    request: int
    group: str
    to: str
    token: int
    """The term that is to end."""
    change: int
    """The change of the store that tells the leader."""
    until: float


@dataclass(frozen=True, slots=True, kw_only=True)
class Session:
    """The whole state. Times are seconds of a clock that runs while the machine sleeps."""

    follower: Follower = field(default_factory=Follower)
    change_failed_at: float = -inf
    """When a change of the store failed last."""
    groups: Table[str, Group] = field(default_factory=Table)
    offset: int = 0
    """That of `keys.OFFSET_KEY`. Tokens here are the store's revisions; members see them with this added."""
    is_sure: bool = False
    """Whether the groups were listed since the lease was last out of time. Its keys may have vanished then."""
    is_heir: bool = False
    """Whether the lease is that of the daemon before, whose last requests may still take effect, or are not known yet.
    Until then, members hear nothing new, and those that lead go on."""
    daemon_revision: int = 0
    """The revision of `keys.daemon_key`, on which each change here depends; 0: no daemon has inherited the lease."""
    locals: Table[int, Local] = field(default_factory=Table)
    """By the number of its connection; those without one have negative numbers."""
    numbers: Table[Mark, tuple[int, ...]] = field(default_factory=Table)
    """The numbers of the members here with each name, and at each location. Usually it is one."""
    changing: Table[int, int] = field(default_factory=Table)
    """For each change that is under way, the number of its member."""
    last_change: int = 0
    last_adopted: int = 0
    inheriting: int | None = None
    """The change that shuts out the daemon before, if it is under way."""
    has_shut_out: bool = False
    """Whether that change was made. Then the watch has yet to deliver the changes before it."""
    hand_overs: tuple[PendingHandOver, ...] = ()
    look_at: float = inf
    """When the next member needs a look, even if nothing happens."""

    @property
    def lease(self) -> Lease | None:
        """The daemon's lease."""
        return self.follower.lease

    @property
    def revision(self) -> int:
        """The revision up to which the groups are known."""
        return self.follower.revision

    @property
    def is_current(self) -> bool:
        """Whether the groups were listed, and the watch can go on from there."""
        return self.follower.is_current

    @property
    def trouble(self) -> str:
        """The reason why the store does not answer; empty: it does."""
        return "" if self.follower.trouble is None else self.follower.trouble.reason

    def is_entitled(self, now: float, rules: SessionRules) -> bool:
        """Return whether the lease certainly lasts, so that members may lead under it."""
        return self.follower.is_entitled(now, rules)

    def group_of(self, local: Local) -> Group:
        """Return the group of a member here."""
        return self.groups.get(local.group) or Group()

    def with_local(self, number: int, local: Local) -> Session:
        """Return the state with a member here that is new or has changed. Its name and its services never change."""
        state = replace(self, locals=self.locals.changed(number, local), look_at=min(self.look_at, local.look_at))
        if number in self.locals:
            return state
        numbers = self.numbers
        for each in local.marks:
            numbers = numbers.changed(each, (*numbers.get(each, ()), number))
        return replace(state, numbers=numbers)

    def without_local(self, number: int) -> Session:
        """Return the state without a member here."""
        local, numbers = self.locals[number], self.numbers
        for each in local.marks:
            others = tuple(other for other in numbers[each] if other != number)
            numbers = numbers.changed(each, others) if others else numbers.without(each)
        changing = self.changing if local.changing is None else self.changing.without(local.changing)
        return replace(self, locals=self.locals.without(number), numbers=numbers, changing=changing)


# Events


@dataclass(frozen=True, slots=True, kw_only=True)
class Joining:
    """A process asks to join a group."""

    number: int
    group: str
    peer: Peer
    services: tuple[Location, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class Heard:
    """A member gave a sign of life."""

    number: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Altered:
    """A member has changed its metadata, or whether it may lead."""

    number: int
    peer: Peer


@dataclass(frozen=True, slots=True, kw_only=True)
class StoppedLeading:
    """A member has ended the work of a term, as it was asked, or by itself."""

    number: int
    token: int
    why: str = ""
    """The reason, if it was not asked."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LeavingGroup:
    """A member has stopped leading, and leaves."""

    number: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Disconnected:
    """The connection of a member has ended; its process may live on."""

    number: int


@dataclass(frozen=True, slots=True, kw_only=True)
class ProcessEnded:
    """The process of a member has ended."""

    number: int


@dataclass(frozen=True, slots=True, kw_only=True)
class HandOverAsked:
    """A member or an operator asks the leader to hand over."""

    number: int
    request: int = 0
    """Returned with the answer."""
    group: str
    to: str
    by: str


Event = (
    follower.Event
    | StoreChanged
    | ChangeFailed
    | Joining
    | Heard
    | Altered
    | StoppedLeading
    | LeavingGroup
    | Disconnected
    | ProcessEnded
    | HandOverAsked
)


# Effects


@dataclass(frozen=True, slots=True, kw_only=True)
class WatchProcess:
    """Notice the end of a member's process. Answer: ProcessEnded, at once if there is no such process."""

    number: int
    process: ProcessId


@dataclass(frozen=True, slots=True, kw_only=True)
class Joined:
    """A member has joined."""

    number: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Refused:
    """A member cannot join."""

    number: int
    kind: str
    """`taken`: another member has its identifier. `etcd`: the store refuses the user, or what is to be written."""
    reason: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Leads:
    """Whether a member leads, and until when this is certain."""

    number: int
    token: int
    """0: it does not lead."""
    until: float


@dataclass(frozen=True, slots=True, kw_only=True)
class StopLeading:
    """Ask a member to end the work of its term. Answer: StoppedLeading."""

    number: int
    token: int
    why: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Forget:
    """A member's keys are gone, and so is the member."""

    number: int


@dataclass(frozen=True, slots=True, kw_only=True)
class GroupChanged:
    """A group has changed; `Session.groups` has its new state."""

    group: str
    change: GroupChange
    is_first_look: bool
    """The group was there before, and the daemon has just learned of it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class HandOverAnswered:
    """The answer to HandOverAsked."""

    number: int
    request: int
    to: str = ""
    """The new leader."""
    kind: str = ""
    """The kind of failure; empty: another member leads."""
    reason: str = ""


Request = follower.Request | ChangeStore
Effect = Request | WatchProcess | Joined | Refused | Leads | StopLeading | Forget | GroupChanged | HandOverAnswered
