"""The carrier, an actor that runs many others in its process, to save 8 MB of memory for each.

Each carried actor has its own identity, timers and descriptors, and an exception ends only that actor. The carrier
does not supervise them: its parent does, like any other child.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable
from functools import partial
from typing import Any, TypeVar

from thespian.actors import ActorAddress, ThespianWatch

from quaestor_actors.actors.base import Callback, CallWith, ProcessActor, TreeActor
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
from quaestor_actors.adapters.machine import inheritance

PartT = TypeVar("PartT")


class Carrier(ProcessActor):
    def __init__(self) -> None:
        super().__init__()
        self.carried_actors: dict[str, CarriedActor] = {}
        self._woken: dict[CarriedActor, None] = {}
        """The actors with a readable descriptor during the current message."""
        self._ended: list[CarriedActor] = []
        """During the current message. Their handlers may still be running."""
        self._results: dict[Hashable, Any] = {}
        self._parts: dict[Callable[[Carrier], Any], Any] = {}

    def receiveMessage(self, message: Any, sender: ActorAddress) -> ThespianWatch | None:  # noqa: N802 - Thespian's name
        self._results.clear()
        return super().receiveMessage(message, sender)

    def receive(self, message: Any, sender: ActorAddress) -> None:
        match message:
            case StartCarrier():
                self.begin(message.identity, sender)
                inheritance.raise_open_file_limit()
                self.report_ready()
            case CreateCarriedActor():
                actor = message.actor_class()
                actor.attach(self, message.identity)
                self.carried_actors[message.identity.name] = actor
                self.run(actor, partial(actor.receive, message.first_message, sender))
            case CarriedActorMessage():
                if (found := self.carried_actors.get(message.name)) is not None:
                    self.run(found, partial(found.receive, message.message, sender))
            case DiscardCarriedActor():
                found = self.carried_actors.get(message.name)
                if found is not None and found.identity.incarnation == message.incarnation:
                    self.discard(found)
            case StopActor():
                self.finish()
            case _:
                self.log.warning("unexpected message %s", type(message).__name__)

    def carries(self, actor: CarriedActor) -> bool:
        return self.carried_actors.get(actor.identity.name) is actor

    def run(self, actor: CarriedActor, callback: Callback) -> None:
        """Call a function, so that an exception ends only this actor."""
        if not self.carries(actor):
            return
        try:
            callback()
        except Exception as error:
            reason = actor.describe_exception(error)
            actor.log.exception("crashed: %s", reason)
            self.send_batched(self.parent, ActorCrashed(identity=actor.identity, reason=reason))
            self.discard(actor)

    def discard(self, actor: CarriedActor) -> None:
        if not self.carries(actor):
            return
        del self.carried_actors[actor.identity.name]
        self._ended.append(actor)
        try:
            actor.release_resources()
        except Exception:
            # The other actors keep running, and the next incarnation does not need what this one still holds.
            actor.log.exception("could not give everything back")
        self.send_batched(self.parent, CarriedActorEnded(identity=actor.identity))

    def run_descriptor_handler(self, actor: CarriedActor, handler: Callable[[], None]) -> None:
        self._woken[actor] = None
        self.run(actor, handler)

    def on_descriptors_handled(self) -> None:
        woken, self._woken = self._woken, {}
        for actor in woken:
            self.run(actor, actor.on_descriptors_handled)

    def on_messages_handled(self) -> None:
        """Free the ended actors. Their parts refer back to them, and a full garbage collection is rare and slow."""
        while self._ended:
            actor = self._ended.pop()
            actor.__dict__ = {"identity": actor.identity}

    def cached(self, key: Hashable, compute: Callable[[], Any]) -> Any:
        """Share a result among all actors during this message. A scan for each of hundreds would take seconds."""
        if key not in self._results:
            self._results[key] = compute()
        return self._results[key]

    def get_shared_part(self, factory: Callable[[Carrier], PartT]) -> PartT:
        """Return the factory's one object, which is created on first use and lasts as long as the carrier."""
        if factory not in self._parts:
            self._parts[factory] = factory(self)
        return self._parts[factory]  # type: ignore[no-any-return]  # the key says what it is


class CarriedActor(TreeActor):
    _carrier: Carrier

    def __init__(self) -> None:
        self._handlers_by_fd: dict[int, Callable[[], None]] = {}
        self._timer_callbacks: set[Callback] = set()
        self._releases: dict[Hashable, Callable[[], None]] = {}

    def attach(self, carrier: Carrier, identity: ActorIdentity) -> None:
        self._carrier = carrier
        self.begin(identity, carrier.parent)

    def send(self, target: ActorAddress | CarriedActorAddress, message: Any) -> None:
        self._carrier.send_batched(target, message)

    def flush_messages(self) -> None:
        self._carrier.flush_messages()

    def watch(self, descriptor: int, handler: Callable[[], None]) -> None:
        self._handlers_by_fd[descriptor] = handler
        self._carrier.watch(descriptor, partial(self._carrier.run_descriptor_handler, self, handler))

    def unwatch(self, descriptor: int) -> None:
        if self._handlers_by_fd.pop(descriptor, None) is not None:
            self._carrier.unwatch(descriptor)

    def call_at(self, callback: Callback, at: float | None) -> None:
        if self._carrier.carries(self):
            self._timer_callbacks.add(callback)
            self._carrier.call_at(CallWith(self._run_timer, callback), at)

    def _run_timer(self, callback: Callback) -> None:
        self._carrier.run(self, callback)

    def hold(self, key: Hashable, release: Callable[[], None]) -> None:
        """Register something that must not outlive this actor, such as its entry in a table of a shared part.

        `release` is called once: by `release(key)`, or when the actor ends. The key must not be held already.
        """
        if self._carrier.carries(self):
            self._releases[key] = release
        else:
            release()

    def release(self, key: Hashable) -> None:
        if (release := self._releases.pop(key, None)) is not None:
            release()

    def cached(self, key: Hashable, compute: Callable[[], Any]) -> Any:
        return self._carrier.cached(key, compute)

    def get_shared_part(self, factory: Callable[[Carrier], PartT]) -> PartT:
        return self._carrier.get_shared_part(factory)

    def end(self) -> None:
        self._carrier.discard(self)

    def release_resources(self) -> None:
        """Do what the end of its process does for any other actor."""
        try:
            self.on_exit()
        finally:
            for descriptor in list(self._handlers_by_fd):
                self.unwatch(descriptor)
            for callback in self._timer_callbacks:
                self._carrier.call_at(CallWith(self._run_timer, callback), None)
            while self._releases:
                self._releases.popitem()[1]()
