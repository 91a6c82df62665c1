"""Supplies the registry with the services that peer group members on this machine have registered.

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
"""The seconds between two checks for the peers daemon's socket, while the kernel does not watch its path."""

SERVICE_RETENTION_S = 10.0
"""The seconds for which services stay registered after the peers daemon has ended, so it can restart.

Its members then join again.
"""


class PeerGroupServiceWatcher:
    """The registry's subscription to the services that peer group members on this machine have registered."""

    def __init__(self, owner: TreeActor, *, tls: Mapping[str, ClientTls], on_change: Callable[[], None]) -> None:
        """Create the subscription without connecting to the peers daemon.

        `poll_daemon` starts polling for it.

        Args:
            owner: the registry.
            tls: how clients connect to services by TLS, by service name.
            on_change: called after each change of `services_by_location`.
        """
        self._registry_actor = owner
        self._tls = tls
        self._on_change = on_change
        self._peers_daemon_directory = find_peers_directory(os.environ)
        self._socket_watch: PathWatch | None = None
        """The watch of the socket's path, while there is no connection."""
        self._connection: GroupServiceSubscription | None = None
        self._current_services: Mapping[Location, GroupService] = {}
        self._previous_services: Mapping[Location, GroupService] = {}
        """The services from a peers daemon that has ended, by location, which are kept while it restarts."""
        self._last_error = ""

    @property
    def services_by_location(self) -> Mapping[Location, GroupService]:
        """The services that peer group members currently have registered, by location."""
        return {**self._previous_services, **self._current_services}

    @property
    def is_connected(self) -> bool:
        """Whether the registry is connected to a peers daemon, which then soon sends its list of services."""
        return self._connection is not None

    def poll_daemon(self) -> None:
        """Connect to the peers daemon if it is running, or else wait for its socket."""
        actor = self._registry_actor
        watch = self._socket_watch = self._socket_watch or actor.env.create_adapter(PathWatch)
        is_watched = watch.renew(escape_paths([Path(self._peers_daemon_directory, CONTROL_SOCKET_NAME)]))
        if has_socket := has_control_socket(self._peers_daemon_directory):
            self._connect()
        if self._connection is not None:
            self._close_socket_watch()
        elif is_watched and not has_socket:
            actor.watch(watch.fd, partial(self._resume_polling, watch))
        else:
            actor.call_in(self.poll_daemon, POLL_INTERVAL_S)

    def close(self) -> None:
        """Close the connection to the daemon, if there is one, and stop waiting for it."""
        self._close_socket_watch()
        if self._connection is not None:
            self._registry_actor.unwatch(self._connection.fd)
            self._connection.close()
            self._connection = None

    def _resume_polling(self, watch: PathWatch) -> None:
        self._registry_actor.unwatch(watch.fd)
        self._registry_actor.call_in(self.poll_daemon, FIRST_POLL_DELAY_S)

    def _close_socket_watch(self) -> None:
        if self._socket_watch is not None:
            self._registry_actor.unwatch(self._socket_watch.fd)
            self._socket_watch.close()
            self._socket_watch = None

    def _connect(self) -> None:
        # Imported only where a service has joined a group.
        from quaestor_actors.adapters.peers.joined_services import GroupServiceSubscription  # noqa: PLC0415

        try:
            self._connection = self._registry_actor.env.create_adapter(
                GroupServiceSubscription, self._peers_daemon_directory, self._tls
            )
        except (FileNotFoundError, ConnectionRefusedError):
            # The daemon has just ended.
            return
        except OSError as error:
            self._warn_once(f"cannot connect to the peers daemon: {error}")
            return
        self._registry_actor.watch(self._connection.fd, self._read_services)

    def _read_services(self) -> None:
        if self._connection is None:
            raise RuntimeError("only a connection is watched")
        try:
            found = self._connection.read()
        except ConnectionError:
            self._disconnect()
        except ValueError as error:
            self._warn_once(f"cannot use the services of groups: {error}")
            self._disconnect()
        else:
            self._last_error = ""
            if found is not None:
                self._current_services = {each.registration.location: each for each in found}
                self._on_change()

    def _disconnect(self) -> None:
        self.close()
        if self._current_services:
            self._previous_services, self._current_services = self.services_by_location, {}
            self._registry_actor.call_in(self._forget_previous_services, SERVICE_RETENTION_S)
        # A new registry may still await the daemon's first list.
        self._on_change()
        self._registry_actor.call_in(self.poll_daemon, POLL_INTERVAL_S)

    def _forget_previous_services(self) -> None:
        self._previous_services = {}
        self._on_change()

    def _warn_once(self, problem: str) -> None:
        """Log a warning, unless it equals the previous one."""
        if problem != self._last_error:
            self._registry_actor.log.warning("%s", problem)
            self._last_error = problem
