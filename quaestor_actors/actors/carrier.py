"""A carrier: an actor whose process runs many other actors, because a process for each of them would take 8 MB.

Each carried actor has its own identity, incarnation, wakeups and descriptors. An exception ends that actor alone. Its
supervisor is still the one that created it, here the carrier's own parent, and decides about it as about any other.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Hashable
from functools import partial
from typing import Any, TypeVar

from thespian.actors import ActorAddress, ThespianWatch

from quaestor_actors.actors.base import ProcessActor, TreeActor
from quaestor_actors.actors.messages.supervision import (
    CarriedAddress,
    CarriedEnded,
    Carry,
    Crashed,
    Discard,
    Identity,
    Ready,
    StartCarrier,
    Stop,
    Stopped,
    ToCarried,
)
from quaestor_actors.adapters.machine import file_limit

Part = TypeVar("Part")


class CarriedActor(TreeActor):
    """An actor that runs beside others in the process of a carrier."""

    _carrier: Carrier

    def __init__(self) -> None:
        """Take no arguments. The first message brings them."""
        self._watched: dict[int, Callable[[], None]] = {}
        self._wake_keys: set[str] = set()

    def enter(self, carrier: Carrier, identity: Identity) -> None:
        """Take a place in the process of a carrier, before the first message."""
        self._carrier = carrier
        self.begin(identity, carrier.parent)

    def send(self, target: ActorAddress | CarriedAddress, message: Any) -> None:
        """Send a message after the present handler, together with those of other carried actors."""
        if isinstance(target, CarriedAddress):
            self._carrier.send(target, message)
        else:
            self._carrier.post(target, message)

    def flush(self) -> None:
        """Send at once what waits for the end of the present handler."""
        self._carrier.flush()

    def watch(self, descriptor: int, handler: Callable[[], None]) -> None:
        """Call the handler whenever the descriptor is readable."""
        self._watched[descriptor] = handler
        self._carrier.watch(descriptor, partial(self._carrier.handle_ready, self, handler))

    def unwatch(self, descriptor: int) -> None:
        """Stop watching a descriptor, before it is closed."""
        if self._watched.pop(descriptor, None) is not None:
            self._carrier.unwatch(descriptor)

    def wake_at(self, key: str, at: float | None) -> None:
        """Call `on_wake(key)` at this monotonic time instead of any earlier one for the key; None cancels it."""
        self._wake_keys.add(key)
        self._carrier.wake_at((self, key), at)

    def once_for_all(self, key: Hashable, find: Callable[[], Any]) -> Any:
        """Return what a function has found for the first actor of this carrier that asks in the present handler.

        Looking at the whole machine for each of hundreds of actors would take seconds.
        """
        return self._carrier.once_for_all(key, find)

    def shared(self, make: Callable[[Carrier], Part]) -> Part:
        """Return the part that all actors of this carrier share. The first one that asks for it makes it."""
        return self._carrier.shared(make)

    def end(self) -> None:
        """End this actor; the carrier and the others go on."""
        self._carrier.discard(self)

    def release(self) -> None:
        """Give back everything that the end of a process would give back."""
        self.on_exit()
        for descriptor in list(self._watched):
            self.unwatch(descriptor)
        for key in self._wake_keys:
            self._carrier.wake_at((self, key), None)


class Carrier(ProcessActor):
    """Runs actors of any class, as its parent asks for them."""

    def __init__(self) -> None:
        """Begin without any."""
        super().__init__()
        self._carried: dict[str, CarriedActor] = {}
        self._had_ready: dict[CarriedActor, None] = {}
        """The actors of which a descriptor was readable in the present handler."""
        self._found: dict[Hashable, Any] = {}
        self._shared: dict[Callable[[Carrier], Any], Any] = {}

    @property
    def carried(self) -> dict[str, CarriedActor]:
        """The actors that run here, by name."""
        return dict(self._carried)

    def carries(self, actor: CarriedActor) -> bool:
        """Return whether an actor runs here."""
        return self._carried.get(actor.identity.name) is actor

    def receiveMessage(self, message: Any, sender: ActorAddress) -> ThespianWatch | None:  # noqa: N802 - Thespian's name
        """Handle one message, or several that came together."""
        self._found.clear()
        return super().receiveMessage(message, sender)

    def receive(self, message: Any, sender: ActorAddress) -> None:
        """Handle messages of the parent, and pass on those to the carried actors."""
        match message:
            case StartCarrier():
                self.begin(message.identity, sender)
                file_limit.raise_limit()
                self.send(sender, Ready(identity=self.identity, pid=os.getpid()))
            case Carry():
                actor = message.actor_class()
                actor.enter(self, message.identity)
                self._carried[message.identity.name] = actor
                self._run(actor, partial(actor.receive, message.first_message, sender))
            case ToCarried():
                if (found := self._carried.get(message.name)) is not None:
                    self._run(found, partial(found.receive, message.message, sender))
            case Discard(name=name, incarnation=incarnation):
                found = self._carried.get(name)
                if found is not None and found.identity.incarnation == incarnation:
                    self.discard(found)
            case Stop():
                self.send(self.parent, Stopped(identity=self.identity))
                self.end()
            case _:
                self.log.warning("unexpected message %s", type(message).__name__)

    def on_wake(self, key: Any) -> None:
        """Wake up a carried actor, or a part that they share: its key is the function to call."""
        if callable(key):
            key()
            return
        actor, own_key = key
        self._run(actor, partial(actor.on_wake, own_key))

    def handle_ready(self, actor: CarriedActor, handler: Callable[[], None]) -> None:
        """Call the handler of a carried actor's descriptor."""
        self._had_ready[actor] = None
        self._run(actor, handler)

    def after_watch(self) -> None:
        """Let each actor decide on everything that happened to it at the same time."""
        had_ready, self._had_ready = self._had_ready, {}
        for actor in had_ready:
            self._run(actor, actor.after_watch)

    def once_for_all(self, key: Hashable, find: Callable[[], Any]) -> Any:
        """Return what a function finds, or has found already in the present handler."""
        if key not in self._found:
            self._found[key] = find()
        return self._found[key]

    def shared(self, make: Callable[[Carrier], Part]) -> Part:
        """Return the part of this kind, which lasts as long as the carrier."""
        if make not in self._shared:
            self._shared[make] = make(self)
        return self._shared[make]  # type: ignore[no-any-return]  # the key says what it is

    def discard(self, actor: CarriedActor) -> None:
        """End a carried actor, and report that to the parent."""
        if not self.carries(actor):
            return
        del self._carried[actor.identity.name]
        try:
            actor.release()
        except Exception:
            # The others go on, and a successor does not need what this one still holds.
            actor.log.exception("could not give everything back")
        self.post(self.parent, CarriedEnded(identity=actor.identity))

    def _run(self, actor: CarriedActor, action: Callable[[], None]) -> None:
        """Let a carried actor act. An exception ends that actor alone."""
        if not self.carries(actor):
            return
        try:
            action()
        except Exception as error:
            reason = actor.reason_of(error)
            actor.log.exception("crashed: %s", reason)
            self.post(self.parent, Crashed(identity=actor.identity, reason=reason))
            self.discard(actor)
