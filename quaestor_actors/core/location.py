"""The locations of services, as the registry holds them and the balancer assigns them."""

from __future__ import annotations

import ipaddress
from dataclasses import dataclass, field

UNIX_SCHEME = "unix:"
"""The beginning of a host that is the path of a Unix socket."""


def join_address(host: str, port: int) -> str:
    """Return `host:port` as a gRPC target. An IPv6 address gets its brackets; a Unix socket has no port."""
    if host.startswith(UNIX_SCHEME):
        return host
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def split_address(address: str) -> tuple[str, int]:
    """Return the host and the port of a text that `join_address` has made."""
    host, _, port = address.rpartition(":")
    return host.strip("[]"), int(port)


def is_loopback(host: str) -> bool:
    """Return whether a name or an address is a loopback one, judged by its text alone."""
    try:
        return host.lower() == "localhost" or ipaddress.ip_address(host).is_loopback
    except ValueError:
        return False


@dataclass(frozen=True, slots=True, kw_only=True, order=True)
class Location:
    """One service at one address. Two locations are the same if all fields are equal."""

    scope: str = ""
    """The partition of the registry, compared exactly. Clusters of the original have an empty one."""
    service_name: str
    host_name: str
    port: int
    use_tls: bool = False

    def __hash__(self) -> int:
        # Only the fields that differ in practice: each request to the balancer takes a dozen hashes.
        return hash((self.port, self.service_name, self.host_name))

    @property
    def address(self) -> str:
        """`host:port`, as a gRPC target."""
        return join_address(self.host_name, self.port)


@dataclass(frozen=True, slots=True, kw_only=True)
class ClientTls:
    """The files with which a client connects to a location by TLS. They are PEM; their paths are absolute."""

    ca_certificate_file: str | None = None
    """The CAs that the client trusts; None: the system's."""
    client_certificate: str | None = None
    """The certificate for a server that asks for one, with its private key unless that has a file of its own."""
    client_private_key_file: str | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Registration:
    """A location together with the incarnation that offers it.

    The replacement of a dead process offers the same location under a new incarnation. A client with a connection to
    the old process must then drop it, and not wait for the backoff of its reconnects.
    """

    location: Location
    incarnation: int = 0
    """The incarnation of the process; 0 for a process that the cluster did not start."""
    tls: ClientTls = field(default_factory=ClientTls)
    """The TLS files for clients, which apply if the location has `use_tls`."""
    is_static: bool = False
    """Whether the location stays registered even while it does not serve."""
    is_local: bool = False
    """Whether only this machine can reach the location. It is then not written into a shared store."""

    def __hash__(self) -> int:
        return hash(self.location)
