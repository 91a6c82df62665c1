"""Provides `Term`, with which a leader checks that it still leads, and writes values for its group."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

from quaestor_actors.cluster.errors import NotLeaderError
from quaestor_actors.cluster.membership import GroupMembership
from quaestor_actors.cluster.terms import TermState

if TYPE_CHECKING:
    from quaestor_actors.cluster.protocol import WriteValueRequestFields
    from quaestor_actors.cluster.state import State


class BaseTerm:
    """The base class with the non-blocking methods of `Term`."""

    def __init__(self, membership: GroupMembership, lead: TermState) -> None:
        self._membership = membership
        self._lead = lead
        self._pid = os.getpid()

    @property
    def token(self) -> int:
        """The fencing token, a number that grows with each term of the group.

        Other systems can refuse requests with a smaller one.
        """
        return self._lead.token

    @property
    def why_over(self) -> str:
        """The reason why the term has ended, or "" while it lasts."""
        return "" if self.holds() else self._lead.stop_reason or "its time is over"

    def holds(self) -> bool:
        """Return whether this process still leads in this term.

        Call this again before each step of the work.
        """
        return self._lead.holds() and os.getpid() == self._pid

    def _require_member(self) -> None:
        if self._membership.has_ended:
            raise NotLeaderError(f"the term {self.token} is over: this process has left the group, or was forked")


class Term(BaseTerm):
    """One term of this process as leader. Once it has ended, it never becomes valid again."""

    def wait(self, timeout_s: float | None = None) -> bool:
        """Wait until the timeout passes or the term ends, and return whether the term still holds."""
        self._membership.wait_until(lambda: not self.holds(), timeout_s)
        return self.holds()

    def write(self, key: str, value: str) -> None:
        """Store a value for the group. etcd refuses the write if the term is over.

        Raises:
            NotLeaderError: the term is over; nothing was written.
            StoreUnavailableError: etcd does not answer; the value may have been written or not.
        """
        self._require_member()
        self._membership.ask("write", build_write_fields(self.token, key, value))

    def delete(self, key: str) -> None:
        """Delete a stored value of the group. This raises the same errors as `write`."""
        self._require_member()
        self._membership.ask("write", build_write_fields(self.token, key, None))

    def state(self, name: str, *, unsafe: bool = False) -> State:
        """Return a shared state that can only be changed while this term lasts. See `Cluster.state`."""
        from quaestor_actors.cluster.state import open_state  # noqa: PLC0415 - only few members have states

        return open_state(self._membership, name, unsafe=unsafe, token=self.token)


def build_write_fields(token: int, key: str, value: str | None) -> WriteValueRequestFields:
    if not isinstance(value, str | None):
        raise TypeError(f"a value of a group is a text, not {type(value).__name__}: json.dumps makes one")
    return {"token": token, "key": validate_value_key(key), "value": value}


def validate_value_key(key: str) -> str:
    if not isinstance(key, str) or not key:
        raise ValueError(f"the key of a value is a text that is not empty, not {key!r}")
    return key
