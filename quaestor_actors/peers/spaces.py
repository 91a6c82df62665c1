"""Follows how much space the etcds take that the daemon keeps."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from functools import partial

from quaestor_actors.adapters.etcd.space import SpaceReader
from quaestor_actors.adapters.etcd.store_thread import Spawner
from quaestor_actors.core.etcd.space import Space, SpaceRules
from quaestor_actors.peers.group_session import GroupSession
from quaestor_actors.peers.stores import ChosenStore


class Spaces:
    """One reader for each of these etcds, however many sessions it has."""

    def __init__(self, sessions: Iterable[GroupSession], loop: Spawner) -> None:
        """Read nothing yet."""
        self._sessions = sessions
        self._loop = loop
        self._readers: dict[str, asyncio.Task[None]] = {}
        self._spaces: dict[str, Space] = {}

    def update(self) -> None:
        """Start a reader for each etcd that has begun to answer, and stop those of etcds without a session."""
        kept = [session for session in self._sessions if session.store.is_kept]
        for name in self._readers.keys() - {session.store.name for session in kept}:
            self._readers.pop(name).cancel()
            self._spaces.pop(name, None)
        for session in kept:
            if (name := session.store.name) not in self._readers and session.state.is_current:
                reader = SpaceReader([session.store.spec], SpaceRules(is_kept=True), environ={})
                self._readers[name] = self._loop.spawn(reader.follow(partial(self._spaces.__setitem__, name)))

    def get(self, store: ChosenStore) -> Space | None:
        """Return the last known space of an etcd on this host; None: it is unknown, or the daemon does not keep it."""
        return self._spaces.get(store.name)
