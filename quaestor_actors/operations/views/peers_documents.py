"""The types of the JSON documents that commands print about peer groups.

Within a schema version, fields are only added.

Only type checkers need this module: import it under `TYPE_CHECKING`.
"""

from collections.abc import Mapping, Sequence
from typing import Never, TypedDict

from quaestor_actors.cluster.snapshot import EtcdSpaceSnapshot
from quaestor_actors.util.json_types import JsonObject


class GroupMemberDocument(TypedDict):
    """The JSON form of one member of a peer group."""

    member: str
    role: str
    since: str | None
    for_s: float | None
    joined: str | None
    machine: str
    pid: int | None
    host: str
    port: int
    metadata: JsonObject
    standby: bool
    is_here: bool


class GroupDocument(TypedDict):
    """The JSON form of a peer group with its members."""

    group: str
    leader: str | None
    token: int | None
    why: str
    leader_changes: int
    etcd: str
    trouble: str | None
    lease_s: float
    lease_left_s: float | None
    members: list[GroupMemberDocument]


class GroupEtcdHostDocument(TypedDict):
    """The JSON form of one of the hosts that jointly run the etcd of peer groups."""

    host: str
    is_here: bool
    state: str | None
    since: str | None


class MemberWaitingToJoinDocument(TypedDict):
    """The JSON form of a local member that is still waiting to join its group."""

    member: str
    pid: int


class GroupEtcdDocument(TypedDict):
    """The JSON form of the etcd that stores peer groups."""

    etcd: str
    trouble: str | None
    lease_s: float
    lease_left_s: float | None
    hosts: list[GroupEtcdHostDocument]
    waiting: list[MemberWaitingToJoinDocument]
    space: EtcdSpaceSnapshot | None


class PeersDocument(TypedDict):
    """The output of `quaestor peers`."""

    schemaVersion: int
    groups: list[GroupDocument]
    etcds: list[GroupEtcdDocument]


class GroupExplanationDocument(TypedDict):
    """The JSON output of `quaestor explain` for a peer group.

    It also has the keys of the output for a cluster's member, such as `agent` and `supervisor`, but they are empty.
    """

    schemaVersion: int
    cluster: str
    subject: str
    member: None
    process_started: None
    next: None
    agent: None
    members: list[Never]
    supervisor: None
    events: Sequence[Mapping[str, object]]
    advice: list[Never]
    output: list[Never]
    output_path: None
    group: GroupDocument
    peer: GroupMemberDocument | None
