"""Receives from the peers daemon the list of services that group members on this host have registered.

Reading from the connection never blocks.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, NamedTuple

from quaestor_actors.cluster.control_socket import connect
from quaestor_actors.core.location import ClientTls, Location, Registration

if TYPE_CHECKING:
    from quaestor_actors.cluster.snapshot import MemberServiceJson


class GroupService(NamedTuple):
    """A service that a member of a group has registered itself."""

    registration: Registration
    member: str
    """The member's name, as `GROUP/IDENTIFIER`."""


class GroupServiceSubscription:
    """A subscription to the daemon's list of services, which it sends at once and after each change."""

    def __init__(self, directory: str, tls: Mapping[str, ClientTls]) -> None:
        """Connect to the daemon. `tls` says how clients connect, by service name.

        Raises:
            OSError: no daemon listens in the directory, or it belongs to another user.
        """
        self._tls = tls
        self._connection = connect(directory)
        self.fd = self._connection.fileno()
        """It is readable when a new list arrives, or the connection has ended."""
        try:
            self._connection.send({"services": {}})
        except OSError:
            self._connection.close()
            raise

    def read(self) -> tuple[GroupService, ...] | None:
        """Return the newest list of services, or None if none has arrived completely.

        Call this when `fd` is readable.

        Raises:
            ConnectionError: the daemon has ended.
            ValueError: a daemon of another version has sent something else.
        """
        if not self._connection.read():
            raise ConnectionResetError("the peers daemon has ended")
        found = None
        for message in self._connection.iter_messages():
            if isinstance(services := message.get("services"), list):
                found = tuple(map(self._parse, services))
        return found

    def close(self) -> None:
        self._connection.close()

    def _parse(self, entry: MemberServiceJson) -> GroupService:
        try:
            location = Location(
                scope=entry["scope"],
                service_name=entry["service"],
                host_name=entry["host"],
                port=entry["port"],
                use_tls=entry["tls"],
            )
            tls = self._tls.get(location.service_name, ClientTls()) if location.use_tls else ClientTls()
            # Clients must drop their connections to a previous process at the same port.
            registration = Registration(location=location, incarnation=entry["pid"], tls=tls, is_local=True)
            return GroupService(registration=registration, member=entry["member"])
        except (KeyError, TypeError) as error:
            raise ValueError(f"the peers daemon has sent a service without {error}") from error
