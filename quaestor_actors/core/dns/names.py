"""Resolves DNS names to services and IP addresses.

Names here are without the domain: `Greeter.prod` stands for `Greeter.prod.quaestor`.

A service in a scope is SERVICE.SCOPE, in the empty scope SERVICE. Both may have dots. DNS compares letters without
case, and host names have only letters, digits and hyphens. So names are compared in lower case, with a hyphen for every
other character except dots and underscores: `my-service` finds `My/Service`.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Mapping
from enum import Enum
from ipaddress import IPv4Address, IPv6Address, ip_address

from quaestor_actors.core.sharded_map import list_changed_keys
from quaestor_actors.util.data_classes import dataclass

ServiceKey = tuple[str, str]
"""A scope and the name of a service in it."""

_INVALID_CHARACTER = re.compile(r"[^a-z0-9._-]")

_SRV_NAME = re.compile(r"_([^.]+)\._tcp\.(.+)", re.DOTALL)
"""Such as `_http._tcp.Greeter` (RFC 2782). The registry knows no protocols, so each such name means all locations."""

_TCP_PREFIX = "_tcp."

_GRPCLB_LABEL = "grpclb"
"""Under it, gRPC looks up balancers of its old grpclb protocol; see github.com/grpc/proposal A5."""

_ADDRESS_LABEL = "addr"

_ADDRESS_NAME = re.compile(rf"(?:[0-9]+\.)?([0-9a-f-]+)\.{_ADDRESS_LABEL}")
"""It encodes an IP address, with or without a port."""


class NoRecords(Enum):
    """Why a name has no records of any type."""

    NAME = "name"
    """The name does not exist, and no name below it does."""
    DATA = "data"
    """The name has no records itself, but names below it exist."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ResolvedServiceName:
    service: ServiceKey
    has_address_records: bool
    """Whether the name has address records, and not only SRV records."""


ResolvedName = ResolvedServiceName | IPv4Address | IPv6Address | NoRecords


class ServiceNameIndex:
    """The services that have a registered location, by their DNS names. It changes in place."""

    def __init__(self) -> None:
        self._services: Mapping[ServiceKey, object] = {}
        self.services_by_name: dict[str, set[ServiceKey]] = {}
        self.parent_names = Counter[str]()
        """The number of services below each name that has any."""

    def update(self, services: Mapping[ServiceKey, object]) -> None:
        """Index the keys of a read-only mapping instead of those of its earlier version."""
        before, self._services = self._services, services
        for service in list_changed_keys(before, services):
            if service not in before:
                self._add(service)
            elif service not in services:
                self._remove(service)

    def _add(self, service: ServiceKey) -> None:
        name = _format_name(service)
        self.services_by_name.setdefault(name, set()).add(service)
        self.parent_names.update(_list_parents(name))

    def _remove(self, service: ServiceKey) -> None:
        name = _format_name(service)
        self.services_by_name[name].remove(service)
        if not self.services_by_name[name]:
            del self.services_by_name[name]
        for parent in _list_parents(name):
            self.parent_names[parent] -= 1
            if not self.parent_names[parent]:
                del self.parent_names[parent]


def resolve_name(name: str, index: ServiceNameIndex) -> ResolvedName:
    """Return the service or IP address that a DNS name stands for, or why it has no records.

    The name must not be empty. If several services have it, the first one in alphabetical order gets it, those in the
    empty scope before others.
    """
    name = _normalize(name)
    if (address := _parse_address(name)) is not None:
        return address
    of_srv = _SRV_NAME.fullmatch(name)
    if of_srv is not None and of_srv[1] == _GRPCLB_LABEL:
        return NoRecords.NAME
    wanted = name if of_srv is None else of_srv[2]
    if found := index.services_by_name.get(wanted):
        return ResolvedServiceName(service=min(found), has_address_records=of_srv is None)
    # Resolvers that ask label by label end their search at a name that does not exist: RFC 8020.
    wanted = name.removeprefix(_TCP_PREFIX)
    has_names_below = wanted in index.services_by_name or name in index.parent_names
    return NoRecords.DATA if has_names_below or name == _ADDRESS_LABEL else NoRecords.NAME


def name_address(address: IPv4Address | IPv6Address) -> str:
    """Return the DNS name that encodes an IP address, such as `10-0-0-1.addr`.

    Such a name always resolves, whether or not a location is registered at that address.
    """
    # `exploded` would end an IPv4-mapped address in decimal numbers.
    digits = address.packed.hex("-", 2) if isinstance(address, IPv6Address) else str(address).replace(".", "-")
    return f"{digits}.{_ADDRESS_LABEL}"


def name_server(address: IPv4Address | IPv6Address, port: int) -> str:
    """Return the name by which SRV records refer to a server, made from its port and its IP address.

    The port makes the name unique, because HAProxy uses no more than two of the servers that share a name.
    """
    return f"{port}.{name_address(address)}"


def _parse_address(name: str) -> IPv4Address | IPv6Address | None:
    found = _ADDRESS_NAME.fullmatch(name)
    if found is None:
        return None
    digits = found[1]
    try:
        address = ip_address(digits.replace("-", "." if digits.count("-") == 3 else ":"))  # noqa: PLR2004 - IPv4
    except ValueError:
        return None
    return address if name.endswith(name_address(address)) else None


def _format_name(service: ServiceKey) -> str:
    scope, name = service
    return _normalize(f"{name}.{scope}" if scope else name)


def _list_parents(name: str) -> list[str]:
    labels = name.split(".")
    return [".".join(labels[at:]) for at in range(1, len(labels))]


def _normalize(name: str) -> str:
    return _INVALID_CHARACTER.sub("-", name.lower())
