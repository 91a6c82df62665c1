"""Finds which of the configured hosts is this machine, and the address that it should listen on."""

from __future__ import annotations

import ipaddress
import socket
from typing import TYPE_CHECKING

from quaestor_actors.config.keys.messages import format_name_list
from quaestor_actors.errors import ConfigFaultKind

if TYPE_CHECKING:
    from collections.abc import Mapping


class HostIdentificationError(Exception):
    """Raised when none of the configured hosts is this machine, or several are.

    The text is the message for the user.
    """

    def __init__(
        self, text: str, *, may_be_temporary: bool = False, kind: ConfigFaultKind = ConfigFaultKind.OTHER
    ) -> None:
        """Store the message, and whether it depends on this machine's addresses or names, which may come late."""
        super().__init__(text)
        self.may_be_temporary, self.kind = may_be_temporary, kind


def list_local_addresses() -> tuple[str, ...]:
    """Return the IP addresses of this machine's interfaces, except IPv6 link-local ones.

    A link-local address is usable only with an interface suffix, such as `%eth0`.
    """
    import psutil  # noqa: PLC0415 - most clusters have one host

    found = (address.address for addresses in psutil.net_if_addrs().values() for address in addresses)
    return tuple(sorted(address for address in found if _is_ip_address(address) and "%" not in address))


def resolve_addresses(host: str) -> tuple[str, ...]:
    """Resolve a host name to its IP addresses, or return an empty tuple if it cannot be resolved."""
    if host.lower() == "localhost":
        # Some systems put ::1 first, but programs that listen on one address use this one.
        return ("127.0.0.1",)
    if _is_ip_address(host):
        return (host,)
    try:
        found = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
    # UnicodeError: the name breaks the rules of DNS, e.g. with a label of 64 characters.
    except (OSError, UnicodeError):
        return ()
    return tuple(dict.fromkeys(str(address[0]) for *_, address in found))


def select_listen_address(host: str, *, addresses: tuple[str, ...], local_ips: tuple[str, ...]) -> str:
    """Return the local IP address to listen on for a host name that refers to this machine.

    Args:
        host: the name.
        addresses: the addresses of the name, from `resolve_addresses`.
        local_ips: the addresses of this machine, from `list_local_addresses`.

    Raises:
        HostIdentificationError: the name cannot be resolved, or means another machine.
    """
    if not addresses:
        raise HostIdentificationError(f"this machine cannot resolve {host}; write an address", may_be_temporary=True)
    own = _select_local_address(addresses, local_ips)
    if own is None:
        meant = "" if host in addresses else f", which is {addresses[0]},"
        message = f"{host}{meant} is no address of this machine; {_describe_local_addresses(local_ips)}"
        raise HostIdentificationError(message, may_be_temporary=not ipaddress.ip_address(addresses[0]).is_unspecified)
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

    Args:
        hosts: the names of the hosts, with their addresses from `resolve_addresses`.
        chosen_host: the host that the user chose, if any.
        local_ips: the addresses of this machine, from `list_local_addresses`.
        remedy: the advice to the user if several hosts are this machine.
        running_host: the host as which the cluster runs here, if any. It counts if several hosts are this machine.

    Raises:
        HostIdentificationError: no host is this machine, several are, or the other hosts cannot reach its address.
    """
    if chosen_host is None:
        host, address = _find_single_local_host(hosts, local_ips, remedy, running_host)
    else:
        host = next((name for name in hosts if name.lower() == chosen_host.lower()), "")
        if not host:
            raise HostIdentificationError(
                f"{chosen_host} is not in hosts; name the host that is this machine, or leave it out"
            )
        address = select_listen_address(host, addresses=hosts[host], local_ips=local_ips)
    _reject_own_loopback_address(host, address, hosts)
    return host, address


def _find_single_local_host(
    hosts: Mapping[str, tuple[str, ...]], local_ips: tuple[str, ...], remedy: str, running_host: str | None
) -> tuple[str, str]:
    own = {
        host: address
        for host, addresses in hosts.items()
        if (address := _select_local_address(addresses, local_ips)) is not None
    }
    if not own:
        unknown = [host for host, addresses in hosts.items() if not addresses]
        also = f"; this machine cannot resolve {format_name_list(unknown)}" if unknown else ""
        message = f"none of these hosts is this machine; {_describe_local_addresses(local_ips)}{also}"
        raise HostIdentificationError(message, may_be_temporary=True)
    if running_host is not None and running_host in own:
        return running_host, own[running_host]
    if len(own) > 1:
        message = f"{' and '.join(own)} are all this machine; {remedy}"
        raise HostIdentificationError(message, kind=ConfigFaultKind.SEVERAL_OWN_HOSTS)
    return next(iter(own.items()))


def _reject_own_loopback_address(host: str, address: str, hosts: Mapping[str, tuple[str, ...]]) -> None:
    others = (found for other, addresses in hosts.items() if other != host for found in addresses)
    if _is_loopback(address) and any(not _is_loopback(other) for other in others):
        meant = "is" if host == address else f"means {address} here (see /etc/hosts),"
        message = f"{host} {meant} an address that other hosts cannot reach; write one that they can reach"
        # Until the network is up, a machine may resolve its own name to a loopback address; see nss-myhostname(8).
        raise HostIdentificationError(message, may_be_temporary=host.lower() not in {address, "localhost"})


def _select_local_address(addresses: tuple[str, ...], local_ips: tuple[str, ...]) -> str | None:
    """Return one of `addresses` that belongs to this machine, preferably not a loopback address."""
    known = {ipaddress.ip_address(address) for address in local_ips}
    own = [address for address in addresses if _is_loopback(address) or ipaddress.ip_address(address) in known]
    return min(own, key=_is_loopback, default=None)


def _describe_local_addresses(local_ips: tuple[str, ...]) -> str:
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
