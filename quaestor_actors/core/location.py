"""Defines a service's location and its registry entry, and formats and parses `host:port` addresses."""

from __future__ import annotations

import ipaddress
from dataclasses import field

from quaestor_actors.util.data_classes import dataclass

QueueLength = tuple[str, int, float]
"""A service, the calls that wait in its queue, and the seconds for which the oldest has waited."""

Label = tuple[str, str]
"""The member that serves at a location, and its release."""

UNIX_SOCKET_PREFIX = "unix:"
"""The prefix of a host name that is the path of a Unix socket."""


def join_address(host: str, port: int) -> str:
    """Return the gRPC target `host:port`. An IPv6 address gets its brackets, and a Unix socket has no port."""
    if host.startswith(UNIX_SOCKET_PREFIX):
        return host
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def split_address(address: str) -> tuple[str, int]:
    host, _, port = address.rpartition(":")
    return host.strip("[]"), int(port)


def is_loopback(host: str) -> bool:
    """Return whether a host is `localhost` or a loopback address, without a DNS lookup."""
    try:
        return host.lower() == "localhost" or ipaddress.ip_address(host).is_loopback
    except ValueError:
        return False


@dataclass(frozen=True, slots=True, kw_only=True, order=True)
class Location:
    """One service at one address. Two locations are the same if all fields are equal."""

    scope: str = ""
    """The optional namespace of the service's name. A client finds the service only with the same scope.

    Clusters of the .NET Quaestor, which this project derives from, always use the empty scope.
    """
    service_name: str
    host_name: str
    port: int
    use_tls: bool = False

    def __hash__(self) -> int:
        # Only the fields that differ in practice: each request to the balancer takes a dozen hashes.
        return hash((self.port, self.service_name, self.host_name))

    @property
    def address(self) -> str:
        """The location's `host:port`, as a gRPC target."""
        return join_address(self.host_name, self.port)


@dataclass(frozen=True, slots=True, kw_only=True)
class ClientTls:
    """The absolute paths of the PEM files with which a client connects to a location by TLS."""

    ca_certificate_file: str | None = None
    """The file with the CA certificates that the client trusts, or None for the system's."""
    client_certificate: str | None = None
    """The file with the certificate that the client presents if the server asks for one.

    It includes the private key, unless that has a file of its own.
    """
    client_private_key_file: str | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Registration:
    """A registry entry: a service's location, and the incarnation of the process that serves it.

    A restarted member has the same location but a new incarnation. That tells clients to drop their connection to the
    dead process at once, instead of waiting for their reconnect backoff.
    """

    location: Location
    incarnation: int = 0
    """The incarnation of the process; 0 for a process that the cluster did not start."""
    tls: ClientTls = field(default_factory=ClientTls)
    """The TLS files for clients, which apply if the location has `use_tls`."""
    is_static: bool = False
    """Whether the location stays registered even while it does not serve."""
    is_local: bool = False
    """Whether only this machine can reach the location. Such a location is not published in etcd."""
    member: str = field(default="", compare=False)
    """As commands name it. Like `release`, it is known only for a member of a service with a queue."""
    release: str = field(default="", compare=False)

    @property
    def label(self) -> Label:
        """It is no part of equality, because it may change while the location keeps its connections and its calls."""
        return self.member, self.release

    def repeats(self, other: Registration | None) -> bool:
        """Return whether both are equal, and also have the same label."""
        return other is not None and self == other and self.label == other.label

    def __hash__(self) -> int:
        return hash(self.location)
