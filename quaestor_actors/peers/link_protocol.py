"""The types of the messages between the peers daemons of two hosts.

Only type checkers need this module: import it under `TYPE_CHECKING`.
"""

from collections.abc import Awaitable, Callable, Mapping
from typing import Literal, TypeAlias, TypedDict

from quaestor_actors.cluster.protocol import EmptyFields, MemberAnswer, TellFields
from quaestor_actors.util.json_types import JsonObject


class PeerEnvelope(TellFields):
    """A message between members while the daemons carry it."""

    key: str | None
    """The key of a question; None: the message needs no answer."""
    timeout_s: float
    until: float
    is_repeat: bool
    group: str
    sender: str


class DeliverQuestion(PeerEnvelope):
    """A message whose receiver has been selected."""

    receiver: str
    process: list[str | int]
    """The boot id, the pid and the start time of the receiver's process."""


class AdmitQuestion(TypedDict):
    """The request of a host without data to become a member of etcd."""

    url: str
    name: str
    ticket: str


class AdmitAnswer(TypedDict, total=False):
    """The new membership as `cluster` and `member`, or else the `reason` for the refusal."""

    cluster: str
    member: str
    reason: str


class DefragmentQuestion(TypedDict):
    """The request to defragment etcd's file if it needs that."""

    is_quiet: bool


class DefragmentAnswer(TypedDict, total=False):
    """The outcome of a defragmentation; empty: it has failed."""

    has_room: bool


DeliverHandler: TypeAlias = Callable[[DeliverQuestion], Awaitable[MemberAnswer]]
QuestionName: TypeAlias = Literal["Deliver", "Hello", "Admit", "Defragment"]


class LinkHandlers(TypedDict, total=False):
    """The function that answers each question. Each also gets `until`: the asker's deadline, by this host's clock."""

    Deliver: DeliverHandler
    Hello: Callable[[EmptyFields], Awaitable[Mapping[str, object]]]
    Admit: Callable[[AdmitQuestion], Awaitable[AdmitAnswer]]
    Defragment: Callable[[DefragmentQuestion], Awaitable[DefragmentAnswer]]


class GreetingFrame(TypedDict):
    """The first message on a stream, from the host that answers."""

    clock: float


class QuestionFrame(TypedDict):
    """A question on a stream."""

    number: int
    name: QuestionName
    message: Mapping[str, object]
    until: float


class AnswerFrame(TypedDict):
    """An answer on a stream, with the number of its question."""

    number: int
    answer: JsonObject
