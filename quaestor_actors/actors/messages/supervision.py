"""Messages between every actor and the supervisor that created it, its parent."""

from __future__ import annotations

from typing import Any

from thespian.actors import ActorAddress

from quaestor_actors.util.data_classes import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class ActorIdentity:
    """The cluster, name, incarnation and log level of an actor, which it gets in its first message."""

    cluster: str
    name: str
    incarnation: int
    log_level: str = "info"


@dataclass(frozen=True, slots=True, kw_only=True)
class ActorReady:
    """An actor's notice to its parent that it has started and handles messages."""

    identity: ActorIdentity
    pid: int


@dataclass(frozen=True, slots=True, kw_only=True)
class ListenStatusReported:
    """An actor's report to its parent of whether it can listen on its port."""

    name: str
    """The name of the actor."""
    address: str
    """The URL at which the actor answers."""
    error: str
    """The reason why the actor cannot listen, or empty if it can."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ActorCrashed:
    """An actor's report to its parent that an unexpected exception is ending it."""

    identity: ActorIdentity
    reason: str
    """A readable one-line description of the exception."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StopActor:
    """A parent's request that an actor stop everything it supervises, and answer with `ActorStopped`."""

    force: bool = False
    is_removed_for_good: bool = False
    """Whether the actor will never be started again.

    In that case it also stops the members that are configured to keep running after the cluster stops.
    """


@dataclass(frozen=True, slots=True, kw_only=True)
class ActorStopped:
    """An actor's notice to its parent that everything it supervised has stopped, and that it now exits."""

    identity: ActorIdentity


@dataclass(frozen=True, slots=True, kw_only=True)
class SetLogLevel:
    """A parent's request that an actor and its children switch to a new log level."""

    level: str


@dataclass(frozen=True, slots=True)
class LivenessCheck:
    """A parent's check that an actor still handles messages, which it answers with `LivenessReply`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LivenessReply:
    """An actor's answer to its parent's `LivenessCheck`, which shows that it still handles messages."""

    identity: ActorIdentity


@dataclass(frozen=True, slots=True, kw_only=True)
class MessageBatch:
    """A batch of messages that travel together. The receiver handles them one after the other."""

    messages: tuple[Any, ...]


# Between a carrier and others


@dataclass(frozen=True, slots=True, kw_only=True)
class CarriedActorAddress:
    """The address of an actor that runs inside a carrier: the carrier's address and the actor's name."""

    carrier_address: ActorAddress
    """The carrier's address."""
    name: str


@dataclass(frozen=True, slots=True, kw_only=True)
class StartCarrier:
    """The parent's first message to a carrier, which starts without any actors."""

    identity: ActorIdentity


@dataclass(frozen=True, slots=True, kw_only=True)
class CreateCarriedActor:
    """The parent's request that a carrier create an actor, and deliver the actor's first message."""

    identity: ActorIdentity
    actor_class: type[Any]
    first_message: Any


@dataclass(frozen=True, slots=True, kw_only=True)
class CarriedActorMessage:
    """An envelope in which a carrier receives a message for one of its actors.

    It is dropped if that actor has ended.
    """

    name: str
    message: Any


@dataclass(frozen=True, slots=True, kw_only=True)
class DiscardCarriedActor:
    """The parent's request that a carrier end one of its actors at once, without a graceful stop."""

    name: str
    incarnation: int


@dataclass(frozen=True, slots=True, kw_only=True)
class CarriedActorEnded:
    """A carrier's notice to its parent that one of its actors has ended."""

    identity: ActorIdentity
