"""What a member knows without waiting: the same for programs with and without asyncio."""

from __future__ import annotations

import os
from collections.abc import Mapping
from itertools import count
from typing import Any, NamedTuple

from quaestor_actors.cluster.errors import MessageError
from quaestor_actors.cluster.membership import Membership
from quaestor_actors.cluster.peer import Peer
from quaestor_actors.cluster.terms import boot_clock
from quaestor_actors.cluster.view import marked
from quaestor_actors.cluster.wish import json_object
from quaestor_actors.util.tracing import trace_context

ANSWER_TIMEOUT_S = 10.0
SPARE_S = 1.0
"""How much longer a question takes than its answer, so that the daemon can say why there is none."""


class Stats(NamedTuple):
    """Figures of one member."""

    members: int
    leads: bool
    terms: int
    """How often this process has begun to lead."""
    leader_changes: int
    """How many changes of leader this process has seen."""
    is_etcd_lost: bool
    """Whether etcd, or the peers daemon, does not answer."""


class Member:
    """The part of `Cluster` that never waits."""

    def __init__(self, group: str, membership: Membership) -> None:
        """Take the membership of this process."""
        self.group = group
        self._membership = membership
        self._mark = os.urandom(6).hex()
        """The beginning of the keys of all questions that this member asks."""
        self._questions = count(1)

    @property
    def identifier(self) -> str:
        """The name of this member."""
        return self._membership.identifier

    @property
    def trouble(self) -> str:
        """The reason why etcd or the peers daemon does not answer; empty: it does."""
        return self._membership.trouble

    def is_leader(self) -> bool:
        """Return whether this process leads, at this moment. Ask each time, and do not keep the answer."""
        return self._membership.lead is not None

    def get_leader_info(self) -> Peer | None:
        """Return the leader, which may be this process; None: no member leads, or this host has lost etcd."""
        return self._membership.leader()

    def members(self) -> tuple[Peer, ...]:
        """Return all members, this one included, in the order of their identifiers.

        A member whose lease has ended is missing until it has a new one. So the result may be empty.
        """
        peers, leader = self._membership.view.peers, self._membership.leader()
        return tuple(
            marked(peers[name], is_leader=leader is not None and name == leader.identifier) for name in sorted(peers)
        )

    def update(self, *, metadata: Mapping[str, Any] | None = None, standby: bool | None = None) -> None:
        """Replace the metadata of this member, or change whether it may lead. The others know it a moment later.

        Raises:
            ClusterError: this process is no member.
        """
        fields: dict[str, Any] = {}
        if metadata is not None:
            fields["metadata"] = json_object("metadata", metadata)
        if standby is not None:
            fields["standby"] = bool(standby)
        self._membership.change(fields)

    def tell(self, to: str, message: Any) -> None:
        """Send a member a message without waiting for anything. It arrives once, or never.

        Args:
            to: the identifier of the member.
            message: anything that JSON can have, or bytes.

        Raises:
            MessageError: there is no such member.
            ClusterError: this process is no member.
        """
        self._membership.check_is_member()
        if to not in self._membership.view.peers:
            raise MessageError(f"{self.group} has no member {to}")
        self._tell(to, message)

    def tell_all(self, message: Any) -> None:
        """Send all other members a message, like `tell`."""
        self._membership.check_is_member()
        self._tell(None, message)

    def _tell(self, to: str | None, message: Any) -> None:
        if lack := self._membership.outbox.lack_of("messages"):
            raise MessageError(lack)
        if self._membership.outbox.is_behind:
            raise MessageError("too many messages wait for the peers daemon: send fewer, or use `ask`, which waits")
        self._membership.post({"tell": {"to": to, **_content_of(message)}})

    def _question(self, to: str | None, message: Any, timeout_s: float) -> dict[str, Any]:
        """Return the request that asks a member, or the leader."""
        return {
            "to": to,
            "key": f"{self._mark}-{next(self._questions)}",
            "timeout_s": timeout_s,
            "until": boot_clock() + timeout_s,
            **_content_of(message),
        }

    def stats(self) -> Stats:
        """Return figures about this member, for the program's own metrics."""
        return Stats(
            members=len(self._membership.view.peers),
            leads=self.is_leader(),
            terms=self._membership.terms,
            leader_changes=self._membership.leader_changes,
            is_etcd_lost=bool(self.trouble),
        )


def _content_of(message: Any) -> dict[str, Any]:
    from quaestor_actors.cluster.letters import content_of  # noqa: PLC0415 - only few members send messages

    trace = trace_context()
    return {**content_of(message), **({"trace": trace} if trace else {})}
