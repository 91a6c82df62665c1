"""The types of the messages between the peers daemons of two hosts.

Only type checkers need this module: import it under `TYPE_CHECKING`.
"""

from collections.abc import Awaitable, Callable, Mapping
from typing import Literal, TypeAlias, TypedDict

from quaestor_actors.cluster.protocol import EmptyFields, MemberAnswer, TellFields
from quaestor_actors.util.json_types import JsonObject


class PeerEnvelope(TellFields):
    """A message between two group members, with the fields that the peers daemons need to route it."""

    key: str | None
    """The key that identifies a request across retries, or None if the message needs no answer."""
    timeout_s: float
    until: float
    is_repeat: bool
    group: str
    sender: str


class DeliverQuestion(PeerEnvelope):
    """A request to deliver a message to one specific group member."""

    receiver: str
    process: list[str | int]
    """The boot id, the pid and the start time of the receiver's process."""


class AdmitQuestion(TypedDict):
    """The request of a host without data to become a member of etcd."""

    url: str
    name: str
    ticket: str


class AdmitAnswer(TypedDict, total=False):
    """The response to a host's request to become a member of etcd.

    It has the new membership as `cluster` and `member`, or else the `reason` for the refusal.
    """

    cluster: str
    member: str
    reason: str


class DefragmentQuestion(TypedDict):
    """The request to another host to defragment its etcd database if needed."""

    is_quiet: bool


class DefragmentAnswer(TypedDict, total=False):
    """The result of defragmenting another host's etcd database. It is empty after a failure."""

    has_room: bool


DeliverHandler: TypeAlias = Callable[[DeliverQuestion], Awaitable[MemberAnswer]]
QuestionName: TypeAlias = Literal["Deliver", "Hello", "Admit", "Defragment"]


class LinkHandlers(TypedDict, total=False):
    """The handler for each kind of request from the peers daemon of another host.

    Each handler also gets `until`, which is the sender's deadline by this host's clock.
    """

    Deliver: DeliverHandler
    Hello: Callable[[EmptyFields], Awaitable[Mapping[str, object]]]
    Admit: Callable[[AdmitQuestion], Awaitable[AdmitAnswer]]
    Defragment: Callable[[DefragmentQuestion], Awaitable[DefragmentAnswer]]


class GreetingFrame(TypedDict):
    """The first message on a stream between two hosts, in which the server sends its clock."""

    clock: float


class QuestionFrame(TypedDict):
    """A numbered request on the stream between the peers daemons of two hosts."""

    number: int
    name: QuestionName
    message: Mapping[str, object]
    until: float


class AnswerFrame(TypedDict):
    """A response on the stream between two hosts, with the number of its request."""

    number: int
    answer: JsonObject
