"""The registry's keys in the store: one for each location, and for each lease its owner and its labels.

A location is at `services/{scope}/{service}/{host}/{port}/{http|https}`, as in the C# original. `/` and `%` within a
part are written as `%2F` and `%25`. Each location has exactly one key; no other spelling of it is parsed.

The original needs the service's name as the value. So the owner is at `quaestor/owners/{lease}`, and the labels are at
`quaestor/labels/{lease}`, both under that lease. If etcd's user may only use `services/`, a cluster of one host still
works, but `registry list` shows no owners.
"""

from __future__ import annotations

import re
from collections.abc import Mapping

from quaestor_actors.core.location import Label, Location
from quaestor_actors.util import records
from quaestor_actors.util.data_classes import dataclass

LOCATION_KEY_PREFIX = "services/"
OWNER_KEY_PREFIX = "quaestor/owners/"
LABELS_KEY_PREFIX = "quaestor/labels/"

_HIGHEST_PORT = 65535
_KEY_PART_COUNT = 5
_ESCAPE_SEQUENCE = re.compile("%2F|%25")
_PORT_PATTERN = re.compile("[1-9][0-9]{0,4}")


def build_location_key(location: Location) -> str:
    scope, service, host = map(escape_key_part, (location.scope, location.service_name, location.host_name))
    return f"{LOCATION_KEY_PREFIX}{scope}/{service}/{host}/{location.port}/{'https' if location.use_tls else 'http'}"


def parse_location_key(key: str) -> Location | None:
    parts = key.removeprefix(LOCATION_KEY_PREFIX).split("/")
    if not key.startswith(LOCATION_KEY_PREFIX) or len(parts) != _KEY_PART_COUNT:
        return None
    scope, service, host, port, scheme = parts
    if not service or not host or scheme not in {"http", "https"}:
        return None
    # ASCII digits alone: int() takes those of every script.
    if not _PORT_PATTERN.fullmatch(port) or int(port) > _HIGHEST_PORT:
        return None
    location = Location(
        scope=unescape_key_part(scope),
        service_name=unescape_key_part(service),
        host_name=unescape_key_part(host),
        port=int(port),
        use_tls=scheme == "https",
    )
    return location if build_location_key(location) == key else None


def escape_key_part(part: str) -> str:
    return part.replace("%", "%25").replace("/", "%2F")


def unescape_key_part(part: str) -> str:
    return _ESCAPE_SEQUENCE.sub(lambda found: "/" if found[0] == "%2F" else "%", part)


@dataclass(frozen=True, slots=True, kw_only=True)
class LeaseOwner:
    cluster: str
    host: str
    pid: int
    """Of the process that keeps the lease alive."""


def build_owner_key(lease: int) -> str:
    return f"{OWNER_KEY_PREFIX}{lease:x}"


def parse_owner_key(key: str) -> int | None:
    """Return the lease, or None for another kind of key."""
    digits = key.removeprefix(OWNER_KEY_PREFIX)
    if not key.startswith(OWNER_KEY_PREFIX) or not digits or set(digits) - set("0123456789abcdef"):
        return None
    return int(digits, 16)


def build_labels_key(lease: int) -> str:
    return f"{LABELS_KEY_PREFIX}{lease:x}"


def decode_labels(text: str) -> Mapping[str, Label]:
    """Return the labels by the keys of their locations."""
    try:
        return records.loads(dict[str, Label], text)
    except records.DAMAGED:
        return {}


def decode_owner(text: str) -> LeaseOwner | None:
    try:
        return records.loads(LeaseOwner, text)
    except records.DAMAGED:
        return None
