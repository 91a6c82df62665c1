"""Defines the record of a group member, and converts it to and from JSON for etcd and for other members."""

from __future__ import annotations

import json
from dataclasses import field
from typing import TYPE_CHECKING, TypeVar

from quaestor_actors.core.location import Location
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.registry import store_keys
from quaestor_actors.util.data_classes import dataclass

if TYPE_CHECKING:
    from quaestor_actors.cluster.snapshot import GroupMemberJson
    from quaestor_actors.util.json_types import Json, JsonObject

_Value = TypeVar("_Value")
_NO_PROCESS = ProcessId(pid=0, start_ticks=0)


@dataclass(frozen=True, slots=True, kw_only=True)
class PeerRecord:
    """A process that has joined a group."""

    identifier: str
    host: str = ""
    """With `port`, where other members reach this one. Both are only for the group's own use."""
    port: int = 0
    metadata: JsonObject = field(default_factory=dict, hash=False)
    standby: bool = False
    """A member on standby never leads."""
    is_in_election: bool = True
    """False for all members of a group without a leader."""
    machine: str = ""
    boot: str = ""
    """The ID of the machine's boot in which the process runs."""
    process: ProcessId = _NO_PROCESS
    since: float = 0.0
    """The Unix time at which the member joined."""
    services: tuple[Location, ...] = ()
    """These locations are registered for the balancer as long as the process is a member."""
    daemon_address: str = ""
    """The address at which the member's peers daemon accepts messages from other hosts, or empty if none."""
    cluster: str | None = None
    """The cluster that supervises the process, or empty if none does. It is None from a daemon of version 0.2."""
    agent: str = ""
    is_drained: bool = False
    """A member on a drained host leads only if no other member can."""

    @property
    def registered_services(self) -> tuple[Location, ...]:
        """The locations that are in discovery."""
        return () if self.is_drained else self.services

    @property
    def may_lead(self) -> bool:
        return self.is_in_election and not self.standby

    def is_same_process(self, other: PeerRecord) -> bool:
        return self.process == other.process and self.boot == other.boot


def encode_peer(peer: PeerRecord) -> str:
    services = [store_keys.build_location_key(each) for each in peer.services]
    own: dict[str, Json] = {
        "votes": peer.is_in_election,
        "boot": peer.boot,
        "start": peer.process.start_ticks,
        "services": [] if peer.is_drained else services,
    }
    if peer.is_drained:
        own["drained"] = services
    if peer.cluster is not None:
        own |= {"cluster": peer.cluster, "agent": peer.agent}
    if peer.daemon_address:
        own["link"] = peer.daemon_address
    return json.dumps({**to_document(peer), **own})


def to_document(peer: PeerRecord) -> GroupMemberJson:
    """Return the fields of a member that other members see."""
    return {
        "identifier": peer.identifier,
        "host": peer.host,
        "port": peer.port,
        "metadata": dict(peer.metadata),
        "standby": peer.standby,
        "machine": peer.machine,
        "pid": peer.process.pid,
        "since": peer.since,
    }


def decode_peer(identifier: str, text: str) -> PeerRecord:
    """Fields that are missing or unusable get their defaults."""
    try:
        found = json.loads(text)
    except ValueError, RecursionError:
        found = None
    document = found if isinstance(found, dict) else {}

    def read(name: str, kind: type[_Value] | tuple[type[_Value], ...], default: _Value) -> _Value:
        given = document.get(name, default)
        return given if isinstance(given, kind) else default

    return PeerRecord(
        identifier=identifier,
        host=read("host", str, ""),
        port=read("port", int, 0),
        metadata=read("metadata", dict, {}),
        standby=read("standby", bool, False),  # noqa: FBT003 - a default
        is_in_election=read("votes", bool, True),  # noqa: FBT003 - a default
        machine=read("machine", str, ""),
        boot=read("boot", str, ""),
        process=ProcessId(pid=read("pid", int, 0), start_ticks=read("start", int, 0)),
        since=float(read("since", (int, float), 0.0)),
        services=tuple(
            location
            for key in read("drained" if "drained" in document else "services", list, [])
            if isinstance(key, str) and (location := store_keys.parse_location_key(key)) is not None
        ),
        daemon_address=read("link", str, ""),
        cluster=read("cluster", str, "") if "cluster" in document else None,
        agent=read("agent", str, ""),
        is_drained="drained" in document,
    )
