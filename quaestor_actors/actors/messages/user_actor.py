"""Messages to and from user actors, and requests for their addresses.

The content of a message is pickled separately and travels as bytes, so only its sender and its receiver need its class.
"""

from __future__ import annotations

import pickle
from dataclasses import field
from typing import TYPE_CHECKING, Any

from quaestor_actors.actor import LARGEST_MESSAGE
from quaestor_actors.core.wire_message import WireMessage
from quaestor_actors.errors import MessageError
from quaestor_actors.util.data_classes import dataclass

# Only for annotations: a program that asks an actor starts faster without them.
if TYPE_CHECKING:
    from thespian.actors import ActorAddress

    from quaestor_actors.actors.messages.supervision import ActorIdentity
    from quaestor_actors.core.hosts.finding import ActorAvailability
    from quaestor_actors.core.spec import ActorSpec


@dataclass(frozen=True, slots=True, kw_only=True)
class StartUserActor:
    identity: ActorIdentity
    spec: ActorSpec
    name: str
    """The name by which others find the actor, which includes its host in a multi-host cluster."""


@dataclass(frozen=True, slots=True, kw_only=True)
class FindActor:
    """Any program with the cookie may ask a root for a user actor on any host."""

    request_id: str
    name: str
    """The actor's name, with a host as in `Thermometer@a3`, or without one."""


@dataclass(frozen=True, slots=True, kw_only=True)
class FindActorOnOtherHosts:
    """From a root to its hosts actor."""

    request_id: str
    name: str
    host: str
    """The host to ask, or empty to ask all other hosts."""


@dataclass(frozen=True, slots=True, kw_only=True)
class FindActorOnThisHost(WireMessage):
    """From another host to a root."""

    request_id: str
    name: str
    """The actor's name, without a host."""


@dataclass(frozen=True, slots=True, kw_only=True)
class FindActorReply(WireMessage):
    request_id: str
    name: str
    """The actor's name, with its host if there are several."""
    standing: ActorAvailability
    address: ActorAddress | None = None
    """None unless it runs."""
    incarnation: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class ActorEnvelope(WireMessage):
    to: str
    payload: bytes = field(repr=False)
    sender: str = ""
    """The name of the sending actor, or empty if the sender is a program outside of the tree."""
    request_id: str = ""
    """The id of the request if a program waits for an answer, or empty otherwise."""
    is_told: bool = False
    """Whether the sender waits only for a confirmation of receipt, and not for an answer."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ActorAnswer(WireMessage):
    """A user actor's answer or confirmation of receipt, sent to the program that waits for it."""

    request_id: str
    payload: bytes = field(repr=False)


@dataclass(frozen=True, slots=True, kw_only=True)
class ActorMessageRefused(WireMessage):
    request_id: str
    reason: str
    is_untouched: bool = False
    """Whether the actor has not begun to handle the message, so it can be sent to the next incarnation."""


def pack_message(message: Any) -> bytes:
    """Raise `MessageError` if it cannot be pickled, or is too large."""
    try:
        payload = pickle.dumps(message)
    except Exception as error:  # the message's class may raise anything
        raise MessageError(f"a {type(message).__name__} cannot be pickled: {type(error).__name__}: {error}") from error
    if len(payload) > LARGEST_MESSAGE:
        raise MessageError(f"a message of {len(payload)} bytes is over the limit of {LARGEST_MESSAGE}")
    return payload


def unpack_message(payload: bytes) -> Any:
    """Take only the payload of an authenticated frame. Raise `MessageError` if its class is missing or differs."""
    try:
        return pickle.loads(payload)  # noqa: S301 - only a sender with the cookie can have sealed it
    except Exception as error:  # the message's class may raise anything
        raise MessageError(
            f"a message cannot be read ({type(error).__name__}: {error}); its class must be importable under the same "
            "name where the message arrives"
        ) from error
