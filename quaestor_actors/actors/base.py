"""The base classes of all actors: messages, timers, file descriptors, and what happens at a crash.

A `TreeActor` has a process of its own (`ProcessActor`), or shares that of a carrier (`carrier.CarriedActor`). It does
one thing at a time: it implements `receive`, and instead of waiting it leaves callbacks with `call_at` and `watch`.
Everything reaches a process through `ProcessActor.receiveMessage`.

`ProcessActor` works around three habits of Thespian, the actor library:

- It runs a handler that has raised again, and sends the exception to the sender. Here the actor reports the crash to
  its parent, and ends.
- It watches descriptors only until the next message. So each message returns a new `ThespianWatch`.
- Its timers cannot be cancelled, and under load one in some thousands never fires. So the timer is a descriptor.
"""

from __future__ import annotations

import heapq
import logging
import os
import traceback
from collections.abc import Callable, Hashable, Iterator
from dataclasses import replace
from itertools import count
from typing import Any, ClassVar, Generic, TypeVar

from thespian.actors import Actor, ActorAddress, ActorExitRequest, PoisonMessage, ThespianWatch, WatchMessage

from quaestor_actors.actors.environment import ActorEnvironment
from quaestor_actors.actors.messages.supervision import (
    ActorCrashed,
    ActorIdentity,
    ActorReady,
    ActorStopped,
    CarriedActorAddress,
    CarriedActorMessage,
    LivenessCheck,
    LivenessReply,
    MessageBatch,
    SetLogLevel,
)
from quaestor_actors.adapters.machine.descriptors import DescriptorSet, PollableQueue
from quaestor_actors.adapters.machine.timer import Timer
from quaestor_actors.util.data_classes import dataclass

MAX_MESSAGES_PER_BATCH = 100
"""Keeps a batch well below the size limit of the transport."""
_MAX_STALE_WAKEUPS = 64
"""With more outdated entries, and one for each current one, the heap is rebuilt."""

Callback = Callable[[], object]
ItemT = TypeVar("ItemT")


class TreeActor:
    """A subclass calls `begin` with the identity in its first message, and `report_ready` when it has started."""

    env: ClassVar[ActorEnvironment] = ActorEnvironment()
    identity: ActorIdentity
    parent: ActorAddress
    log: logging.Logger
    send: Callable[[Any, Any], None]
    """Takes an address and a message."""

    def begin(self, identity: ActorIdentity, parent: ActorAddress) -> None:
        """From here on, a crash is reported to the parent."""
        self.identity, self.parent = identity, parent
        self.log = _ActorLogger(identity.name)

    def report_ready(self) -> None:
        self.send(self.parent, ActorReady(identity=self.identity, pid=os.getpid()))

    def finish(self) -> None:
        """End, and tell the parent that this is no crash."""
        self.send(self.parent, ActorStopped(identity=self.identity))
        self.end()

    def call_in(self, callback: Callback, delay_s: float) -> None:
        self.call_at(callback, self.env.clock() + delay_s)

    def to_wall_clock_time(self, at: float) -> float:
        """Convert a monotonic time to seconds since the epoch."""
        return self.env.wall_clock() - (self.env.clock() - at)

    # What an actor implements

    def receive(self, message: Any, sender: ActorAddress) -> None:
        """Handle one message. An exception ends the actor."""
        raise NotImplementedError

    def on_descriptors_handled(self) -> None:
        """Run after the handlers of all readable descriptors, to decide on what has happened at the same time."""

    def on_exit(self) -> None:
        """Release resources just before the end."""

    def describe_exception(self, error: Exception) -> str:
        """Return the reason of a crash, in one line."""
        place = traceback.extract_tb(error.__traceback__)[-1]
        return f"{type(error).__name__}: {error} (in {place.name}, {place.filename}:{place.lineno})"

    # What `ProcessActor` and `CarriedActor` provide, with `send`

    def call_at(self, callback: Callback, at: float | None) -> None:
        """Have a function called at a monotonic time. None cancels the call.

        The time replaces any that was set for an equal function, such as the same method of the same object.
        """
        raise NotImplementedError

    def watch(self, descriptor: int, handler: Callable[[], None]) -> None:
        """Call the handler whenever the descriptor is readable."""
        raise NotImplementedError

    def unwatch(self, descriptor: int) -> None:
        """Call this before the descriptor is closed."""
        raise NotImplementedError

    def flush_messages(self) -> None:
        """Send the queued messages now, and not after the current handler."""
        raise NotImplementedError

    def end(self) -> None:
        """End as soon as the messages are delivered."""
        raise NotImplementedError


