"""The non-blocking methods of a group member, shared by the synchronous and the asyncio API."""

from __future__ import annotations

import os
from collections.abc import Mapping
from itertools import count
from typing import TYPE_CHECKING, Any, NamedTuple

from quaestor_actors.cluster.errors import MessageError
from quaestor_actors.cluster.join_request import to_json_object
from quaestor_actors.cluster.membership import GroupMembership
from quaestor_actors.cluster.peer import Peer
from quaestor_actors.cluster.terms import read_boot_clock
from quaestor_actors.cluster.view import with_leader_flag
from quaestor_actors.util.tracing import build_trace_headers

if TYPE_CHECKING:
    from quaestor_actors.cluster.protocol import AskMemberFields, MemberUpdateFields, OneWayMessageFields

ANSWER_TIMEOUT_S = 10.0
ANSWER_GRACE_PERIOD_S = 1.0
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
        """Store the group's name and this process's membership in it."""
        self.group = group
        self._membership = membership
        self._request_key_prefix = os.urandom(6).hex()
        """The random prefix of the keys that identify this member's requests."""
        self._request_counter = count(1)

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
        self._membership.update_join_request(fields)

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
        self._post_message(to, message)

    def tell_all(self, message: Any) -> None:
        """Send all other members a message, like `tell`."""
        self._membership.raise_if_not_member()
        self._post_message(None, message)

    def _post_message(self, to: str | None, message: object) -> None:
        if missing_feature := self._membership.outbox.explain_missing_feature("messages"):
            raise MessageError(missing_feature)
        if self._membership.outbox.is_send_queue_full:
            raise MessageError("too many messages wait for the peers daemon: send fewer, or use `ask`, which waits")
        self._membership.post_to_daemon({"tell": _build_tell_fields(to, message)})

    def _build_ask_fields(self, to: str | None, message: object, timeout_s: float) -> AskMemberFields:
        """Return the fields of an `ask` message to a member, or to the leader if `to` is None."""
        return {
            "key": f"{self._request_key_prefix}-{next(self._request_counter)}",
            "timeout_s": timeout_s,
            "until": read_boot_clock() + timeout_s,
            **_build_tell_fields(to, message),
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


def _build_tell_fields(to: str | None, message: object) -> OneWayMessageFields:
    """Return the receiver, the content and the trace headers of a message."""
    from quaestor_actors.cluster.message_content import encode_content  # noqa: PLC0415 - only few members send messages

    trace = build_trace_headers()
    fields: OneWayMessageFields = {"to": to, **encode_content(message)}  # type: ignore[typeddict-item]  # mypy wants `trace` here
    if trace:
        fields["trace"] = trace
    return fields
