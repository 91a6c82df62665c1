"""The types of the JSON documents in which the peers daemon describes its groups.

See docs/internals/peers-protocol.md, "Read-only clients".

A field is `NotRequired` if a daemon of an earlier version omits it. Only type checkers need this module: import it
under `TYPE_CHECKING`.
"""

from typing import NotRequired, Required, TypedDict

from quaestor_actors.util.json_types import JsonObject


class GroupMemberJson(TypedDict):
    """A member of a group, as other members see it."""

    identifier: str
    host: str
    port: int
    metadata: JsonObject
    standby: bool
    machine: str
    pid: int
    since: float


class GroupLeaderJson(TypedDict):
    identifier: str
    token: int


class MemberServiceJson(TypedDict):
    """A service of a group member, as listed in the daemon's message `services`."""

    service: str
    host: str
    port: int
    tls: bool
    scope: str
    member: str
    pid: int


class PeerSnapshot(GroupMemberJson):
    role: str
    """The member's role, as a value of `PeerRole`. A later version may have more values."""
    boot: NotRequired[str]
    is_here: bool


class LeaderSnapshot(GroupLeaderJson):
    since: NotRequired[float | None]


class GroupSnapshot(TypedDict):
    group: str
    leader: LeaderSnapshot | None
    why: str
    leader_changes: int
    messages: NotRequired[int]
    messages_failed: NotRequired[int]
    state_changes: NotRequired[int]
    peers: list[PeerSnapshot]


class WaitingPeerSnapshot(TypedDict):
    """A local process that is still waiting to join its group, in the peers daemon's snapshot."""

    group: str
    identifier: str
    pid: int


class EtcdHostSnapshot(TypedDict):
    address: str
    is_here: bool
    state: str | None
    """The host's state as a value of `EtcdHostState`, or None if it is not known yet."""
    since: float | None


class EtcdTlsSnapshot(TypedDict):
    """The paths of the TLS files with which the daemon connects to an etcd."""

    ca: str | None
    cert: str | None
    key: str | None


class EtcdSpaceSnapshot(TypedDict):
    size_bytes: int
    used_bytes: int
    quota_bytes: int
    has_alarm: bool


class DaemonEtcdSnapshot(TypedDict):
    """An etcd that the daemon uses, with its groups."""

    etcd: str
    is_own: bool
    endpoints: list[str]
    hosts: NotRequired[list[EtcdHostSnapshot]]
    tls: EtcdTlsSnapshot | None
    space: NotRequired[EtcdSpaceSnapshot | None]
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
    """The peers daemon's snapshot of all groups in all etcds that it uses.

    The daemon sends it in the message `shown`, as its answer to `show`. If no daemon runs, a snapshot has only the key
    `stores`.
    """

    version: str
    code: tuple[str, int, int] | None
    """The installed copy of this package that the daemon runs, as a list of the fields of `QuaestorInstallation`."""
    pid: int
    stores: Required[list[DaemonEtcdSnapshot]]
