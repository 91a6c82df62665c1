"""Monitors the database size of the etcds that the peers daemon runs."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from functools import partial

from quaestor_actors.adapters.etcd.space import DatabaseSizeReader
from quaestor_actors.adapters.etcd.store_thread import TaskSpawner
from quaestor_actors.core.etcd.agent import EtcdQuotaSettings
from quaestor_actors.core.etcd.space import DatabaseSpace
from quaestor_actors.peers.group_session import DaemonEtcdSession
from quaestor_actors.peers.stores import ChosenEtcd


class EtcdDatabaseSizeMonitor:
    """Runs one task that reads the database size for each etcd that the peers daemon runs.

    Sessions in the same etcd share the task.
    """

    def __init__(self, sessions: Iterable[DaemonEtcdSession], loop: TaskSpawner) -> None:
        """Create a monitor that does not read the size of any etcd yet."""
        self._sessions = sessions
        self._loop = loop
        self._reader_tasks_by_etcd: dict[str, asyncio.Task[None]] = {}
        self._space_by_etcd: dict[str, DatabaseSpace] = {}

    def start_and_stop_readers(self) -> None:
        """Start a size reader for each etcd that now answers, and stop the readers of unused etcds."""
        kept = [session for session in self._sessions if session.store.is_run_by_daemon]
        for name in self._reader_tasks_by_etcd.keys() - {session.store.name for session in kept}:
            self._reader_tasks_by_etcd.pop(name).cancel()
            self._space_by_etcd.pop(name, None)
        for session in kept:
            if (
                name := session.store.name
            ) not in self._reader_tasks_by_etcd and session.session_state.are_keys_up_to_date:
                reader = DatabaseSizeReader(
                    [session.store.connection_spec], EtcdQuotaSettings(is_managed=True), environ={}
                )
                self._reader_tasks_by_etcd[name] = self._loop.spawn(
                    reader.report_changes(partial(self._space_by_etcd.__setitem__, name))
                )

    def get_database_space(self, store: ChosenEtcd) -> DatabaseSpace | None:
        """Return the last known database size and quota of an etcd on this host.

        Return None if it is unknown, or if the daemon does not run that etcd.
        """
        return self._space_by_etcd.get(store.name)
