"""A carrier: an actor whose process runs many other actors, because a process for each of them would take 8 MB.

Each carried actor has its own identity, incarnation, wakeups and descriptors. An exception ends that actor alone. Its
supervisor is still the one that created it, here the carrier's own parent, and it supervises a carried actor like any
other.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Hashable
from functools import partial
from typing import Any, TypeVar

from thespian.actors import ActorAddress, ThespianWatch

from quaestor_actors.actors.base import ProcessActor, TreeActor
from quaestor_actors.actors.messages.supervision import (
    ActorCrashed,
    ActorIdentity,
    ActorReady,
    ActorStopped,
    CarriedActorEnded,
    CarriedActorMessage,
    CarriedAddress,
    CreateCarriedActor,
    DiscardCarriedActor,
    StartCarrier,
    StopActor,
)
from quaestor_actors.adapters.machine import file_limit

Part = TypeVar("Part")


class CarriedActor(TreeActor):
    """An actor that shares the process of a carrier with other actors."""

    _carrier: Carrier

    def __init__(self) -> None:
        """Take no arguments. The first message brings them."""
        self._handlers_by_fd: dict[int, Callable[[], None]] = {}
        self._wake_keys: set[str] = set()

    def attach_to_carrier(self, carrier: Carrier, identity: ActorIdentity) -> None:
        """Attach this actor to a carrier, before the first message."""
        self._carrier = carrier
        self.begin(identity, carrier.parent)

    def send(self, target: ActorAddress | CarriedAddress, message: Any) -> None:
        """Send a message after the current handler, in a batch with those of other carried actors."""
        if isinstance(target, CarriedAddress):
            self._carrier.send(target, message)
        else:
            self._carrier.post(target, message)

    def flush(self) -> None:
        """Send the queued messages now instead of at the end of the current handler."""
        self._carrier.flush()

    def watch(self, descriptor: int, handler: Callable[[], None]) -> None:
        """Call the handler whenever the descriptor is readable."""
        self._handlers_by_fd[descriptor] = handler
        self._carrier.watch(descriptor, partial(self._carrier.handle_readable, self, handler))

    def unwatch(self, descriptor: int) -> None:
        """Stop watching a descriptor, before it is closed."""
        if self._handlers_by_fd.pop(descriptor, None) is not None:
            self._carrier.unwatch(descriptor)

    def wake_at(self, key: str, at: float | None) -> None:
        """Call `on_wake(key)` at this monotonic time instead of any earlier one for the key; None cancels it."""
        self._wake_keys.add(key)
        self._carrier.wake_at((self, key), at)

    def compute_once_per_handler(self, key: Hashable, compute: Callable[[], Any]) -> Any:
        """Return the result of a function, cached for all actors of this carrier during the current handler.

        Scanning the whole machine for each of hundreds of actors would take seconds.
        """
        return self._carrier.compute_once_per_handler(key, compute)

    def get_shared_part(self, factory: Callable[[Carrier], Part]) -> Part:
        """Return an object that all actors of this carrier share. The first request creates it."""
        return self._carrier.get_shared_part(factory)

    def end(self) -> None:
        """End this actor; the carrier and its other actors keep running."""
        self._carrier.discard(self)

    def release_resources(self) -> None:
        """Release the resources that the end of a process would release, such as descriptors and wakeups."""
        self.on_exit()
        for descriptor in list(self._handlers_by_fd):
            self.unwatch(descriptor)
        for key in self._wake_keys:
            self._carrier.wake_at((self, key), None)


class Carrier(ProcessActor):
    """An actor that runs other actors of any class in its process, at its parent's request."""

    def __init__(self) -> None:
        """Create the carrier without actors."""
        super().__init__()
        self._carried_actors: dict[str, CarriedActor] = {}
        self._actors_with_readable_fds: dict[CarriedActor, None] = {}
        """The actors that had a readable descriptor during the current handler."""
        self._handler_cache: dict[Hashable, Any] = {}
        self._shared_parts: dict[Callable[[Carrier], Any], Any] = {}

    @property
    def carried_actors(self) -> dict[str, CarriedActor]:
        """The actors that run here, by name."""
        return dict(self._carried_actors)

    def carries(self, actor: CarriedActor) -> bool:
        """Return whether an actor runs here."""
        return self._carried_actors.get(actor.identity.name) is actor

    def receiveMessage(self, message: Any, sender: ActorAddress) -> ThespianWatch | None:  # noqa: N802 - Thespian's name
        """Clear the handler cache, and handle one message or a batch of messages."""
        self._handler_cache.clear()
        return super().receiveMessage(message, sender)

    def receive(self, message: Any, sender: ActorAddress) -> None:
        """Handle messages of the parent, and pass on those to the carried actors."""
        match message:
            case StartCarrier():
                self.begin(message.identity, sender)
                file_limit.raise_open_file_limit()
                self.send(sender, ActorReady(identity=self.identity, pid=os.getpid()))
            case CreateCarriedActor():
                actor = message.actor_class()
                actor.attach_to_carrier(self, message.identity)
                self._carried_actors[message.identity.name] = actor
                self._run_for_actor(actor, partial(actor.receive, message.first_message, sender))
            case CarriedActorMessage():
                if (found := self._carried_actors.get(message.name)) is not None:
                    self._run_for_actor(found, partial(found.receive, message.message, sender))
            case DiscardCarriedActor(name=name, incarnation=incarnation):
                found = self._carried_actors.get(name)
                if found is not None and found.identity.incarnation == incarnation:
                    self.discard(found)
            case StopActor():
                self.send(self.parent, ActorStopped(identity=self.identity))
                self.end()
            case _:
                self.log.warning("unexpected message %s", type(message).__name__)

    def on_wake(self, key: Any) -> None:
        """Wake up a carried actor, or a shared part, whose key is the function to call."""
        if callable(key):
            key()
            return
        actor, own_key = key
        self._run_for_actor(actor, partial(actor.on_wake, own_key))

    def handle_readable(self, actor: CarriedActor, handler: Callable[[], None]) -> None:
        """Call the handler of a carried actor's descriptor."""
        self._actors_with_readable_fds[actor] = None
        self._run_for_actor(actor, handler)

    def on_descriptors_handled(self) -> None:
        """Let each actor decide on everything that happened to it at the same time."""
        actors, self._actors_with_readable_fds = self._actors_with_readable_fds, {}
        for actor in actors:
            self._run_for_actor(actor, actor.on_descriptors_handled)

    def compute_once_per_handler(self, key: Hashable, compute: Callable[[], Any]) -> Any:
        """Return the result of a function, cached by key during the current handler."""
        if key not in self._handler_cache:
            self._handler_cache[key] = compute()
        return self._handler_cache[key]

    def get_shared_part(self, factory: Callable[[Carrier], Part]) -> Part:
        """Return the shared object that this factory creates. It lasts as long as the carrier."""
        if factory not in self._shared_parts:
            self._shared_parts[factory] = factory(self)
        return self._shared_parts[factory]  # type: ignore[no-any-return]  # the key says what it is

    def discard(self, actor: CarriedActor) -> None:
        """End a carried actor, and report that to the parent."""
        if not self.carries(actor):
            return
        del self._carried_actors[actor.identity.name]
        try:
            actor.release_resources()
        except Exception:
            # The other actors keep running, and the next incarnation does not need what this one still holds.
            actor.log.exception("could not give everything back")
        self.post(self.parent, CarriedActorEnded(identity=actor.identity))

    def _run_for_actor(self, actor: CarriedActor, action: Callable[[], None]) -> None:
        """Run an action of a carried actor. An exception ends only that actor."""
        if not self.carries(actor):
            return
        try:
            action()
        except Exception as error:
            reason = actor.describe_exception(error)
            actor.log.exception("crashed: %s", reason)
            self.post(self.parent, ActorCrashed(identity=actor.identity, reason=reason))
            self.discard(actor)
