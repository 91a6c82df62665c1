"""The carrier, an actor that runs many other actors in its process to save 8 MB of memory for each.

Each carried actor has its own identity, incarnation, timers and file descriptors, and an exception ends only that
actor. The carrier does not supervise these actors: its parent creates them, and supervises them like any other child.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Mapping
from functools import partial
from types import MappingProxyType
from typing import Any, TypeVar

from thespian.actors import ActorAddress, ThespianWatch

from quaestor_actors.actors.base import ProcessActor, TreeActor
from quaestor_actors.actors.messages.supervision import (
    ActorCrashed,
    ActorIdentity,
    CarriedActorAddress,
    CarriedActorEnded,
    CarriedActorMessage,
    CreateCarriedActor,
    DiscardCarriedActor,
    StartCarrier,
    StopActor,
)
from quaestor_actors.actors.wakeups import CallWith
from quaestor_actors.adapters.machine import file_limit

SingletonT = TypeVar("SingletonT")


class CarriedActor(TreeActor):
    """An actor that shares the process of a carrier with other actors."""

    _carrier: Carrier

    def __init__(self) -> None:
        """Create the actor without an identity.

        Its arguments arrive in the first message.
        """
        self._handlers_by_fd: dict[int, Callable[[], None]] = {}
        self._timer_callbacks: set[Callable[[], object]] = set()
        self._releases: dict[Hashable, Callable[[], None]] = {}

    def attach_to_carrier(self, carrier: Carrier, identity: ActorIdentity) -> None:
        """Attach this actor to a carrier, before the first message."""
        self._carrier = carrier
        self.begin(identity, carrier.parent)

    def send(self, target: ActorAddress | CarriedActorAddress, message: Any) -> None:
        """Queue a message, which the carrier sends in a batch after the current handler returns."""
        self._carrier.queue_message_for_batch(target, message)

    def flush_messages(self) -> None:
        """Send the queued messages now instead of at the end of the current handler."""
        self._carrier.flush_messages()

    def watch(self, descriptor: int, handler: Callable[[], None]) -> None:
        """Call the handler whenever the descriptor is readable."""
        self._handlers_by_fd[descriptor] = handler
        self._carrier.watch(descriptor, partial(self._carrier.run_descriptor_handler, self, handler))

    def unwatch(self, descriptor: int) -> None:
        """Stop watching a descriptor, before it is closed."""
        if self._handlers_by_fd.pop(descriptor, None) is not None:
            self._carrier.unwatch(descriptor)

    def call_at(self, callback: Callable[[], object], at: float | None) -> None:
        """Have a function called at a monotonic time, or cancel the call if the time is None."""
        if self._carrier.is_running_actor(self):
            self._timer_callbacks.add(callback)
            self._carrier.call_at(CallWith(self._run_timer, callback), at)

    def _run_timer(self, callback: Callable[[], None]) -> None:
        self._carrier.run_for_actor(self, callback)

    def hold(self, key: Hashable, release: Callable[[], None]) -> None:
        """Register something that must not outlive this actor, such as its entry in a table of a shared part.

        `release` is called once: by `release(key)`, or when the actor ends. The key must not be held already.
        """
        if self._carrier.is_running_actor(self):
            self._releases[key] = release
        else:
            release()

    def release(self, key: Hashable) -> None:
        """Release what this actor holds under a key, if anything."""
        if (release := self._releases.pop(key, None)) is not None:
            release()

    def cache_result_during_message(self, key: Hashable, compute: Callable[[], Any]) -> Any:
        """Return a function's result, cached for all actors of the carrier while it handles one message.

        Scanning the whole machine for each of hundreds of actors would take seconds.
        """
        return self._carrier.cache_result_during_message(key, compute)

    def get_shared_part(self, factory: Callable[[Carrier], SingletonT]) -> SingletonT:
        """Return an object that all actors of this carrier share, creating it on first use."""
        return self._carrier.get_shared_part(factory)

    def end(self) -> None:
        """End this actor; the carrier and its other actors keep running."""
        self._carrier.end_carried_actor(self)

    def release_resources(self) -> None:
        """Release this actor's file descriptors, timers and other resources.

        For an actor with its own process, the end of the process does that.
        """
        try:
            self.on_exit()
        finally:
            for descriptor in list(self._handlers_by_fd):
                self.unwatch(descriptor)
            for callback in self._timer_callbacks:
                self._carrier.call_at(CallWith(self._run_timer, callback), None)
            while self._releases:
                self._releases.popitem()[1]()


class Carrier(ProcessActor):
    """An actor that runs other actors of any class in its process, at its parent's request."""

    def __init__(self) -> None:
        """Create the carrier without actors."""
        super().__init__()
        self._carried_actors: dict[str, CarriedActor] = {}
        self._actors_with_readable_fds: dict[CarriedActor, None] = {}
        """The actors that had a readable descriptor during the current handler."""
        self._ended_actors: list[CarriedActor] = []
        """The actors that have ended during the current message. Their handlers may still be running."""
        self._per_message_cache: dict[Hashable, Any] = {}
        self._singletons_by_factory: dict[Callable[[Carrier], Any], Any] = {}

    @property
    def carried_actors(self) -> Mapping[str, CarriedActor]:
        """The actors that run in this carrier, by name."""
        return MappingProxyType(self._carried_actors)

    def is_running_actor(self, actor: CarriedActor) -> bool:
        """Return whether an actor runs in this carrier."""
        return self._carried_actors.get(actor.identity.name) is actor

    def receiveMessage(self, message: Any, sender: ActorAddress) -> ThespianWatch | None:  # noqa: N802 - Thespian's name
        """Handle one message or batch from Thespian, starting with an empty cache of computed results."""
        self._per_message_cache.clear()
        return super().receiveMessage(message, sender)

    def receive(self, message: Any, sender: ActorAddress) -> None:
        """Handle the parent's requests, and forward the messages that are addressed to carried actors."""
        match message:
            case StartCarrier():
                self.begin(message.identity, sender)
                file_limit.raise_open_file_limit()
                self.report_ready()
            case CreateCarriedActor():
                actor = message.actor_class()
                actor.attach_to_carrier(self, message.identity)
                self._carried_actors[message.identity.name] = actor
                self.run_for_actor(actor, partial(actor.receive, message.first_message, sender))
            case CarriedActorMessage():
                if (found := self._carried_actors.get(message.name)) is not None:
                    self.run_for_actor(found, partial(found.receive, message.message, sender))
            case DiscardCarriedActor(name=name, incarnation=incarnation):
                found = self._carried_actors.get(name)
                if found is not None and found.identity.incarnation == incarnation:
                    self.end_carried_actor(found)
            case StopActor():
                self.finish()
            case _:
                self.log.warning("unexpected message %s", type(message).__name__)

    def run_descriptor_handler(self, actor: CarriedActor, handler: Callable[[], None]) -> None:
        """Call a carried actor's handler for a readable file descriptor."""
        self._actors_with_readable_fds[actor] = None
        self.run_for_actor(actor, handler)

    def on_descriptors_handled(self) -> None:
        """Notify each actor that had a readable file descriptor that all its handlers have run.

        The actor can then decide on everything that happened to it at the same time.
        """
        actors, self._actors_with_readable_fds = self._actors_with_readable_fds, {}
        for actor in actors:
            self.run_for_actor(actor, actor.on_descriptors_handled)

    def on_messages_handled(self) -> None:
        """Free the ended actors. Their parts refer back to them, and a full garbage collection is rare and slow."""
        while self._ended_actors:
            actor = self._ended_actors.pop()
            actor.__dict__ = {"identity": actor.identity}

    def cache_result_during_message(self, key: Hashable, compute: Callable[[], Any]) -> Any:
        """Return a function's result, cached by key while the carrier handles the current message."""
        if key not in self._per_message_cache:
            self._per_message_cache[key] = compute()
        return self._per_message_cache[key]

    def get_shared_part(self, factory: Callable[[Carrier], SingletonT]) -> SingletonT:
        """Return the shared object that a factory creates, calling the factory on first use.

        The object lasts as long as the carrier.
        """
        if factory not in self._singletons_by_factory:
            self._singletons_by_factory[factory] = factory(self)
        return self._singletons_by_factory[factory]  # type: ignore[no-any-return]  # the key says what it is

    def end_carried_actor(self, actor: CarriedActor) -> None:
        """End a carried actor, and report that to the parent."""
        if not self.is_running_actor(actor):
            return
        del self._carried_actors[actor.identity.name]
        self._ended_actors.append(actor)
        try:
            actor.release_resources()
        except Exception:
            # The other actors keep running, and the next incarnation does not need what this one still holds.
            actor.log.exception("could not give everything back")
        self.queue_message_for_batch(self.parent, CarriedActorEnded(identity=actor.identity))

    def run_for_actor(self, actor: CarriedActor, action: Callable[[], None]) -> None:
        """Run a function for a carried actor, so that an exception ends only that actor."""
        if not self.is_running_actor(actor):
            return
        try:
            action()
        except Exception as error:
            reason = actor.describe_exception(error)
            actor.log.exception("crashed: %s", reason)
            self.queue_message_for_batch(self.parent, ActorCrashed(identity=actor.identity, reason=reason))
            self.end_carried_actor(actor)
