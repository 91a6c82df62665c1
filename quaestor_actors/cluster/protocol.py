"""The types of the messages between services and the peers daemon. docs/peers-protocol.md says what they mean.

Only type checkers need this module: import it under `TYPE_CHECKING`. The daemon treats what a service sends as a
`JsonObject` until it has validated it.
"""

from collections.abc import Mapping, Sequence
from typing import Literal, NotRequired, Required, TypeAlias, TypedDict, final

from quaestor_actors.cluster.snapshot import DaemonSnapshot, LeaderDocument, PeerDocument, ServiceDocument
from quaestor_actors.util.json_types import Json, JsonObject

RefusalKind: TypeAlias = Literal["taken", "input", "etcd"]
FailureKind: TypeAlias = Literal[
    "not_leader", "input", "etcd", "timeout", "no_member", "failed", "lost", "changed", "gone", "absent", "cut", "left"
]
"""The kinds of failure. `absent` and `cut` stay between daemons, and `left` within the SDK."""


class EmptyFields(TypedDict):
    """The fields of a message that has none."""


class RequestIdField(TypedDict, total=False):
    """The id of a request, which its answer repeats. The sender adds it last."""

    id: Json


class _Content(TypedDict, total=False):
    body: str
    """The text of a JSON value."""
    bytes: str
    """Bytes in base64."""


@final
class ContentFields(_Content):
    """The content of a message between members, or of its answer."""


@final
class FailedFields(RequestIdField):
    """The fields of `failed`."""

    kind: FailureKind
    reason: str


MemberAnswer: TypeAlias = ContentFields | FailedFields
"""The outcome of a message to another member."""


# Messages of the service


class ServedFields(TypedDict, total=False):
    """An entry of `serves` in `join`."""

    service: Required[str]
    port: Required[int]
    host: str
    tls: bool
    scope: str


class JoinEtcdFields(TypedDict, total=False):
    """The field `etcd` of `join`."""

    endpoints: Required[list[str]]
    user: str | None
    ca: str
    cert: str
    key: str
    password_file: str


class JoinHostsFields(TypedDict):
    """The field `hosts` of `join`."""

    addresses: list[str]
    this: str | None


class ChangeFields(TypedDict, total=False):
    """The fields of `change`."""

    metadata: JsonObject
    standby: bool


class JoinFields(ChangeFields, total=False):
    """The fields of `join`. None stands for the default."""

    group: Required[str]
    identifier: str | None
    host: str | None
    port: int
    leader: bool
    serves: list[ServedFields | JsonObject]
    """The services. A mapping of the user is passed on unchecked."""
    lease_s: float
    etcd: JoinEtcdFields | None
    hosts: JoinHostsFields | None
    cookie_file: str | None
    member: str | None


class HandOverFields(RequestIdField):
    """The fields of `hand_over`. A command, which has not joined, adds `group` and `by`."""

    to: str | None
    group: NotRequired[str]
    by: NotRequired[str]


class StopFields(TypedDict):
    """The fields of `stop`, and of its answer `stopped`."""

    token: int
    why: str


class ReadFields(RequestIdField):
    """The fields of `read`."""

    key: str


class WriteFields(ReadFields):
    """The fields of `write`."""

    token: int
    value: str | None


class TellFields(_Content, RequestIdField):
    """The fields of `tell`. With an id, only a failure would repeat it."""

    to: str | None
    trace: NotRequired[Mapping[str, str]]


class AskFields(TellFields):
    """The fields of `ask`."""

    key: str
    timeout_s: float
    until: float


class AnswerFields(_Content, RequestIdField):
    """The fields of `answer`: content, or `kind` and `reason`."""

    key: str
    kind: NotRequired[FailureKind]
    reason: NotRequired[str]


class FollowFields(RequestIdField):
    """The fields of `follow`."""

    state: str
    since: int | None
    unsafe: bool


class GetFields(ReadFields):
    """The fields of `get`."""

    state: str


class SetFields(RequestIdField):
    """The fields of `set`."""

    state: str
    values: Mapping[str, str | None]
    revisions: Mapping[str, int]
    token: int | None
    unsafe: bool


RequestName: TypeAlias = Literal["hand_over", "read", "write", "ask", "follow", "get", "set"]
"""The messages of a member that get an answer with their id."""
RequestFields: TypeAlias = HandOverFields | ReadFields | WriteFields | AskFields | FollowFields | GetFields | SetFields


class ServiceMessage(TypedDict, total=False):
    """A line that a service or a command sends. It usually has one key."""

    join: JoinFields
    alive: EmptyFields
    change: ChangeFields
    hand_over: HandOverFields
    stopped: StopFields
    write: WriteFields
    read: ReadFields
    leave: EmptyFields
    ask: AskFields
    tell: TellFields
    answer: AnswerFields
    follow: FollowFields
    forget: RequestIdField
    get: GetFields
    set: SetFields
    show: EmptyFields
    services: EmptyFields


# Messages of the daemon


class JoinedFields(TypedDict):
    """The fields of `joined`."""

    group: str
    identifier: str
    peers: list[PeerDocument]
    leader: LeaderDocument | None
    etcd: str
    knows: NotRequired[Sequence[str]]
    """The abilities of the daemon. An earlier version names none."""


class RefusedFields(TypedDict):
    """The fields of `refused`."""

    kind: RefusalKind
    reason: str


class DepartureFields(TypedDict):
    """An entry of `gone` in `group`."""

    identifier: str
    why: str


class GroupFields(TypedDict):
    """The fields of `group`."""

    changed: list[PeerDocument]
    gone: list[DepartureFields]
    leader: LeaderDocument | None
    why: str


class LeadsFields(TypedDict):
    """The fields of `leads`."""

    token: int | None
    until: float


@final
class WrittenFields(RequestIdField):
    """The fields of `written`."""

    revision: int


class ValueFields(RequestIdField):
    """The fields of `value`."""

    value: NotRequired[str | None]
    revision: int


class AnsweredFields(_Content, RequestIdField):
    """The fields of `answered`."""


class MessageFields(_Content):
    """The fields of `message`."""

    key: str | None
    """The key of a question; None: the message needs no answer."""
    sender: str
    trace: NotRequired[Mapping[str, str]]
    is_repeat: bool
    timeout_s: float
    until: float
    to_leader: bool


class StateEntryFields(TypedDict):
    """An entry in `state`. One without `value` was deleted."""

    key: str
    revision: int
    value: NotRequired[str]


class StateFields(RequestIdField):
    """The fields of `state`."""

    revision: int
    entries: list[StateEntryFields]
    is_whole: bool
    has_more: bool


class HandedFields(RequestIdField, total=False):
    """The fields of `handed`. The SDK answers without `to` if the leader's own work has asked."""

    to: str


class OutageFields(RequestIdField):
    """The fields of `stale`, and without an id those of `trouble`."""

    reason: str | None
    """The reason for the outage; None: it is over."""


class DaemonMessage(TypedDict, total=False):
    """A line that the daemon sends. It usually has one key."""

    joined: JoinedFields
    refused: RefusedFields
    group: GroupFields
    leads: LeadsFields
    stop: StopFields
    written: WrittenFields
    value: ValueFields
    answered: AnsweredFields
    message: MessageFields
    state: StateFields
    handed: HandedFields
    failed: FailedFields
    stale: OutageFields
    trouble: OutageFields
    left: EmptyFields
    shown: DaemonSnapshot
    services: list[ServiceDocument]
