"""Turns the arguments of `Cluster` into the message with which a process joins a group."""

from __future__ import annotations

import json
import os
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

if TYPE_CHECKING:
    from quaestor_actors.cluster.protocol import (
        JoinFields,
        JoinRequestEtcdFields,
        JoinRequestHostsFields,
        ServiceEntryFields,
    )
    from quaestor_actors.util.json_types import JsonObject

ETCD_VARIABLE = "QUAESTOR_ETCD"
"""The environment variable with etcd's comma-separated endpoints, for services that name no etcd."""
_TAG_VARIABLE = "QUAESTOR_MEMBER"

MAX_METADATA_BYTES = 65_536
"""The peers daemon accepts no more, because every host keeps the metadata of all members in memory."""

ServiceAddress = int | str | Mapping[str, Any]
"""A port, `host:port`, or a mapping with `port`, and optionally `host`, `tls` and `scope`."""


class Etcd(NamedTuple):
    """The endpoints of an etcd and the credentials to connect to it. All files are PEM files."""

    endpoints: Sequence[str]
    """The `host:port` of each etcd member."""
    ca: str | None = None
    """The certificate file of the CA that signs etcd's certificates."""
    cert: str | None = None
    key: str | None = None
    user: str | None = None
    password_file: str | None = None


def build_join_request(  # noqa: PLR0913 - the arguments of `Cluster`
    group: str,
    identifier: str | None,
    *,
    metadata: Mapping[str, Any] | None,
    host: str | None,
    port: int,
    standby: bool,
    leader: bool,
    serves: Mapping[str, ServiceAddress] | None,
    etcd: Etcd | str | Sequence[str] | None,
    lease_s: float,
    hosts: Sequence[str] | None = None,
    this_host: str | None = None,
    cookie_file: str | None = None,
) -> JoinFields:
    """Raise `TypeError` or `ValueError` if an argument cannot be sent. The daemon checks the values."""
    fields: JoinFields = {
        "group": group,
        "identifier": identifier,
        "host": host,
        "port": port,
        "metadata": to_json_object("metadata", metadata or {}),
        "standby": standby,
        "leader": leader,
        "serves": [_encode_service(name, address) for name, address in (serves or {}).items()],
        "lease_s": lease_s,
        # Hosts that are named in the program come before an etcd that the environment names.
        "etcd": _encode_etcd(etcd or (None if hosts else os.environ.get(ETCD_VARIABLE))),
        "hosts": None if hosts is None else _encode_hosts(hosts, this_host),
        "cookie_file": None if cookie_file is None else os.path.abspath(cookie_file),
        "member": os.environ.get(_TAG_VARIABLE),
    }
    for name, kind in (("group", str), ("identifier", str | None), ("host", str | None), ("lease_s", int | float)):
        if not isinstance(value := fields.get(name), kind):
            raise TypeError(f"{name} is {value!r}, which has the wrong type")
    return fields


def to_json_object(name: str, value: Mapping[str, object]) -> JsonObject:
    """Return a deep copy of a user's mapping. Raise `TypeError` or `ValueError` if it is no JSON, or too large."""
    if not isinstance(value, Mapping):
        raise TypeError(f"{name} is {value!r}; it must be a mapping, such as {{'http': 'localhost:8000'}}")
    try:
        text = json.dumps(dict(value), allow_nan=False)
    except (TypeError, ValueError) as error:
        raise type(error)(f"{name} is no JSON object: {error}") from None
    if len(text) > MAX_METADATA_BYTES:
        raise ValueError(
            f"{name} has {len(text):,} bytes, and at most {MAX_METADATA_BYTES:,} are possible: every host keeps it in "
            "memory; store larger things elsewhere, and name the place here"
        )
    found: JsonObject = json.loads(text)
    return found


def _encode_service(name: str, address: ServiceAddress) -> ServiceEntryFields | JsonObject:
    if isinstance(address, int):
        return {"service": name, "port": address}
    if isinstance(address, Mapping):
        return {**to_json_object(f"serves: {name}", address), "service": name}
    host, _, port = str(address).rpartition(":")
    if not port.isdecimal():
        raise ValueError(f"serves: {name} is at {address!r}; give a port, or 'host:port'")
    return {"service": name, "host": host.strip("[]"), "port": int(port)}


def _encode_hosts(hosts: Sequence[str], this_host: str | None) -> JoinRequestHostsFields:
    if isinstance(hosts, str):
        hosts = [each.strip() for each in hosts.split(",") if each.strip()]
    if not all(isinstance(each, str) for each in hosts):
        raise TypeError(f"hosts is {hosts!r}; give a list such as ['10.0.0.7', '10.0.0.8', '10.0.0.9']")
    return {"addresses": list(hosts), "this": this_host}


def _encode_etcd(etcd: Etcd | str | Sequence[str] | None) -> JoinRequestEtcdFields | None:
    if not etcd:
        return None
    if isinstance(etcd, str):
        etcd = [each.strip() for each in etcd.split(",") if each.strip()]
    if not isinstance(etcd, Etcd):
        etcd = Etcd(endpoints=etcd)
    if isinstance(etcd.endpoints, str) or not all(isinstance(each, str) for each in etcd.endpoints):
        raise TypeError(f"etcd has the endpoints {etcd.endpoints!r}; give a list such as ['a1:2379', 'a2:2379']")
    fields: JoinRequestEtcdFields = {"endpoints": list(etcd.endpoints), "user": etcd.user}
    for name in ("ca", "cert", "key", "password_file"):
        if (path := getattr(etcd, name)) is not None:
            # The daemon has another working directory.
            fields[name] = os.path.abspath(path)
    return fields
