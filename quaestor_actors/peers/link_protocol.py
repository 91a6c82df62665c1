"""The types of the messages between the peers daemons of two hosts.

Only type checkers need this module: import it under `TYPE_CHECKING`.
"""

from collections.abc import Awaitable, Callable, Mapping
from typing import Literal, TypeAlias, TypedDict

from quaestor_actors.cluster.protocol import EmptyFields, MemberAnswerOrFailure, OneWayMessageFields
from quaestor_actors.util.json_types import JsonObject


class PeerEnvelope(OneWayMessageFields):
    """A message between two group members, with the fields that the peers daemons need to route it."""

    key: str | None
    """The key that identifies a request across retries, or None if the message needs no answer."""
    timeout_s: float
    until: float
    is_repeat: bool
    group: str
    sender: str


class DeliverRequest(PeerEnvelope):
    """A request to deliver a message to one specific group member."""

    receiver: str
    process: list[str | int]
    """The boot id, the pid and the start time of the receiver's process."""


class EtcdAdmissionRequest(TypedDict):
    """The request of a host without data to become a member of etcd."""

    url: str
    name: str


class EtcdAdmissionResponse(TypedDict, total=False):
    """The response to a host's request to become a member of etcd.

    If the host was added, `cluster` and `member` describe its new etcd membership. If it was refused, `reason` says
    why.
    """

    cluster: str
    member: str
    reason: str


class DefragmentRequest(TypedDict):
    """The request to another host to defragment its etcd database if needed."""

    is_quiet: bool


class DefragmentResponse(TypedDict, total=False):
    """The result of defragmenting another host's etcd database. It is empty after a failure."""

    has_room: bool


DeliverRequestHandler: TypeAlias = Callable[[DeliverRequest], Awaitable[MemberAnswerOrFailure]]
LinkRequestName: TypeAlias = Literal["Deliver", "Hello", "Admit", "Defragment"]


class LinkRequestHandlers(TypedDict, total=False):
    """The handler for each kind of request from the peers daemon of another host.

    Each handler also gets `until`, which is the sender's deadline by this host's clock.
    """

    Deliver: DeliverRequestHandler
    Hello: Callable[[EmptyFields], Awaitable[Mapping[str, object]]]
    Admit: Callable[[EtcdAdmissionRequest], Awaitable[EtcdAdmissionResponse]]
    Defragment: Callable[[DefragmentRequest], Awaitable[DefragmentResponse]]


class GreetingFrame(TypedDict):
    """The first message on a stream between two hosts, in which the server sends its current time."""

    clock: float


class RequestFrame(TypedDict):
    """A numbered request on the stream between the peers daemons of two hosts."""

    number: int
    name: LinkRequestName
    message: Mapping[str, object]
    until: float


class ResponseFrame(TypedDict):
    """A response on the stream between two hosts, with the number of its request."""

    number: int
    answer: JsonObject
