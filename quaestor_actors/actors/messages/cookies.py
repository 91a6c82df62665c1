"""The messages with which a command changes the cookie of each host's launcher."""

from __future__ import annotations

from quaestor_actors.actors.messages.hosts import LauncherRequest, MaintenanceReply
from quaestor_actors.core.access.cookie_rotation import CookieStatus
from quaestor_actors.core.access.keyring import CookiePhase
from quaestor_actors.util.data_classes import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class CookieRequest(LauncherRequest):
    """A request for the status of a host's cookies, which may also check or advance a change."""

    digest: str = ""
    """The digest of the new cookie, or empty if only the status is wanted."""
    phase: CookiePhase | None = None
    """The phase to enter, or None to check that the host can change to the new cookie."""
    encrypted_cookie: bytes = b""
    """The new cookie, for the first phase; see `transport.cookie_exchange`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CookieReply(MaintenanceReply):
    status: CookieStatus
    written_files: tuple[str, ...] = ()
