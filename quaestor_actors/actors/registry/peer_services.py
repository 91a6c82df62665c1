"""Supplies the registry with the services that have joined a group on this machine.

The peers daemon has the list of these services, but it starts only when the first process joins a group. Until then,
this module waits for the daemon's socket, and does not import the code that talks to it.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from quaestor_actors.actors.base import TreeActor
from quaestor_actors.adapters.machine.path_watch import FIRST_POLL_DELAY_S, PathWatch, escape_paths
from quaestor_actors.core.location import ClientTls, Location
from quaestor_actors.util.peers_directory import CONTROL_SOCKET_NAME, find_peers_directory, has_control_socket

if TYPE_CHECKING:
    from quaestor_actors.adapters.peers.joined_services import GroupService, GroupServiceSubscription

POLL_INTERVAL_S = 1.0
"""For the daemon's socket, while the kernel does not watch its path."""
SERVICE_RETENTION_S = 10.0
"""How long services stay registered after the daemon has ended. It restarts, and its members join again."""


class PeerServices:
    """Begin with `poll_daemon`. `tls` says how clients connect, by service name."""

    def __init__(self, actor: TreeActor, *, tls: Mapping[str, ClientTls], on_change: Callable[[], None]) -> None:
        self._actor, self._tls, self._on_change = actor, tls, on_change
        self._directory = find_peers_directory(os.environ)
        self._watch: PathWatch | None = None
        """Of the socket's path, while there is no connection."""
        self._connection: GroupServiceSubscription | None = None
        self._current: Mapping[Location, GroupService] = {}
        self._retained: Mapping[Location, GroupService] = {}
        self._last_warning = ""

    @property
    def services(self) -> Mapping[Location, GroupService]:
        return {**self._retained, **self._current}

    @property
    def is_connected(self) -> bool:
        """If so, the daemon soon sends its list."""
        return self._connection is not None

    def poll_daemon(self) -> None:
        """Connect to the daemon if it is running, or else wait for its socket."""
        watch = self._watch = self._watch or self._actor.env.create_adapter(PathWatch)
        is_watched = watch.renew(escape_paths([Path(self._directory, CONTROL_SOCKET_NAME)]))
        if has_socket := has_control_socket(self._directory):
            self._connect()
        if self._connection is not None:
            self._close_watch()
        elif is_watched and not has_socket:
            self._actor.watch(watch.fd, partial(self._resume_polling, watch))
        else:
            self._actor.call_in(self.poll_daemon, POLL_INTERVAL_S)

    def close(self) -> None:
        self._close_watch()
        if self._connection is not None:
            self._actor.unwatch(self._connection.fd)
            self._connection.close()
            self._connection = None

    def _resume_polling(self, watch: PathWatch) -> None:
        self._actor.unwatch(watch.fd)
        self._actor.call_in(self.poll_daemon, FIRST_POLL_DELAY_S)

    def _close_watch(self) -> None:
        if self._watch is not None:
            self._actor.unwatch(self._watch.fd)
            self._watch.close()
            self._watch = None

    def _connect(self) -> None:
        # Imported only where a service has joined a group.
        from quaestor_actors.adapters.peers.joined_services import GroupServiceSubscription  # noqa: PLC0415

        try:
            self._connection = self._actor.env.create_adapter(GroupServiceSubscription, self._directory, self._tls)
        except FileNotFoundError, ConnectionRefusedError:
            # The daemon has just ended.
            return
        except OSError as error:
            self._warn_once(f"cannot connect to the peers daemon: {error}")
            return
        self._actor.watch(self._connection.fd, self._read)

    def _read(self) -> None:
        if self._connection is None:
            raise RuntimeError("only a connection is watched")
        try:
            services = self._connection.read()
        except ConnectionError:
            self._disconnect()
        except ValueError as error:
            self._warn_once(f"cannot use the services of groups: {error}")
            self._disconnect()
        else:
            self._last_warning = ""
            if services is not None:
                self._current = {each.registration.location: each for each in services}
                self._on_change()

    def _disconnect(self) -> None:
        self.close()
        if self._current:
            self._retained, self._current = self.services, {}
            self._actor.call_in(self._forget_retained, SERVICE_RETENTION_S)
        # A new registry may still await the daemon's first list.
        self._on_change()
        self._actor.call_in(self.poll_daemon, POLL_INTERVAL_S)

    def _forget_retained(self) -> None:
        self._retained = {}
        self._on_change()

    def _warn_once(self, warning: str) -> None:
        if warning != self._last_warning:
            self._actor.log.warning("%s", warning)
            self._last_warning = warning
