"""Reads the message with which a process joins a group."""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from dataclasses import field, replace
from typing import TYPE_CHECKING, TypeVar, cast

from quaestor_actors.core.location import ClientTls, Location, join_address
from quaestor_actors.core.spec import StoreSpec
from quaestor_actors.errors import OperationError
from quaestor_actors.util.data_classes import dataclass

if TYPE_CHECKING:
    from quaestor_actors.util.json_types import Json, JsonObject

MIN_LEASE_S = 2.0
"""etcd grants no shorter lease with its usual election timeout."""
MAX_LEASE_S = 3600.0
MAX_METADATA_BYTES = 65_536
"""Every peers daemon holds the metadata of all members in memory."""
MAX_METADATA_DEPTH = 50
MAX_SERVICES = 40
"""A change of all services of a member must fit into one transaction."""
MAX_NAME_BYTES = 512
ETCD_PORT = 2379
DEFAULT_LINK_PORT = 7170
"""The port at which a peers daemon listens for the daemons of other hosts."""
MAX_ETCD_HOSTS = 9
"""Each write waits for a majority, so more hosts are slower, and hardly safer."""
_HIGHEST_PORT = 65535
_ENDPOINT = re.compile(r"(?:\[(?P<address>[0-9A-Fa-f:.%\w]+)\]|(?P<name>[^\[\]:/\s]+))(?::(?P<port>[0-9]{1,5}))?")
_TYPE_NAMES: dict[type, str] = {
    str: "a text",
    bool: "true or false",
    int: "a whole number",
    float: "a number",
    list: "a list",
    dict: "an object",
}

_Value = TypeVar("_Value")
_Default = TypeVar("_Default")


class UnusableMessageError(OperationError):
    """A service has sent the peers daemon an invalid message. The text names the field and the reason."""


Address = tuple[str, int]


@dataclass(frozen=True, slots=True, kw_only=True)
class EtcdHosts:
    """The hosts that run one etcd together."""

    addresses: tuple[Address, ...]
    own_address: Address | None = None
    """The address of the joining service's own host, or None to use the address that this machine has."""

    @property
    def names(self) -> frozenset[str]:
        """Each address as `HOST:PORT`."""
        return frozenset(join_address(*each) for each in self.addresses)


@dataclass(frozen=True, slots=True, kw_only=True)
class JoinRequest:
    group: str
    identifier: str = ""
    """The name of the member in the group, or empty to let the peers daemon choose one."""
    host: str = ""
    """The member's address, or empty for the address at which others reach its machine."""
    port: int = 0
    metadata: JsonObject = field(default_factory=dict)
    standby: bool = False
    votes: bool = True
    services: tuple[Location, ...] = ()
    """The locations at which the member serves. An empty host stands for the member's host."""
    store: StoreSpec | None = None
    """The etcd to use, or None for the etcd of the member's cluster, or else of the peers daemon."""
    etcd_hosts: EtcdHosts | None = None
    cookie_file: str = ""
    """The file with the secret that all hosts of the group share, if any."""
    lease_s: float = 5.0
    environment_tag: str = ""
    """The tag by which a cluster recognises the process, or empty if none supervises it."""


def parse_join_request(document: JsonObject) -> JoinRequest:
    """Raise `UnusableMessageError` if a field is missing, invalid or too large."""
    lease_s = _read(document, "lease_s", float, 5.0)
    if not MIN_LEASE_S <= lease_s <= MAX_LEASE_S:
        raise UnusableMessageError(f"lease_s is {lease_s:g}; it must be from {MIN_LEASE_S:g} to {MAX_LEASE_S:g}")
    etcd = _read(document, "etcd", dict, None)
    hosts = _read(document, "hosts", dict, None)
    cookie_file = _read(document, "cookie_file", str, "")
    if hosts is not None and etcd is not None:
        raise UnusableMessageError("there are both etcd and hosts: with hosts, these keep an etcd themselves")
    if hosts is not None and not cookie_file:
        raise UnusableMessageError(
            "hosts need a cookie_file, or anybody who reaches their ports could take part: write one with "
            "(umask 077; head -c 32 /dev/urandom > cookie), and copy it to all hosts"
        )
    return JoinRequest(
        group=_read_name(document, "group", is_needed=True),
        identifier=_read_name(document, "identifier"),
        host=_read_name(document, "host"),
        port=_read_port(document, "port", 0),
        metadata=validate_metadata(document.get("metadata")),
        standby=_read(document, "standby", bool, False),  # noqa: FBT003 - a default
        votes=_read(document, "leader", bool, True),  # noqa: FBT003 - a default
        services=_parse_services(_read(document, "serves", list, [])),
        store=None if etcd is None else replace(_parse_store(etcd), lease_ttl_s=float(lease_s)),
        etcd_hosts=None if hosts is None else _parse_hosts(hosts),
        cookie_file=cookie_file,
        lease_s=float(lease_s),
        environment_tag=_read(document, "member", str, ""),
    )


def validate_metadata(given: object) -> JsonObject:
    """Raise `UnusableMessageError` if it is no object, or too large. None counts as empty."""
    if given is None:
        return {}
    if not isinstance(given, dict):
        raise UnusableMessageError("metadata must be a JSON object")
    if _exceeds_depth(given, MAX_METADATA_DEPTH):
        raise UnusableMessageError(f"metadata has more than {MAX_METADATA_DEPTH} objects or lists within each other")
    try:
        size = len(json.dumps(given, allow_nan=False))
    except ValueError as error:
        raise UnusableMessageError(
            "metadata has a number that is infinite or none at all, which JSON does not know"
        ) from error
    if size > MAX_METADATA_BYTES:
        raise UnusableMessageError(
            f"metadata has {size:,} bytes, and at most {MAX_METADATA_BYTES:,} are possible: every host keeps it in "
            "memory; store larger things elsewhere, and name the place here"
        )
    return given


