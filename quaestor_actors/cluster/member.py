"""The non-blocking methods of a group member, shared by the synchronous and the asyncio API."""

from __future__ import annotations

import os
from abc import abstractmethod
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from itertools import count
from typing import TYPE_CHECKING, Any, NamedTuple, Self

from quaestor_actors.cluster.control_socket import find_peers_directory
from quaestor_actors.cluster.errors import MessageError
from quaestor_actors.cluster.join_request import Etcd, ServiceAddress, build_join_request, to_json_object
from quaestor_actors.cluster.membership import GroupMembership
from quaestor_actors.cluster.peer import Event, LeaderChanged, Peer
from quaestor_actors.cluster.terms import read_boot_clock
from quaestor_actors.cluster.view import with_leader_flag
from quaestor_actors.util.tracing import build_trace_headers

if TYPE_CHECKING:
    from quaestor_actors.cluster.inbox import MessageHandler
    from quaestor_actors.cluster.protocol import AskMemberFields, MemberUpdateFields, OneWayMessageFields

JOIN_TIMEOUT_S = 30.0
LEAVE_TIMEOUT_S = 30.0
ANSWER_TIMEOUT_S = 10.0
ANSWER_GRACE_S = 1.0
"""The extra seconds that `ask` waits after its timeout, so that the daemon can report why it failed."""


class Stats(NamedTuple):
    """The figures that `Cluster.stats` returns, such as the group's size and whether this process leads."""

    members: int
    leads: bool
    terms: int
    """The number of times that this process has become leader."""
    leader_changes: int
    """The number of leader changes that this process has seen."""
    is_etcd_lost: bool
    """Whether etcd or the peers daemon is unreachable."""


class BaseCluster:
    """The base class with the non-blocking methods of `Cluster`."""

    def __init__(self, group: str, membership: GroupMembership) -> None:
        self.group = group
        self._membership = membership
        self._key_prefix = os.urandom(6).hex()
        self._counter = count(1)

    @property
    def identifier(self) -> str:
        """The name of this member."""
        return self._membership.identifier

    @property
    def trouble(self) -> str:
        """The reason why etcd or the peers daemon does not answer, or "" if both do."""
        return self._membership.last_error

    def is_leader(self) -> bool:
        """Return whether this process is the leader right now. Do not cache the result."""
        return self._membership.current_term is not None

    def get_leader_info(self) -> Peer | None:
        """Return the leader, which may be this process.

        Return None if no member leads, or if this host has lost its connection to etcd.
        """
        return self._membership.get_leader()

    def members(self) -> tuple[Peer, ...]:
        """Return all members, this one included, in the order of their identifiers.

        A member whose lease has ended is missing until it has a new one. So the result may be empty.
        """
        peers, leader = self._membership.view.peers, self._membership.get_leader()
        return tuple(
            with_leader_flag(peers[name], is_leader=leader is not None and name == leader.identifier)
            for name in sorted(peers)
        )

    def update(self, *, metadata: Mapping[str, Any] | None = None, standby: bool | None = None) -> None:
        """Replace this member's metadata, or change whether it may lead. Other members learn it shortly.

        Raises:
            ClusterError: this process is no member.
        """
        fields: MemberUpdateFields = {}
        if metadata is not None:
            fields["metadata"] = to_json_object("metadata", metadata)
        if standby is not None:
            fields["standby"] = bool(standby)
        self._membership.update(fields)

    def tell(self, to: str, message: Any) -> None:
        """Send a member a one-way message, which arrives at most once.

        Args:
            to: the identifier of the member.
            message: anything that JSON can have, or bytes.

        Raises:
            MessageError: there is no such member.
            ClusterError: this process is no member.
        """
        self._membership.raise_if_not_member()
        if to not in self._membership.view.peers:
            raise MessageError(f"{self.group} has no member {to}")
        self._tell(to, message)

    def tell_all(self, message: Any) -> None:
        """Send all other members a message, like `tell`."""
        self._membership.raise_if_not_member()
        self._tell(None, message)

    def _tell(self, to: str | None, message: object) -> None:
        if missing_feature := self._membership.outbox.explain_missing("messages"):
            raise MessageError(missing_feature)
        if self._membership.outbox.is_full:
            raise MessageError("too many messages wait for the peers daemon: send fewer, or use `ask`, which waits")
        self._membership.post({"tell": _build_message(to, message)})

    def _build_question(self, to: str | None, message: object, timeout_s: float) -> AskMemberFields:
        """`to` is None for the leader."""
        return {
            "key": f"{self._key_prefix}-{next(self._counter)}",
            "timeout_s": timeout_s,
            "until": read_boot_clock() + timeout_s,
            **_build_message(to, message),
        }

    def stats(self) -> Stats:
        """Return statistics about this member, for the program's own metrics."""
        return Stats(
            members=len(self._membership.view.peers),
            leads=self.is_leader(),
            terms=self._membership.term_count,
            leader_changes=self._membership.leader_change_count,
            is_etcd_lost=bool(self.trouble),
        )


