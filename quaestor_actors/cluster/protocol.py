"""The types of the messages between services and the peers daemon.

docs/internals/peers-protocol.md says what they mean. `MessageToDaemon` and `MessageFromDaemon` have their names.

Only type checkers need this module: import it under `TYPE_CHECKING`. The daemon treats what a service sends as a
`JsonObject` until it has validated it.
"""

from collections.abc import Mapping, Sequence
from typing import Literal, NotRequired, Required, TypeAlias, TypedDict, final

from quaestor_actors.cluster.snapshot import DaemonSnapshot, GroupLeaderJson, GroupMemberJson, MemberServiceJson
from quaestor_actors.util.json_types import Json, JsonObject

RefusalKind: TypeAlias = Literal["taken", "input", "etcd"]
FailureKind: TypeAlias = Literal[
    "not_leader", "input", "etcd", "timeout", "no_member", "failed", "lost", "changed", "gone", "absent", "cut", "left"
]
"""`absent` and `cut` are only used between daemons, and `left` only within the SDK."""


class EmptyFields(TypedDict):
    """The payload of a message that has no fields."""


class RequestIdField(TypedDict, total=False):
    """The `id` field of a request, which the answer repeats. The sender adds it last."""

    id: Json


class _MessageContent(TypedDict, total=False):
    body: str
    """The message's content as JSON text."""
    bytes: str
    """The message's binary content in base64."""


@final
class MessageContentFields(_MessageContent):
    """The content of a message between members, or of its answer."""


@final
class RequestFailedFields(RequestIdField):
    kind: FailureKind
    reason: str


MemberAnswerOrFailure: TypeAlias = MessageContentFields | RequestFailedFields


# Messages of the service


class ServiceEntryFields(TypedDict, total=False):
    service: Required[str]
    port: Required[int]
    host: str
    tls: bool
    scope: str


class JoinRequestEtcdFields(TypedDict, total=False):
    endpoints: Required[list[str]]
    user: str | None
    ca: str
    cert: str
    key: str
    password_file: str


class JoinRequestHostsFields(TypedDict):
    """The hosts of a multi-host etcd."""

    addresses: list[str]
    this: str | None


class MemberUpdateFields(TypedDict, total=False):
    metadata: JsonObject
    standby: bool


class JoinFields(MemberUpdateFields, total=False):
    """None means the default."""

    group: Required[str]
    identifier: str | None
    host: str | None
    port: int
    leader: bool
    serves: list[ServiceEntryFields | JsonObject]
    """A mapping given by the user is passed on unchecked."""
    lease_s: float
    etcd: JoinRequestEtcdFields | None
    hosts: JoinRequestHostsFields | None
    cookie_file: str | None
    member: str | None


class HandOverRequestFields(RequestIdField):
    """A command is no member, so it also sends the group's name in `group`, and who is asking in `by`."""

    to: str | None
    group: NotRequired[str]
    by: NotRequired[str]


class StopLeadingFields(TypedDict):
    """Both of `stop`, which tells a leader to end its term, and of its reply `stopped`."""

    token: int
    why: str


class ReadValueRequestFields(RequestIdField):
    key: str


class WriteValueRequestFields(ReadValueRequestFields):
    token: int
    value: str | None


class OneWayMessageFields(_MessageContent, RequestIdField):
    """The `id` is optional. The daemon replies with it only if the request fails."""

    to: str | None
    trace: NotRequired[Mapping[str, str]]


class AskMemberFields(OneWayMessageFields):
    key: str
    timeout_s: float
    until: float


class HandlerAnswerFields(_MessageContent, RequestIdField):
    """It has either content, or the `kind` and `reason` of a failure."""

    key: str
    kind: NotRequired[FailureKind]
    reason: NotRequired[str]


class SubscribeStateFields(RequestIdField):
    state: str
    since: int | None
    unsafe: bool


class GetStateFields(ReadValueRequestFields):
    state: str