class ProcessActor(Actor, TreeActor):  # type: ignore[misc]  # Thespian has no type information
    """Thespian passes no arguments to the constructor, so they arrive in the first message."""

    def __init__(self) -> None:
        super().__init__()
        self._wakeups = Wakeups()
        self._timer = self.env.create_adapter(Timer)
        self._timer_deadline: float | None = None
        self._descriptors = self.env.create_adapter(DescriptorSet)
        self._handlers_by_fd: dict[int, Callable[[], None]] = {}
        self.watch(self._timer.fd, self._on_timer)
        self._outgoing_batches: list[tuple[ActorAddress, list[Any]]] = []
        self._is_ending = False

    def begin(self, identity: ActorIdentity, parent: ActorAddress) -> None:
        super().begin(identity, parent)
        self.env.set_title(f"quaestor: {identity.cluster}: {identity.name}")
        self.env.log_to_stderr(identity.log_level)
        self.log = logging.getLogger(identity.name)

    def receiveMessage(self, message: Any, sender: ActorAddress) -> ThespianWatch | None:  # noqa: N802 - Thespian's name
        if isinstance(message, ActorExitRequest):
            self.on_exit()
            return None
        if self._is_ending:
            return None
        try:
            self._route_message(message, sender)
            self.on_messages_handled()
            self.flush_messages()
        except Exception as error:  # noqa: BLE001 - it ends the actor, and the parent gets a report
            self._report_crash_and_end(error)
        return ThespianWatch(list(self._descriptors.fds_to_watch))

    def _route_message(self, message: Any, sender: ActorAddress) -> None:
        match message:
            case WatchMessage():
                self._handle_readable_fds(self._descriptors.list_readable(message.ready))
            case MessageBatch():
                for each in message.messages:
                    if not self._is_ending:
                        self._route_message(each, sender)
            case SetLogLevel(level=level):
                self.identity = replace(self.identity, log_level=level)
                logging.getLogger().setLevel(level.upper())
                self.on_log_level(message)
            case LivenessCheck():
                self.send(sender, LivenessReply(identity=self.identity))
            case PoisonMessage():
                raise RuntimeError(f"a message could not be sent: {message.details}")
            case _:
                self.receive(message, sender)

    def _report_crash_and_end(self, error: Exception) -> None:
        reason = self.describe_exception(error)
        identity = getattr(self, "identity", None)
        if identity is None:
            self.env.log_to_stderr("info")
            logging.getLogger("actor").error("crashed before it had an identity: %s", reason, exc_info=error)
        else:
            self.log.error("crashed: %s", reason, exc_info=error)
            self.flush_messages()
            self.send(self.parent, ActorCrashed(identity=identity, reason=reason))
            self.on_crash(reason)
        self.end()

    def end(self) -> None:
        self._is_ending = True
        self.flush_messages()
        self.send(self.myAddress, ActorExitRequest(recursive=True))

    def on_messages_handled(self) -> None:
        """Run after each message, or after a whole batch."""

    def on_log_level(self, message: SetLogLevel) -> None:
        """Pass the level on to any children."""

    def on_crash(self, reason: str) -> None:
        """Tell others than the parent, just before the process ends."""

    # Sending

    def send(self, target: ActorAddress | CarriedActorAddress, message: Any) -> None:
        if isinstance(target, CarriedActorAddress):
            self.send_batched(target, message)
        else:
            super().send(target, message)

    def send_batched(self, target: ActorAddress | CarriedActorAddress, message: Any) -> None:
        """Send a message after the current handler, with all others for the same process.

        A carrier and its parent exchange hundreds at once, and each transmission is costly.
        """
        if isinstance(target, CarriedActorAddress):
            target, message = target.carrier_address, CarriedActorMessage(name=target.name, message=message)
        for address, messages in self._outgoing_batches:
            if address == target:
                messages.append(message)
                return
        self._outgoing_batches.append((target, [message]))

    def flush_messages(self) -> None:
        batches, self._outgoing_batches = self._outgoing_batches, []
        for address, messages in batches:
            for first in range(0, len(messages), MAX_MESSAGES_PER_BATCH):
                part = messages[first : first + MAX_MESSAGES_PER_BATCH]
                self.send(address, part[0] if len(part) == 1 else MessageBatch(messages=tuple(part)))

    # Descriptors and time

    def watch(self, descriptor: int, handler: Callable[[], None]) -> None:
        if descriptor not in self._handlers_by_fd:
            self._descriptors.add(descriptor)
        self._handlers_by_fd[descriptor] = handler

    def unwatch(self, descriptor: int) -> None:
        if self._handlers_by_fd.pop(descriptor, None) is not None:
            self._descriptors.remove(descriptor)

    def _handle_readable_fds(self, descriptors: list[int]) -> None:
        for descriptor, handler in [(each, self._handlers_by_fd.get(each)) for each in descriptors]:
            # An earlier handler may have closed this one, and a new descriptor may have its number.
            if handler is not None and self._handlers_by_fd.get(descriptor) is handler:
                handler()
        self.on_descriptors_handled()

    def call_at(self, callback: Callback, at: float | None) -> None:
        self._wakeups.set(callback, at)
        self._arm_wakeup_timer()

    def _arm_wakeup_timer(self) -> None:
        if (earliest := self._wakeups.earliest) != self._timer_deadline:
            self._timer_deadline = earliest
            self._timer.set(earliest)

    def _on_timer(self) -> None:
        self._timer.clear()
        self._timer_deadline = None
        for callback in self._wakeups.pop_due(self.env.clock()):
            callback()
        self._arm_wakeup_timer()


