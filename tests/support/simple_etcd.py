"""The etcd of a simulated cluster, as an operator or another host uses it."""

from __future__ import annotations

from typing import Any

from support.simple_environment import World

from quaestor_actors.core.store import KeyValue, Put, StoreUnavailableError


class SimpleEtcd:
    """Keys are written as in the manual."""

    def __init__(self, world: World) -> None:
        self._store, self._run = world.store, world.loop.run_until_complete

    def read(self, prefix: str) -> dict[str, KeyValue]:
        """Return the entries below a prefix, by the rest of their keys."""
        return {each.key.removeprefix(prefix): each for each in self._run(self._store.range(prefix)).entries}

    def write(self, values: dict[str, str]) -> None:
        """Write keys in one transaction."""
        self._run(self._store.transact([Put(key=key, value=value) for key, value in values.items()]))

    def revoke(self, key: str) -> None:
        """End the lease of a key."""
        self._run(self._store.revoke(self.read(key)[""].lease))

    def ignore_leases(self) -> None:
        """Stop answering requests that grant or renew a lease."""
        self.ignore("grant", "keep_alive")

    def ignore(self, *methods: str) -> None:
        async def ignore(*_: Any, **__: Any) -> None:
            raise StoreUnavailableError("no answer")

        self._ignored = methods
        vars(self._store).update(dict.fromkeys(methods, ignore))

    def recover(self) -> None:
        for each in self._ignored:
            delattr(self._store, each)
