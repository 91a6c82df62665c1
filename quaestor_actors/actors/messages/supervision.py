"""Messages between every actor and the supervisor that created it, its parent."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from thespian.actors import ActorAddress


@dataclass(frozen=True, slots=True, kw_only=True)
class Identity:
    """Which actor this is; part of the first message that an actor gets."""

    cluster: str
    name: str
    incarnation: int
    log_level: str = "info"


@dataclass(frozen=True, slots=True, kw_only=True)
class Ready:
    """To the parent: this actor works."""

    identity: Identity
    pid: int


@dataclass(frozen=True, slots=True, kw_only=True)
class PortReported:
    """To the parent: whether this actor can listen on its port."""

    name: str
    """Of the actor."""
    address: str
    """The URL at which it answers."""
    trouble: str
    """Why it cannot listen; empty if it can."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Crashed:
    """To the parent: an unexpected exception ends this actor."""

    identity: Identity
    reason: str
    """One line for people."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Stop:
    """From the parent: stop everything that you keep, then answer with Stopped."""

    force: bool = False
    leaving: bool = False
    """The actor will not be started again: it also ends the processes that would outlive the cluster."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Stopped:
    """To the parent: everything that this actor kept has stopped; its own process ends now."""

    identity: Identity


@dataclass(frozen=True, slots=True, kw_only=True)
class SetLogLevel:
    """From the parent: log at this level, and pass it on to your children."""

    level: str


@dataclass(frozen=True, slots=True)
class AskWhetherItWorks:
    """From the parent: answer with Works."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Works:
    """To the parent: this actor handles its messages."""

    identity: Identity


@dataclass(frozen=True, slots=True, kw_only=True)
class Several:
    """Messages that travel together. The receiver handles them one after the other."""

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

    identity: Identity


@dataclass(frozen=True, slots=True, kw_only=True)
class Carry:
    """From the parent: create an actor in your process, and give it its first message."""

    identity: Identity
    actor_class: type[Any]
    first_message: Any


@dataclass(frozen=True, slots=True, kw_only=True)
class ToCarried:
    """To a carrier: a message for one of its actors. It is dropped if that actor has ended."""

    name: str
    message: Any


@dataclass(frozen=True, slots=True, kw_only=True)
class Discard:
    """From the parent: end an actor without its help."""

    name: str
    incarnation: int


@dataclass(frozen=True, slots=True, kw_only=True)
class CarriedEnded:
    """To the parent: a carried actor has ended."""

    identity: Identity
