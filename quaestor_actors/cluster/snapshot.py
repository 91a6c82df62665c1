"""The types of the documents in which the peers daemon describes groups: docs/peers-protocol.md, "Read-only clients".

A field is `NotRequired` if a daemon of an earlier version omits it. Only type checkers need this module: import it
under `TYPE_CHECKING`.
"""

from typing import NotRequired, Required, TypedDict

from quaestor_actors.util.json_types import JsonObject


class PeerDocument(TypedDict):
    """A member of a group, as other members see it."""

    identifier: str
    host: str
    port: int
    metadata: JsonObject
    standby: bool
    machine: str
    pid: int
    since: float


class LeaderDocument(TypedDict):
    """The leader of a group."""

    identifier: str
    token: int


class ServiceDocument(TypedDict):
    """An entry of the message `services`."""

    service: str
    host: str
    port: int
    tls: bool
    scope: str
    member: str
    pid: int


class PeerSnapshot(PeerDocument):
    """A member of a group in the snapshot."""

    role: str
    """The value of a `PeerRole`. A later version may have more."""
    boot: NotRequired[str]
    is_here: bool


class LeaderSnapshot(LeaderDocument):
    """The leader of a group in the snapshot."""

    since: NotRequired[float | None]


class GroupSnapshot(TypedDict):
    """A group in the snapshot."""

    group: str
    leader: LeaderSnapshot | None
    why: str
    leader_changes: int
    messages: NotRequired[int]
    messages_failed: NotRequired[int]
    state_changes: NotRequired[int]
    peers: list[PeerSnapshot]


class WaitingPeerSnapshot(TypedDict):
    """A local member that has not joined yet."""

    group: str
    identifier: str
    pid: int


class EtcdHostSnapshot(TypedDict):
    """One of the hosts that keep an etcd together."""

    address: str
    is_here: bool
    state: str | None
    """The value of an `EtcdHostState`; None: it is not known yet."""
    since: float | None


class TlsSnapshot(TypedDict):
    """The files with which the daemon connects to an etcd."""

    ca: str | None
    cert: str | None
    key: str | None


class SpaceSnapshot(TypedDict):
    """The size and the quota of the database of an etcd that the daemon keeps."""

    size_bytes: int
    used_bytes: int
    quota_bytes: int
    has_alarm: bool


class StoreSnapshot(TypedDict):
    """An etcd that the daemon uses, with its groups."""

    etcd: str
    is_own: bool
    endpoints: list[str]
    hosts: NotRequired[list[EtcdHostSnapshot]]
    tls: TlsSnapshot | None
    space: NotRequired[SpaceSnapshot | None]
    user: NotRequired[str | None]
    password_file: NotRequired[str | None]
    offset: NotRequired[int]
    lease_s: float
    lease_left_s: float | None
    renewal_s: float
    trouble: str | None
    groups: list[GroupSnapshot]
    waiting: NotRequired[list[WaitingPeerSnapshot]]


class DaemonSnapshot(TypedDict, total=False):
    """The fields of `shown`: all groups in all etcds that the daemon uses. Without a daemon, there is only `stores`."""

    version: str
    code: tuple[str, int, int] | None
    """The fields of an `Installation`, as a JSON list."""
    pid: int
    stores: Required[list[StoreSnapshot]]
