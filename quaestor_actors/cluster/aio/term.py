"""The asyncio API for a term, which is the time in which this process is the leader."""

from __future__ import annotations

from typing import TYPE_CHECKING

from quaestor_actors.cluster.aio.waiting import ask_daemon, wait_until
from quaestor_actors.cluster.term import BaseTerm, build_write_fields

if TYPE_CHECKING:
    from quaestor_actors.cluster.aio.state import State


class Term(BaseTerm):
    """One term of this process as leader. Once it has ended, it never becomes valid again."""

    async def wait(self, timeout_s: float | None = None) -> bool:
        """Wait until the timeout passes or the term ends, and return whether the term still holds."""
        await wait_until(self._membership, lambda: not self.holds(), timeout_s)
        return self.holds()

    async def write(self, key: str, value: str) -> None:
        """Store a value for the group. etcd refuses the write if the term is over.

        Raises:
            NotLeaderError: the term is over; nothing was written.
            StoreUnavailableError: etcd does not answer; the value may have been written or not.
        """
        self._require_member()
        await ask_daemon(self._membership, "write", build_write_fields(self.token, key, value))

    async def state(self, name: str, *, unsafe: bool = False) -> State:
        """Return a shared state that can only be changed while this term lasts. See `Cluster.state`."""
        from quaestor_actors.cluster.aio.state import open_state  # noqa: PLC0415 - only few members have states

        return await open_state(self._membership, name, unsafe=unsafe, token=self.token)

    async def delete(self, key: str) -> None:
        """Delete a stored value of the group. This raises the same errors as `write`."""
        self._require_member()
        await ask_daemon(self._membership, "write", build_write_fields(self.token, key, None))