class Mailbox(Generic[ItemT]):
    """Passes what any thread may `post` to a handler on the actor's own thread.

    A posted exception is raised, so a thread's crash ends the actor.
    """

    def __init__(self, owner: TreeActor, handler: Callable[[ItemT], None]) -> None:
        self._handler = handler
        self._queue: PollableQueue[ItemT | BaseException] = owner.env.create_adapter(PollableQueue)
        self.post = self._queue.post
        owner.watch(self._queue.fd, self._drain)

    def _drain(self) -> None:
        for item in self._queue.drain():
            if isinstance(item, BaseException):
                raise item
            self._handler(item)


@dataclass(frozen=True, slots=True)
class CallWith:
    """A function with its argument, for `call_at`. Unlike a `partial`, it equals another like it."""

    function: Callable[[Any], object]
    argument: Hashable

    def __call__(self) -> None:
        self.function(self.argument)


class Wakeups:
    """One time for each callback. The earliest is known at once, however many there are."""

    def __init__(self) -> None:
        self._entries: dict[Callback, tuple[float, int]] = {}
        """The time, and a serial number."""
        self._callbacks: dict[int, Callback] = {}
        self._heap: list[tuple[float, int]] = []
        """It has no callbacks, so that an outdated entry keeps nothing in memory."""
        self._numbers = count()

    def set(self, callback: Callback, at: float | None) -> None:
        if (before := self._entries.get(callback)) is not None:
            if before[0] == at:
                return
            del self._entries[callback], self._callbacks[before[1]]
        if at is None:
            return
        entry = self._entries[callback] = at, next(self._numbers)
        self._callbacks[entry[1]] = callback
        if len(self._heap) > 2 * len(self._entries) + _MAX_STALE_WAKEUPS:
            self._heap = sorted(self._entries.values())
        else:
            heapq.heappush(self._heap, entry)

    @property
    def earliest(self) -> float | None:
        while self._heap and self._heap[0][1] not in self._callbacks:
            heapq.heappop(self._heap)
        return self._heap[0][0] if self._heap else None

    def pop_due(self, now: float) -> Iterator[Callback]:
        due = []
        while (at := self.earliest) is not None and at <= now:
            due.append(heapq.heappop(self._heap)[1])
        for number in due:
            # An earlier callback may have moved or cancelled this one.
            if (callback := self._callbacks.get(number)) is not None:
                self.set(callback, None)
                yield callback


class _ActorLogger(logging.Logger):
    """A logger that ends with its actor. `logging.getLogger` keeps one for each name until the process ends."""

    def __init__(self, name: str) -> None:
        super().__init__(name)
        self.parent = logging.root

    def isEnabledFor(self, level: int) -> bool:  # noqa: N802 - the standard library's name
        """Ask the root logger, because a change of the level clears the caches of registered loggers only."""
        return logging.root.isEnabledFor(level)