class SetStateFields(RequestIdField):
    state: str
    values: Mapping[str, str | None]
    revisions: Mapping[str, int]
    token: int | None
    unsafe: bool


RequestName: TypeAlias = Literal["hand_over", "read", "write", "ask", "follow", "get", "set"]
"""The names of the requests that the daemon answers with the request's id."""
RequestFields: TypeAlias = (
    HandOverRequestFields
    | ReadValueRequestFields
    | WriteValueRequestFields
    | AskMemberFields
    | SubscribeStateFields
    | GetStateFields
    | SetStateFields
)


class MessageToDaemon(TypedDict, total=False):
    """A message from a service or a command to the peers daemon. It usually has one key."""

    join: JoinFields
    alive: EmptyFields
    change: MemberUpdateFields
    hand_over: HandOverRequestFields
    stopped: StopLeadingFields
    write: WriteValueRequestFields
    read: ReadValueRequestFields
    leave: EmptyFields
    ask: AskMemberFields
    tell: OneWayMessageFields
    answer: HandlerAnswerFields
    follow: SubscribeStateFields
    forget: RequestIdField
    get: GetStateFields
    set: SetStateFields
    show: EmptyFields
    services: EmptyFields


# Messages of the daemon


class JoinConfirmedFields(TypedDict):
    group: str
    identifier: str
    peers: list[GroupMemberJson]
    leader: GroupLeaderJson | None
    etcd: str
    knows: NotRequired[Sequence[str]]
    """The protocol features that the daemon supports. An earlier version names none."""


class JoinRefusedFields(TypedDict):
    kind: RefusalKind
    reason: str


class DepartedMemberFields(TypedDict):
    identifier: str
    why: str


class GroupUpdateFields(TypedDict):
    changed: list[GroupMemberJson]
    gone: list[DepartedMemberFields]
    leader: GroupLeaderJson | None
    why: str


class LeaderTermFields(TypedDict):
    token: int | None
    until: float


@final
class WriteSucceededFields(RequestIdField):
    revision: int


class ValueReplyFields(RequestIdField):
    value: NotRequired[str | None]
    revision: int


class AskReplyFields(_MessageContent, RequestIdField):
    """The fields of the message `answered`, which brings another member's answer to an `ask`."""


class IncomingMessageFields(_MessageContent):
    key: str | None
    """The key that identifies a request across retries, or None if the message needs no answer."""
    sender: str
    trace: NotRequired[Mapping[str, str]]
    is_repeat: bool
    timeout_s: float
    until: float
    to_leader: bool


class StateEntryFields(TypedDict):
    """An entry without `value` was deleted."""

    key: str
    revision: int
    value: NotRequired[str]


class StateUpdateFields(RequestIdField):
    revision: int
    entries: list[StateEntryFields]
    is_whole: bool
    has_more: bool


class HandOverDoneFields(RequestIdField, total=False):
    """`to` is missing if the leader's own work has asked: the SDK then creates this reply, and does not wait."""

    to: str


class OutageReportFields(RequestIdField):
    """The fields of the two messages with which the peers daemon reports the start or end of an outage.

    `stale` concerns one subscription to a shared state, and has its request id. `trouble` concerns etcd as a whole, and
    has no id.
    """

    reason: str | None
    """The reason for the outage, or None when it is over."""


class MessageFromDaemon(TypedDict, total=False):
    """A message from the peers daemon to a service or a command. It usually has one key."""

    joined: JoinConfirmedFields
    refused: JoinRefusedFields
    group: GroupUpdateFields
    leads: LeaderTermFields
    stop: StopLeadingFields
    written: WriteSucceededFields
    value: ValueReplyFields
    answered: AskReplyFields
    message: IncomingMessageFields
    state: StateUpdateFields
    handed: HandOverDoneFields
    failed: RequestFailedFields
    stale: OutageReportFields
    trouble: OutageReportFields
    left: EmptyFields
    shown: DaemonSnapshot
    services: list[MemberServiceJson]
