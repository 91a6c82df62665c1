"""The types of the JSON documents about groups that commands print. Within a schema version, fields are only added.

Only type checkers need this module: import it under `TYPE_CHECKING`.
"""

from collections.abc import Mapping, Sequence
from typing import Never, TypedDict

from quaestor_actors.cluster.snapshot import SpaceSnapshot
from quaestor_actors.util.json_types import JsonObject


class GroupMemberDocument(TypedDict):
    """A member of a group."""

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
    """A group with its members."""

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
    """One of the hosts that keep an etcd together."""

    host: str
    is_here: bool
    state: str | None
    since: str | None


class WaitingMemberDocument(TypedDict):
    """A local member that has not joined yet."""

    member: str
    pid: int


class GroupEtcdDocument(TypedDict):
    """An etcd of groups."""

    etcd: str
    trouble: str | None
    lease_s: float
    lease_left_s: float | None
    hosts: list[GroupEtcdHostDocument]
    waiting: list[WaitingMemberDocument]
    space: SpaceSnapshot | None


class PeersDocument(TypedDict):
    """The output of `quaestor peers`."""

    schemaVersion: int
    groups: list[GroupDocument]
    etcds: list[GroupEtcdDocument]


class GroupExplanationDocument(TypedDict):
    """The output of `quaestor explain` for a group. The fields about a member of a cluster are empty."""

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
