"""A connection with the peers daemon that brings the services of groups on this machine. Reading it never waits."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, NamedTuple

from quaestor_actors.cluster.door import connect
from quaestor_actors.core.location import ClientTls, Location, Registration


class JoinedService(NamedTuple):
    """A service that a member of a group has registered itself."""

    registration: Registration
    member: str
    """`GROUP/IDENTIFIER`."""


class JoinedServices:
    """The list of the daemon, which sends it at once and after each change."""

    def __init__(self, folder: str, tls: Mapping[str, ClientTls]) -> None:
        """Connect to the daemon.

        Args:
            folder: that of the daemon.
            tls: how clients connect to services by TLS, by service name.

        Raises:
            OSError: no daemon listens there, or it belongs to another user.
        """
        self._tls = tls
        self._door = connect(folder)
        self.fd = self._door.fileno()
        """Readable when there is a new list, or the connection has ended."""
        try:
            self._door.send({"services": {}})
        except OSError:
            self._door.close()
            raise

    def read(self) -> tuple[JoinedService, ...] | None:
        """Return the newest list; None: it has not arrived completely. Call this when `fd` is readable.

        Raises:
            ConnectionError: the daemon has ended.
            ValueError: a daemon of another version has sent something else.
        """
        if not self._door.read():
            raise ConnectionResetError("the peers daemon has ended")
        found = None
        for message in self._door.messages():
            if isinstance(services := message.get("services"), list):
                found = tuple(map(self._service, services))
        return found

    def close(self) -> None:
        """Close the connection."""
        self._door.close()

    def _service(self, entry: Mapping[str, Any]) -> JoinedService:
        try:
            location = Location(
                scope=entry["scope"],
                service_name=entry["service"],
                host_name=entry["host"],
                port=entry["port"],
                use_tls=entry["tls"],
            )
            tls = self._tls.get(location.service_name, ClientTls()) if location.use_tls else ClientTls()
            # Clients must drop their connections to a former process at the same port.
            registration = Registration(location=location, incarnation=entry["pid"], tls=tls, is_local=True)
            return JoinedService(registration=registration, member=entry["member"])
        except (KeyError, TypeError) as error:
            raise ValueError(f"the peers daemon has sent a service without {error}") from error
