"""Messages between every actor and the supervisor that created it, its parent."""

from __future__ import annotations

from typing import Any

from thespian.actors import ActorAddress

from quaestor_actors.util.data_classes import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class ActorIdentity:
    cluster: str
    name: str
    incarnation: int
    log_level: str = "info"


@dataclass(frozen=True, slots=True, kw_only=True)
class ActorReady:
    identity: ActorIdentity
    pid: int


@dataclass(frozen=True, slots=True, kw_only=True)
class ListenStatusReported:
    name: str
    address: str
    """A URL."""
    error: str
    """Why the actor cannot listen, or empty if it can."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ActorCrashed:
    identity: ActorIdentity
    reason: str


@dataclass(frozen=True, slots=True, kw_only=True)
class StopActor:
    """The actor stops all that it supervises, answers with `ActorStopped`, and exits."""

    force: bool = False
    is_removed: bool = False
    """It never comes back, so it also stops the members that would outlive the cluster."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ActorStopped:
    identity: ActorIdentity


@dataclass(frozen=True, slots=True, kw_only=True)
class SetLogLevel:
    level: str


@dataclass(frozen=True, slots=True)
class LivenessCheck:
    """Answered with `LivenessReply`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LivenessReply:
    identity: ActorIdentity


@dataclass(frozen=True, slots=True, kw_only=True)
class MessageBatch:
    messages: tuple[Any, ...]


# Between a carrier and others


@dataclass(frozen=True, slots=True, kw_only=True)
class CarriedActorAddress:
    carrier_address: ActorAddress
    name: str


@dataclass(frozen=True, slots=True, kw_only=True)
class StartCarrier:
    identity: ActorIdentity


@dataclass(frozen=True, slots=True, kw_only=True)
class CreateCarriedActor:
    identity: ActorIdentity
    actor_class: type[Any]
    first_message: Any


@dataclass(frozen=True, slots=True, kw_only=True)
class CarriedActorMessage:
    """It is dropped if that actor has ended."""

    name: str
    message: Any


@dataclass(frozen=True, slots=True, kw_only=True)
class DiscardCarriedActor:
    """Ends it at once, without a stop."""

    name: str
    incarnation: int


@dataclass(frozen=True, slots=True, kw_only=True)
class CarriedActorEnded:
    identity: ActorIdentity
