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
    """The host at which other members reach this member.

    The host and `port` are only for the group's own use.
    """
    port: int = 0
    metadata: JsonObject = field(default_factory=dict, hash=False)
    """The member's metadata, which may be any JSON object."""
    standby: bool = False
    """Whether the member is on standby, and so never leads."""
    is_in_election: bool = True
    """Whether the member takes part in elections. In a group without a leader, no member does."""
    machine: str = ""
    """The name of the member's machine."""
    boot: str = ""
    """The identifier of the machine's boot in which the process runs."""
    process: ProcessId = _NO_PROCESS
    since: float = 0.0
    """The time at which the member joined, in seconds since the epoch."""
    services: tuple[Location, ...] = ()
    """The locations at which the member serves. They are registered for the balancer while it is a member."""
    daemon_address: str = ""
    """The address at which the member's peers daemon accepts messages from other hosts, or empty if none."""
    cluster: str | None = None
    """The cluster that supervises the process, or empty if none does. It is None from a daemon of version 0.2."""
    agent: str = ""
    is_drained: bool = False
    """Whether the member's host is drained. It then leads only if no other member can."""

    @property
    def registered_services(self) -> tuple[Location, ...]:
        """The locations that are in discovery."""
        return () if self.is_drained else self.services

    @property
    def may_lead(self) -> bool:
        """Whether the member can be elected."""
        return self.is_in_election and not self.standby

    def is_same_process(self, other: PeerRecord) -> bool:
        """Return whether both records describe the same process."""
        return self.process == other.process and self.boot == other.boot


def encode_peer(peer: PeerRecord) -> str:
    """Return a member's record as the JSON text that is stored under its etcd key."""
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
    """Decode a member's record from the JSON text under its etcd key.

    Fields that are missing or unusable get their defaults.
    """
    try:
        found = json.loads(text)
    except (ValueError, RecursionError):
        found = None
    document = found if isinstance(found, dict) else {}

    def read_field(name: str, kind: type[_Value] | tuple[type[_Value], ...], default: _Value) -> _Value:
        given = document.get(name, default)
        return given if isinstance(given, kind) else default

    return PeerRecord(
        identifier=identifier,
        host=read_field("host", str, ""),
        port=read_field("port", int, 0),
        metadata=read_field("metadata", dict, {}),
        standby=read_field("standby", bool, False),  # noqa: FBT003 - a default
        is_in_election=read_field("votes", bool, True),  # noqa: FBT003 - a default
        machine=read_field("machine", str, ""),
        boot=read_field("boot", str, ""),
        process=ProcessId(pid=read_field("pid", int, 0), start_ticks=read_field("start", int, 0)),
        since=float(read_field("since", (int, float), 0.0)),
        services=tuple(
            location
            for key in read_field("drained" if "drained" in document else "services", list, [])
            if isinstance(key, str) and (location := store_keys.parse_location_key(key)) is not None
        ),
        daemon_address=read_field("link", str, ""),
        cluster=read_field("cluster", str, "") if "cluster" in document else None,
        agent=read_field("agent", str, ""),
        is_drained="drained" in document,
    )
