"""A change of a cluster's list of hosts."""

from __future__ import annotations

from quaestor_actors.core.spec import ADMIN_PORT
from quaestor_actors.core.wire_message import WireMessage
from quaestor_actors.util.data_classes import dataclass

COOKIE_FILE = "cookie"


@dataclass(frozen=True, slots=True, kw_only=True)
class ListedHost(WireMessage):
    """A host's name, and where the other hosts reach it."""

    name: str
    address: str
    admin_port: int = ADMIN_PORT


@dataclass(frozen=True, slots=True, kw_only=True)
class HostListEdit(WireMessage):
    """The hosts to add to a configuration, and those to remove. Making an edit twice changes nothing more."""

    added: tuple[ListedHost, ...] = ()
    """A host that is listed already gets this address and port."""
    removed: tuple[str, ...] = ()
    cookie_file: str = ""
    """The value for `cookieFile`, if the configuration has none."""

    def describe(self) -> str:
        """Return the edit in words, such as `add a4, remove a2`."""
        return ", ".join([*(f"add {host.name}" for host in self.added), *(f"remove {name}" for name in self.removed)])
