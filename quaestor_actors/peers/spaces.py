"""Monitors the database size of the etcds that the peers daemon runs."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from functools import partial

from quaestor_actors.adapters.etcd.space import SpaceReader
from quaestor_actors.adapters.etcd.store_thread import TaskSpawner
from quaestor_actors.core.etcd.space import DatabaseSpace, SpaceRules
from quaestor_actors.peers.group_session import GroupSession
from quaestor_actors.peers.stores import ChosenStore


class SpaceMonitor:
    """Runs one task that reads the database size for each etcd that the peers daemon runs.

    Sessions in the same etcd share the task.
    """

    def __init__(self, sessions: Iterable[GroupSession], loop: TaskSpawner) -> None:
        """Start without any reader."""
        self._sessions = sessions
        self._loop = loop
        self._readers: dict[str, asyncio.Task[None]] = {}
        self._spaces: dict[str, DatabaseSpace] = {}

    def update(self) -> None:
        """Start a size reader for each etcd that now answers, and stop the readers of unused etcds."""
        kept = [session for session in self._sessions if session.store.is_kept]
        for name in self._readers.keys() - {session.store.name for session in kept}:
            self._readers.pop(name).cancel()
            self._spaces.pop(name, None)
        for session in kept:
            if (name := session.store.name) not in self._readers and session.state.is_current:
                reader = SpaceReader([session.store.spec], SpaceRules(is_managed=True), environ={})
                self._readers[name] = self._loop.spawn(reader.report_changes(partial(self._spaces.__setitem__, name)))

    def get(self, store: ChosenStore) -> DatabaseSpace | None:
        """Return the last known database space of an etcd on this host.

        Return None if it is unknown, or if the daemon does not run that etcd.
        """
        return self._spaces.get(store.name)
