"""The keys in the store by which the hosts of one cluster coordinate.

    quaestor/clusters/{cluster}/hosts/{host}             the host is present; under its lease
    quaestor/clusters/{cluster}/coordinator              the host that coordinates; under its lease
    quaestor/clusters/{cluster}/agreement                the hosts and floating agents: `core.hosts.agreement`
    quaestor/clusters/{cluster}/slots/{agent}/{number}   the host on which a floating member is to run
    quaestor/clusters/{cluster}/claims/{agent}/{number}  the host that runs the member; under its lease
    quaestor/clusters/{cluster}/jobs/{agent}/{number}    the record of a floating job
    quaestor/clusters/{cluster}/steps/{agent}/{number}   the record of a floating one-off step
    quaestor/clusters/{cluster}/offset                   a number that is added to all fencing tokens; after a restore

All other values are the name of a host. Names are escaped as in the keys of locations. Keys that are spelled
differently are ignored.
"""

from __future__ import annotations

import re
from collections.abc import Mapping

from quaestor_actors.core.registry.location_key import escaped, plain
from quaestor_actors.core.revision_offset import read_offset
from quaestor_actors.core.spec import Slot
from quaestor_actors.core.store import Condition, HasRevision, KeyValue

_NUMBER = re.compile("[1-9][0-9]{0,8}")


def prefix_of(cluster: str) -> str:
    """Return the beginning of all keys of a cluster."""
    return f"quaestor/clusters/{escaped(cluster)}/"


def coordinator_key(cluster: str) -> str:
    """Return the key of the coordinator."""
    return f"{prefix_of(cluster)}coordinator"


def agreement_key(cluster: str) -> str:
    """Return the key of the hosts' agreement."""
    return f"{prefix_of(cluster)}agreement"


def host_key(cluster: str, host: str) -> str:
    """Return the key of a host's presence."""
    return f"{prefix_of(cluster)}hosts/{escaped(host)}"


def slot_key(cluster: str, slot: Slot) -> str:
    """Return the key of a member's place."""
    return f"{prefix_of(cluster)}slots/{_path(slot)}"


def claim_key(cluster: str, slot: Slot) -> str:
    """Return the key of the claim on a member."""
    return f"{prefix_of(cluster)}claims/{_path(slot)}"


def record_key(cluster: str, slot: Slot) -> str:
    """Return the key of a floating job's record."""
    return f"{prefix_of(cluster)}jobs/{_path(slot)}"


def step_key(cluster: str, slot: Slot) -> str:
    """Return the key of a floating one-off step's record."""
    return f"{prefix_of(cluster)}steps/{_path(slot)}"


def offset_key(cluster: str) -> str:
    """Return the key of the number that is added to all fencing tokens: `core.revision_offset`."""
    return f"{prefix_of(cluster)}offset"


def to_token(entries: Mapping[str, KeyValue], cluster: str, revision: int) -> int:
    """Return the fencing token of a claim that was created at a revision."""
    return revision + read_offset(entries.get(offset_key(cluster)))


def require_unchanged(entries: Mapping[str, KeyValue], key: str) -> Condition:
    """Return the condition that a key is still as in `entries`, or still missing."""
    found = entries.get(key)
    return HasRevision(key=key, mod_revision=0 if found is None else found.mod_revision)


def host_of(cluster: str, key: str) -> str | None:
    """Return the host whose presence a key states, or None for other keys."""
    host = plain(key.removeprefix(f"{prefix_of(cluster)}hosts/"))
    return host if host and key == host_key(cluster, host) else None


def slot_of(cluster: str, key: str) -> Slot | None:
    """Return the member whose place a key has, or None for other keys."""
    slot = parse_slot(key)
    return slot if slot is not None and key == slot_key(cluster, slot) else None


def claimed_by(cluster: str, key: str) -> Slot | None:
    """Return the member that a key claims, or None for other keys."""
    slot = parse_slot(key)
    return slot if slot is not None and key == claim_key(cluster, slot) else None


def recorded_by(cluster: str, key: str) -> Slot | None:
    """Return the job whose record a key has, or None for other keys."""
    slot = parse_slot(key)
    return slot if slot is not None and key == record_key(cluster, slot) else None


def _path(slot: Slot) -> str:
    return f"{escaped(slot.agent)}/{slot.number}"


def parse_slot(key: str) -> Slot | None:
    """Return the member that the end of any key names, or None."""
    path, _, number = key.rpartition("/")
    agent = path.rpartition("/")[2]
    return Slot(plain(agent), int(number)) if agent and _NUMBER.fullmatch(number) else None
