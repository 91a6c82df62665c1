"""Detects an etcd that listens beyond loopback, and requires neither a certificate nor a password."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Final, NamedTuple
from urllib.parse import urlsplit

from quaestor_actors.core.environment import STORE_USER_VARIABLE
from quaestor_actors.core.etcd.agent import find_etcd_agent, read_etcd_flags
from quaestor_actors.core.location import is_loopback, join_address
from quaestor_actors.core.spec import ClusterSpec

OPEN_ETCD_WARNING: Final = "etcd is open to the network: anyone who reaches it can read and change its data"
OPEN_ETCD_REMEDY: Final = (
    "use clusterConfig.etcd, which has mutual TLS (docs/reference/etcd.md#securing-an-existing-etcd)"
)

_FALSE_VALUES: Final = frozenset({"0", "f", "F", "false", "FALSE", "False"})
"""The values that switch a flag off, as Go reads them."""


class EtcdUrl(NamedTuple):
    host: str
    port: int
    use_tls: bool

    @property
    def address(self) -> str:
        return join_address(self.host, self.port)


def parse_url(text: str) -> EtcdUrl | None:
    """Parse one of etcd's URLs, or return None if it is a Unix socket or not a valid URL."""
    try:
        parts = urlsplit(text.strip())
        port = parts.port
    except ValueError:
        return None
    if parts.scheme not in {"http", "https"} or port is None:
        return None
    # Without a host, etcd listens on all addresses.
    return EtcdUrl(parts.hostname or "0.0.0.0", port, use_tls=parts.scheme == "https")  # noqa: S104 - nothing listens here


def find_unprotected_addresses(spec: ClusterSpec, environ: Mapping[str, str]) -> tuple[str, ...]:
    """Return the non-loopback addresses at which a cluster's etcd accepts anyone, by its configuration."""
    agent = find_etcd_agent(spec)
    if agent is None or not spec.stores:
        return ()
    store = spec.stores[0]
    has_login = bool(store.user or environ.get(STORE_USER_VARIABLE))
    if not agent.process_count:
        # This host lacks the arguments of other hosts. But whatever it can do without credentials, anyone can.
        has_credentials = has_login or (store.use_tls and store.tls.client_certificate)
        endpoints = store.endpoints if agent.hosts and not has_credentials else ()
        return tuple(join_address(host, port) for host, port in endpoints if not is_loopback(host))
    flags = read_etcd_flags(agent)
    if "config-file" in flags:
        # Then etcd ignores all other flags.
        return ()
    # Authentication protects only the port for clients.
    clients = () if has_login else ("listen-client-urls", "listen-client-http-urls")
    found = [url for flag in clients for url in _find_open_urls(flags, flag, prefix="")]
    found += _find_open_urls(flags, "listen-peer-urls", prefix="peer-")
    return tuple(dict.fromkeys(url.address for url in found))


def _find_open_urls(flags: Mapping[str, str], flag: str, *, prefix: str) -> Iterator[EtcdUrl]:
    # A CA alone also makes etcd require a certificate.
    has_client_auth = flags.get(f"{prefix}client-cert-auth", "0") not in _FALSE_VALUES
    needs_certificate = has_client_auth or flags.get(f"{prefix}trusted-ca-file")
    for url in filter(None, map(parse_url, flags.get(flag, "").split(","))):
        if not is_loopback(url.host) and not (url.use_tls and needs_certificate):
            yield url