class ClusterWithHooks(BaseCluster):
    """The constructor of the synchronous and the asyncio `Cluster`."""

    def __init__(  # noqa: PLR0913 - all but the first are optional
        self,
        group: str,
        identifier: str | None = None,
        *,
        metadata: Mapping[str, Any] | None = None,
        host: str | None = None,
        port: int = 0,
        standby: bool = False,
        leader: bool = True,
        serves: Mapping[str, ServiceAddress] | None = None,
        etcd: Etcd | str | Sequence[str] | None = None,
        lease_s: float = 5.0,
        on_start: Callable[[Self], object] | None = None,
        on_leader_changed: Callable[[LeaderChanged], object] | None = None,
        on_stop: Callable[[], object] | None = None,
        on_message: MessageHandler | None = None,
        hosts: Sequence[str] | None = None,
        this_host: str | None = None,
        cookie_file: str | None = None,
        timeout_s: float = JOIN_TIMEOUT_S,
    ) -> None:
        """Join the group.

        Args:
            group: its name.
            identifier: the name of this member, which no other one may have. Default: that of the process in
                `quaestor status`, or else host and pid.
            metadata: any JSON object that other members should know.
            host: the address at which others reach this member. Default: the one with which it reaches etcd.
            port: the port there, for the group's own use.
            standby: this member never leads.
            leader: False for a group without a leader.
            serves: services of this process for the balancer, each with its port or `host:port`, or with a mapping
                such as `{"port": 5161, "tls": True}`.
            etcd: its endpoints, such as `a1:2379,a2:2379`, or an `Etcd`. Default: the variable QUAESTOR_ETCD, or the
                etcd of the cluster that keeps this process running, or one that is kept for this machine alone.
            lease_s: after this time, a lost host or a silent process is replaced.
            on_start: called after joining.
            on_leader_changed: called after each change of leader, and at first with the current one.
            on_stop: called after leaving, but not if the process is killed.
            on_message: gets each message of another member, and its sender, and returns the answer.
            hosts: the addresses of all hosts that have members. They keep an etcd together, so none is needed.
            this_host: the one among them on which this process runs. Default: the one that is this machine.
            cookie_file: a secret that all hosts share. With it, members on different hosts can send messages.
            timeout_s: how long to wait for etcd.

        Raises:
            IdentifierTakenError: another member has the identifier.
            JoinError: this process cannot join, or not in time.
        """
        join_request = build_join_request(
            group,
            identifier,
            metadata=metadata,
            host=host,
            port=port,
            standby=standby,
            leader=leader,
            serves=serves,
            etcd=etcd,
            hosts=hosts,
            this_host=this_host,
            cookie_file=cookie_file,
            lease_s=lease_s,
        )
        super().__init__(group, GroupMembership(join_request, directory=find_peers_directory(os.environ)))
        self._join_timeout_s = timeout_s
        self._hooks = (on_start, on_leader_changed, on_stop)
        self._first_handler = on_message
        self._finish_init()

    @abstractmethod
    def _finish_init(self) -> None:
        """Do the rest of the constructor."""


class PendingEvents:
    """A queue of a group's events, which begins with the current state. It collects them for as long as it exists."""

    def __init__(self, membership: GroupMembership) -> None:
        self._membership = membership
        self._queue: deque[Event | None] = deque()
        # Not a method of this object, which would then live as long as the membership.
        self._listener = self._queue.append
        membership.add_listener(self._listener)

    def __del__(self) -> None:
        self._membership.remove_listener(self._listener)

    def _has_next(self) -> bool:
        return bool(self._queue) and not self._membership.is_forked

    def _pop(self) -> Event | None:
        """Return None if there will be no more."""
        return self._queue.popleft() if self._queue[0] is not None else None


def _build_message(to: str | None, message: object) -> OneWayMessageFields:
    from quaestor_actors.cluster.message_content import encode_content  # noqa: PLC0415 - only few members send messages

    trace = build_trace_headers()
    fields: OneWayMessageFields = {"to": to, **encode_content(message)}  # type: ignore[typeddict-item]  # mypy wants `trace` here
    if trace:
        fields["trace"] = trace
    return fields
