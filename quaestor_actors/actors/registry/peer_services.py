"""Brings the registry the services that members of groups on this machine have registered themselves.

The peers daemon has them. The first such member starts it; until then, this looks for its socket once in a while, and
imports nothing.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING

from quaestor_actors.actors.base import TreeActor
from quaestor_actors.core.location import ClientTls, Location
from quaestor_actors.util.peers_directory import folder_of, has_socket

if TYPE_CHECKING:
    from quaestor_actors.adapters.peers.joined_services import JoinedService, JoinedServices

LOOK_S = 1.0
"""The pause between two looks for the daemon's socket."""

HOLD_S = 10.0
"""How long services stay registered after the daemon has ended: it may be restarted, and its members join again."""

LOOK = "look for the peers daemon"
FORGET = "forget services of the previous peers daemon"


class PeerServices:
    """The services of groups on this machine, for one registry."""

    def __init__(self, owner: TreeActor, *, tls: Mapping[str, ClientTls], changed: Callable[[], None]) -> None:
        """Begin without any; `look` begins to look for the daemon.

        Args:
            owner: the registry. It calls `wake` with the keys LOOK and FORGET.
            tls: how clients connect to services by TLS, by service name.
            changed: called after each change of `services`.
        """
        self._owner = owner
        self._tls = tls
        self._changed = changed
        self._folder = folder_of(os.environ)
        self._source: JoinedServices | None = None
        self._listed: Mapping[Location, JoinedService] = {}
        self._former: Mapping[Location, JoinedService] = {}
        """Those of a daemon that has ended."""
        self._trouble = ""

    @property
    def services(self) -> Mapping[Location, JoinedService]:
        """The present services by location."""
        return {**self._former, **self._listed}

    @property
    def is_connected(self) -> bool:
        """Whether there is a daemon, which sends its list soon."""
        return self._source is not None

    def wake(self, key: str) -> None:
        """Handle a deadline."""
        if key == LOOK:
            self.look()
        else:
            self._former = {}
            self._changed()

    def look(self) -> None:
        """Connect to the daemon if there is one; else look again later."""
        if has_socket(self._folder):
            self._connect()
        if self._source is None:
            self._owner.wake_at(LOOK, self._owner.outside.clock() + LOOK_S)

    def close(self) -> None:
        """Close the connection to the daemon, if there is one."""
        if self._source is not None:
            self._owner.unwatch(self._source.fd)
            self._source.close()
            self._source = None

    def _connect(self) -> None:
        # Imported only where a service has joined a group.
        from quaestor_actors.adapters.peers.joined_services import JoinedServices  # noqa: PLC0415

        try:
            self._source = self._owner.outside.make(JoinedServices, self._folder, self._tls)
        except (FileNotFoundError, ConnectionRefusedError):
            # The daemon has just ended.
            return
        except OSError as error:
            self._report(f"cannot connect to the peers daemon: {error}")
            return
        self._owner.watch(self._source.fd, self._read)

    def _read(self) -> None:
        if self._source is None:
            raise RuntimeError("only a connection is watched")
        try:
            found = self._source.read()
        except ConnectionError:
            self._disconnect()
        except ValueError as error:
            self._report(f"cannot use the services of groups: {error}")
            self._disconnect()
        else:
            self._trouble = ""
            if found is not None:
                self._listed = {each.registration.location: each for each in found}
                self._changed()

    def _disconnect(self) -> None:
        self.close()
        now = self._owner.outside.clock()
        if self._listed:
            self._former, self._listed = self.services, {}
            self._owner.wake_at(FORGET, now + HOLD_S)
        self._owner.wake_at(LOOK, now + LOOK_S)

    def _report(self, trouble: str) -> None:
        """Write a warning, once."""
        if trouble != self._trouble:
            self._owner.log.warning("%s", trouble)
            self._trouble = trouble