def _exceeds_depth(value: object, levels: int) -> bool:
    if not isinstance(value, dict | list):
        return False
    return levels == 0 or any(
        _exceeds_depth(each, levels - 1) for each in (value.values() if isinstance(value, dict) else value)
    )


def _parse_services(given: Sequence[Json]) -> tuple[Location, ...]:
    if len(given) > MAX_SERVICES:
        raise UnusableMessageError(f"serves has {len(given)} services, and at most {MAX_SERVICES} are possible")
    entries = [each for each in given if isinstance(each, dict)]
    if len(entries) < len(given):
        raise UnusableMessageError('serves must be a list of objects such as {"service": "Greeter", "port": 5161}')
    return tuple(
        Location(
            scope=_read_name(each, "scope"),
            service_name=_read_name(each, "service", is_needed=True),
            host_name=_read_name(each, "host"),
            port=_read_port(each, "port", None),
            use_tls=_read(each, "tls", bool, False),  # noqa: FBT003 - a default
        )
        for each in entries
    )


def _parse_store(given: JsonObject) -> StoreSpec:
    endpoints = _read(given, "endpoints", list, [])
    if not endpoints or not all(isinstance(each, str) for each in endpoints):
        raise UnusableMessageError('etcd.endpoints must be a list such as ["a1:2379"]')
    files = {name: _read(given, name, str, None) for name in ("ca", "cert", "key")}
    if (files["cert"] is None) != (files["key"] is None):
        raise UnusableMessageError("etcd.cert and etcd.key belong together: name both files, or none")
    encrypted = {each.startswith("https://") for each in endpoints}
    if len(encrypted) > 1:
        raise UnusableMessageError("etcd.endpoints has some with https:// and others without: write all of them alike")
    return StoreSpec(
        endpoints=tuple(_parse_address(each, place="etcd.endpoints", port=ETCD_PORT) for each in endpoints),
        use_tls=any(files.values()) or True in encrypted,
        tls=ClientTls(
            ca_certificate_file=files["ca"], client_certificate=files["cert"], client_private_key_file=files["key"]
        ),
        user=_read(given, "user", str, None),
        password_file=_read(given, "password_file", str, None),
    )


def _parse_hosts(given: JsonObject) -> EtcdHosts:
    addresses = _read(given, "addresses", list, [])
    if not addresses or not all(isinstance(each, str) for each in addresses):
        raise UnusableMessageError('hosts must be a list such as ["10.0.0.7", "10.0.0.8", "10.0.0.9"]')
    found = tuple(sorted(_parse_address(each, place="hosts", port=DEFAULT_LINK_PORT) for each in addresses))
    if twice := next((join_address(*each) for each in found if found.count(each) > 1), ""):
        raise UnusableMessageError(f"hosts has {twice} twice: name each host once")
    if len(found) > MAX_ETCD_HOSTS:
        raise UnusableMessageError(
            f"there are {len(found)} hosts, and at most {MAX_ETCD_HOSTS} can keep an etcd: "
            "choose three or five of them, and name their etcd in `etcd` elsewhere"
        )
    this = _read(given, "this", str, None)
    own = None if this is None else _parse_address(this, place="this_host", port=DEFAULT_LINK_PORT)
    if own is not None and own not in found:
        raise UnusableMessageError(f"this_host is {join_address(*own)}, which is not among the hosts")
    return EtcdHosts(addresses=found, own_address=own)


def _parse_address(text: str, *, place: str, port: int) -> Address:
    """Parse `HOST[:PORT]`. `port` is the default."""
    plain = text.strip().removeprefix("http://").removeprefix("https://").rstrip("/")
    found = _ENDPOINT.fullmatch(plain)
    port = int(found["port"] or port) if found else 0
    if found is None or not 0 < port <= _HIGHEST_PORT:
        raise UnusableMessageError(f"{place} has {text!r}; write HOST:PORT, and an IPv6 address in brackets")
    return found["name"] or found["address"], port


def _read_name(document: JsonObject, name: str, *, is_needed: bool = False) -> str:
    found = _read(document, name, str, "")
    if is_needed and not found:
        raise UnusableMessageError(f"{name} is missing")
    if len(found.encode(errors="replace")) > MAX_NAME_BYTES:
        raise UnusableMessageError(f"{name} is longer than {MAX_NAME_BYTES} bytes")
    if not found.isprintable():
        raise UnusableMessageError(f"{name} has characters that cannot be shown: {found[:50]!r}")
    return found


def _read_port(document: JsonObject, name: str, default: int | None) -> int:
    found = _read(document, name, int, default)
    if found is None:
        raise UnusableMessageError(f"{name} is missing")
    if not (0 if default == 0 else 1) <= found <= _HIGHEST_PORT:
        raise UnusableMessageError(f"{name} is {found}; it must be the number of a port")
    return found


def _read(document: JsonObject, name: str, kind: type[_Value], default: _Default) -> _Value | _Default:
    found = document.get(name)
    if found is None:
        return default
    # In Python, true and false are numbers, too.
    if isinstance(found, bool) is not (kind is bool) or not isinstance(found, int | float if kind is float else kind):
        description = _TYPE_NAMES[type(found)] if isinstance(found, dict | list) else json.dumps(found)[:80]
        raise UnusableMessageError(f"{name} is {description}; it must be {_TYPE_NAMES[kind]}")
    return cast("_Value", found)
