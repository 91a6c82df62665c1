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
    """The root's first message to the process of a user actor, with the actor's specification."""

    identity: ActorIdentity
    spec: ActorSpec
    name: str
    """The name by which others find the actor, which includes its host in a multi-host cluster."""


@dataclass(frozen=True, slots=True, kw_only=True)
class FindActor:
    """A request to a root for the address of a user actor on any host.

    Any program with the cookie may send it.
    """

    request_id: str
    name: str
    """The actor's name, with a host as in `Thermometer@a3`, or without one."""


@dataclass(frozen=True, slots=True, kw_only=True)
class FindActorOnOtherHosts:
    """A root's request that its hosts actor look for a user actor on the other hosts."""

    request_id: str
    name: str
    host: str
    """The host to ask, or empty to ask all other hosts."""


@dataclass(frozen=True, slots=True, kw_only=True)
class FindActorOnThisHost(WireMessage):
    """Another host's request that a root look for a user actor on its own host only."""

    request_id: str
    name: str
    """The actor's name, without a host."""


@dataclass(frozen=True, slots=True, kw_only=True)
class FindActorReply(WireMessage):
    """The address and availability of a user actor, in reply to `FindActor` or `FindActorOnThisHost`."""

    request_id: str
    name: str
    """The actor's name, with its host if there are several."""
    standing: ActorAvailability
    address: ActorAddress | None = None
    """The actor's address, or None if it is not running."""
    incarnation: int = 0
    """The current incarnation of the actor."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ActorEnvelope(WireMessage):
    """A pickled message for a user actor, with the names of its sender and recipient."""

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
    """The notice to a waiting program that a user actor has failed to handle its message."""

    request_id: str
    reason: str
    is_untouched: bool = False
    """Whether the actor has not begun to handle the message, so it can be sent to the next incarnation."""


def pack_message(message: Any) -> bytes:
    """Pickle a message for a user actor, and check its size.

    Raises:
        MessageError: the message cannot be pickled, or is too large.
    """
    try:
        payload = pickle.dumps(message)
    except Exception as error:  # the message's class may raise anything
        raise MessageError(f"a {type(message).__name__} cannot be pickled: {type(error).__name__}: {error}") from error
    if len(payload) > LARGEST_MESSAGE:
        raise MessageError(f"a message of {len(payload)} bytes is over the limit of {LARGEST_MESSAGE}")
    return payload


def unpack_message(payload: bytes) -> Any:
    """Unpickle a message for a user actor from the payload of an authenticated frame.

    Raises:
        MessageError: its class cannot be imported here, or differs.
    """
    try:
        return pickle.loads(payload)  # noqa: S301 - only a sender with the cookie can have sealed it
    except Exception as error:  # the message's class may raise anything
        raise MessageError(
            f"a message cannot be read ({type(error).__name__}: {error}); its class must be importable under the same "
            "name where the message arrives"
        ) from error
