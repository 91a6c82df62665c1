"""Finds which of the configured hosts is this machine, and the address that it should listen on."""

from __future__ import annotations

import ipaddress
import socket
from typing import TYPE_CHECKING

from quaestor_actors.config.keys.messages import format_name_list
from quaestor_actors.errors import ConfigFaultKind

if TYPE_CHECKING:
    from collections.abc import Mapping


class OwnHostError(Exception):
    """None of the configured hosts is this machine, or several are. The text is the message for the user."""

    def __init__(
        self, text: str, *, may_be_temporary: bool = False, kind: ConfigFaultKind = ConfigFaultKind.OTHER
    ) -> None:
        """An error may be temporary if it depends on this machine's addresses or names, which may come late."""
        super().__init__(text)
        self.may_be_temporary, self.kind = may_be_temporary, kind


def list_local_addresses() -> tuple[str, ...]:
    """IPv6 link-local addresses are left out: they are usable only with a suffix such as `%eth0`."""
    import psutil  # noqa: PLC0415 - most clusters have one host

    found = (address.address for addresses in psutil.net_if_addrs().values() for address in addresses)
    return tuple(sorted(address for address in found if _is_ip_address(address) and "%" not in address))


def resolve_addresses(host: str) -> tuple[str, ...]:
    """Return nothing if the name cannot be resolved."""
    if host.lower() == "localhost":
        # Some systems put ::1 first, but programs that listen on one address use this one.
        return ("127.0.0.1",)
    if _is_ip_address(host):
        return (host,)
    try:
        found = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
    # UnicodeError: the name breaks the rules of DNS, e.g. with a label of 64 characters.
    except OSError, UnicodeError:
        return ()
    return tuple(dict.fromkeys(str(address[0]) for *_, address in found))


def choose_address(host: str, *, addresses: tuple[str, ...], local_ips: tuple[str, ...]) -> str:
    """Return the one of a name's `addresses` on which this machine listens, or raise `OwnHostError`."""
    if not addresses:
        raise OwnHostError(f"this machine cannot resolve {host}; write an address", may_be_temporary=True)
    own = _find_own(addresses, local_ips)
    if own is None:
        meant = "" if host in addresses else f", which is {addresses[0]},"
        message = f"{host}{meant} is no address of this machine; {_describe_own(local_ips)}"
        raise OwnHostError(message, may_be_temporary=not ipaddress.ip_address(addresses[0]).is_unspecified)
    return own


def identify_this_host(
    hosts: Mapping[str, tuple[str, ...]],
    *,
    chosen_host: str | None,
    local_ips: tuple[str, ...],
    remedy: str = "choose one in hostName",
    running_host: str | None = None,
) -> tuple[str, str]:
    """Return the name of the configured host that is this machine, and the address to listen on.

    `hosts` has the addresses of each name. If several are this machine, `running_host` counts, as which the cluster
    runs here. Without that, the error ends with `remedy`.

    Raises:
        OwnHostError: no host is this machine, several are, or the other hosts cannot reach its address.
    """
    if chosen_host is None:
        host, address = _find_only_host(hosts, local_ips, remedy, running_host)
    else:
        host = next((name for name in hosts if name.lower() == chosen_host.lower()), "")
        if not host:
            raise OwnHostError(f"{chosen_host} is not in hosts; name the host that is this machine, or leave it out")
        address = choose_address(host, addresses=hosts[host], local_ips=local_ips)
    _reject_loopback(host, address, hosts)
    return host, address


def _find_only_host(
    hosts: Mapping[str, tuple[str, ...]], local_ips: tuple[str, ...], remedy: str, running_host: str | None
) -> tuple[str, str]:
    own = {
        host: address for host, addresses in hosts.items() if (address := _find_own(addresses, local_ips)) is not None
    }
    if not own:
        unknown = [host for host, addresses in hosts.items() if not addresses]
        also = f"; this machine cannot resolve {format_name_list(unknown)}" if unknown else ""
        message = f"none of these hosts is this machine; {_describe_own(local_ips)}{also}"
        raise OwnHostError(message, may_be_temporary=True)
    if running_host is not None and running_host in own:
        return running_host, own[running_host]
    if len(own) > 1:
        message = f"{' and '.join(own)} are all this machine; {remedy}"
        raise OwnHostError(message, kind=ConfigFaultKind.SEVERAL_OWN_HOSTS)
    return next(iter(own.items()))


def _reject_loopback(host: str, address: str, hosts: Mapping[str, tuple[str, ...]]) -> None:
    others = (found for other, addresses in hosts.items() if other != host for found in addresses)
    if _is_loopback(address) and any(not _is_loopback(other) for other in others):
        meant = "is" if host == address else f"means {address} here (see /etc/hosts),"
        message = f"{host} {meant} an address that other hosts cannot reach; write one that they can reach"
        # Until the network is up, a machine may resolve its own name to a loopback address; see nss-myhostname(8).
        raise OwnHostError(message, may_be_temporary=host.lower() not in {address, "localhost"})


def _find_own(addresses: tuple[str, ...], local_ips: tuple[str, ...]) -> str | None:
    """Prefer an address that is not a loopback one."""
    known = {ipaddress.ip_address(address) for address in local_ips}
    own = [address for address in addresses if _is_loopback(address) or ipaddress.ip_address(address) in known]
    return min(own, key=_is_loopback, default=None)


def _describe_own(local_ips: tuple[str, ...]) -> str:
    reachable = [address for address in local_ips if not _is_loopback(address)]
    return f"it has {format_name_list(reachable)}" if reachable else "it has only loopback addresses"


def _is_loopback(address: str) -> bool:
    # All of 127.0.0.0/8 is this machine, but its interfaces list only one address of that.
    return ipaddress.ip_address(address).is_loopback


def _is_ip_address(text: str) -> bool:
    try:
        ipaddress.ip_address(text)
    except ValueError:
        return False
    return True
