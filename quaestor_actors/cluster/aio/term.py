"""A term, for programs with asyncio."""

from __future__ import annotations

from typing import TYPE_CHECKING

from quaestor_actors.cluster.aio.waiting import ask, wait_until
from quaestor_actors.cluster.term import BaseTerm, build_write_fields

if TYPE_CHECKING:
    from quaestor_actors.cluster.aio.state import State


class Term(BaseTerm):
    """A term of this process. When it is over, it stays over."""

    async def wait(self, timeout_s: float | None = None) -> bool:
        """Wait, but not longer than the term holds; return whether it still does."""
        await wait_until(self._membership, lambda: not self.holds(), timeout_s)
        return self.holds()

    async def write(self, key: str, value: str) -> None:
        """Write a value of the group. etcd refuses it if the term is over, whatever this process believes.

        Raises:
            NotLeaderError: the term is over; nothing was written.
            StoreUnavailableError: etcd does not answer; the value may have been written or not.
        """
        self._check_membership()
        await ask(self._membership, "write", build_write_fields(self.token, key, value))

    async def state(self, name: str, *, unsafe: bool = False) -> State:
        """Return a shared state that can be changed only while this term lasts; see `Cluster.state`."""
        from quaestor_actors.cluster.aio.state import open_state  # noqa: PLC0415 - only few members have states

        return await open_state(self._membership, name, unsafe=unsafe, token=self.token)

    async def delete(self, key: str) -> None:
        """Delete a value of the group, like `write`."""
        self._check_membership()
        await ask(self._membership, "write", build_write_fields(self.token, key, None))
