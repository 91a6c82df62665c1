"""Messages between every actor and the supervisor that created it, its parent."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from thespian.actors import ActorAddress


@dataclass(frozen=True, slots=True, kw_only=True)
class ActorIdentity:
    """The identity of an actor. It is part of the first message that the actor gets."""

    cluster: str
    name: str
    incarnation: int
    log_level: str = "info"


@dataclass(frozen=True, slots=True, kw_only=True)
class ActorReady:
    """To the parent: this actor works."""

    identity: ActorIdentity
    pid: int


@dataclass(frozen=True, slots=True, kw_only=True)
class PortReported:
    """To the parent: whether this actor can listen on its port."""

    name: str
    """The name of the actor."""
    address: str
    """The URL at which the actor answers."""
    error: str
    """The reason why the actor cannot listen; empty if it can."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ActorCrashed:
    """To the parent: an unexpected exception ends this actor."""

    identity: ActorIdentity
    reason: str
    """A readable one-line description of the exception."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StopActor:
    """From the parent: stop everything that you supervise, then answer with `ActorStopped`."""

    force: bool = False
    is_leaving: bool = False
    """Whether the actor will not be started again. It then also ends processes that would outlive the cluster."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ActorStopped:
    """To the parent: everything that this actor supervised has stopped; its own process ends now."""

    identity: ActorIdentity


@dataclass(frozen=True, slots=True, kw_only=True)
class SetLogLevel:
    """From the parent: log at this level, and pass it on to your children."""

    level: str


@dataclass(frozen=True, slots=True)
class LivenessCheck:
    """From the parent: answer with `LivenessReply` to show that you still handle messages."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LivenessReply:
    """To the parent: this actor handles its messages."""

    identity: ActorIdentity


@dataclass(frozen=True, slots=True, kw_only=True)
class MessageBatch:
    """A batch of messages that travel together. The receiver handles them one after the other."""

    messages: tuple[Any, ...]


# Between a carrier and others


@dataclass(frozen=True, slots=True, kw_only=True)
class CarriedAddress:
    """The address of an actor that a carrier runs."""

    process: ActorAddress
    """The carrier's address."""
    name: str


@dataclass(frozen=True, slots=True, kw_only=True)
class StartCarrier:
    """From the parent: begin, without any actors."""

    identity: ActorIdentity


@dataclass(frozen=True, slots=True, kw_only=True)
class CreateCarriedActor:
    """From the parent: create an actor in your process, and give it its first message."""

    identity: ActorIdentity
    actor_class: type[Any]
    first_message: Any


@dataclass(frozen=True, slots=True, kw_only=True)
class CarriedActorMessage:
    """To a carrier: a message for one of its actors. It is dropped if that actor has ended."""

    name: str
    message: Any


@dataclass(frozen=True, slots=True, kw_only=True)
class DiscardCarriedActor:
    """From the parent: end an actor without its help."""

    name: str
    incarnation: int


@dataclass(frozen=True, slots=True, kw_only=True)
class CarriedActorEnded:
    """To the parent: a carried actor has ended."""

    identity: ActorIdentity
