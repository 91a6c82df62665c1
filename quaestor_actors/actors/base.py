"""The base classes of all actors, with crash reports, timers, file descriptor watching and logging.

A `TreeActor` runs in a process of its own (`ProcessActor`), or shares the process of a carrier with other actors
(`actors.carrier.CarriedActor`).

`ProcessActor` works around three problems of Thespian, the actor library. First, if a handler raises, Thespian runs it
again and sends the exception to the sender; a `ProcessActor` instead reports the crash to its parent and ends. Second,
Thespian watches file descriptors only until the next message, so a `ProcessActor` returns a new `ThespianWatch` after
every message. Third, Thespian's timers cannot be cancelled, and under load one in some thousands never fires, so a
`ProcessActor` uses a timer file descriptor.
"""

from __future__ import annotations

import logging
import os
import traceback
from collections.abc import Callable
from dataclasses import replace
from typing import Any, ClassVar

from thespian.actors import (
    Actor,
    ActorAddress,
    ActorExitRequest,
    PoisonMessage,
    ThespianWatch,
    WatchMessage,
)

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
from quaestor_actors.actors.wakeups import WakeupQueue
from quaestor_actors.adapters.machine.descriptors import DescriptorSet
from quaestor_actors.adapters.machine.timer import Timer

MAX_MESSAGES_PER_BATCH = 100
"""The maximum number of messages that are sent together in one batch.

It keeps a batch well below the size limit of the transport.
"""


class _ActorLogger(logging.Logger):
    """A logger that ends with its actor. `logging.getLogger` keeps one for each name until the process ends."""

    def __init__(self, name: str) -> None:
        super().__init__(name)
        self.parent = logging.root

    def isEnabledFor(self, level: int) -> bool:  # noqa: N802 - the standard library's name
        """Ask the root logger, because a change of the level clears the caches of registered loggers only."""
        return logging.root.isEnabledFor(level)


class TreeActor:
    """The base class of the actors in the supervision tree, each of which reports to its parent.

    A subclass implements `receive`, and calls `begin` with the identity from its first message. `ProcessActor` and
    `CarriedActor` provide the `send` method.
    """

    env: ClassVar[ActorEnvironment] = ActorEnvironment()
    identity: ActorIdentity
    parent: ActorAddress
    log: logging.Logger
    send: Callable[[Any, Any], None]
    """The function that sends a message to an address."""

    def begin(self, identity: ActorIdentity, parent: ActorAddress) -> None:
        """Set this actor's identity and parent.

        From here on, a crash is reported to the parent.
        """
        self.identity = identity
        self.parent = parent
        self.log = _ActorLogger(identity.name)

    def receive(self, message: Any, sender: ActorAddress) -> None:
        """Handle one message. An exception from this method ends the actor."""
        raise NotImplementedError

    def on_descriptors_handled(self) -> None:
        """Run after the handlers of all readable file descriptors have run.

        This hook does nothing by default.
        """

    def on_exit(self) -> None:
        """Release resources just before the actor ends."""

    def watch(self, descriptor: int, handler: Callable[[], None]) -> None:
        """Call the handler whenever the descriptor is readable."""
        raise NotImplementedError

    def unwatch(self, descriptor: int) -> None:
        """Stop watching a descriptor, before it is closed."""
        raise NotImplementedError

    def call_at(self, callback: Callable[[], object], at: float | None) -> None:
        """Have a function called at a monotonic time, or cancel the call if the time is None.

        The time replaces any that was set for an equal function, such as the same method of the same object.
        """
        raise NotImplementedError

    def call_in(self, callback: Callable[[], object], delay_s: float) -> None:
        """Like `call_at`, with the seconds from now."""
        self.call_at(callback, self.env.clock() + delay_s)

    def flush_messages(self) -> None:
        """Send the queued messages now instead of at the end of the current handler."""
        raise NotImplementedError

    def end(self) -> None:
        """End this actor as soon as its messages are delivered."""
        raise NotImplementedError

    def report_ready(self) -> None:
        """Tell the parent that this actor has started, and handles messages."""
        self.send(self.parent, ActorReady(identity=self.identity, pid=os.getpid()))

    def finish(self) -> None:
        """End this actor gracefully: tell the parent that it has stopped, and has not crashed."""
        self.send(self.parent, ActorStopped(identity=self.identity))
        self.end()

    def to_wall_clock_time(self, at: float) -> float:
        """Convert a time of the monotonic clock to seconds since the epoch."""
        return self.env.wall_clock() - (self.env.clock() - at)

    def describe_exception(self, error: Exception) -> str:
        """Return a readable one-line description of the exception that ends this actor."""
        place = traceback.extract_tb(error.__traceback__)[-1]
        return f"{type(error).__name__}: {error} (in {place.name}, {place.filename}:{place.lineno})"


class ProcessActor(Actor, TreeActor):  # type: ignore[misc]  # Thespian has no type information
    """An actor that runs in its own operating system process."""

    def __init__(self) -> None:
        """Create the actor without an identity, which arrives in its first message.

        Thespian passes no arguments to a constructor.
        """
        super().__init__()
        self._wakeups: WakeupQueue[Callable[[], object]] = WakeupQueue()
        self._timer = self.env.create_adapter(Timer)
        self._timer_deadline: float | None = None
        self._descriptors = self.env.create_adapter(DescriptorSet)
        self._handlers_by_fd: dict[int, Callable[[], None]] = {}
        self.watch(self._timer.fd, self._on_timer)
        self._outgoing_batches: list[tuple[ActorAddress, list[Any]]] = []
        """The messages that are sent in batches after the current handler, by target process."""
        self._is_ending = False

    def begin(self, identity: ActorIdentity, parent: ActorAddress) -> None:
        """Set this actor's identity and parent, and the title of its process."""
        super().begin(identity, parent)
        self.env.set_title(f"quaestor: {identity.cluster}: {identity.name}")
        self.env.log_to_stderr(identity.log_level)
        self.log = logging.getLogger(identity.name)

    def on_log_level(self, message: SetLogLevel) -> None:
        """Pass a new log level on to this actor's children.

        By default there are no children.
        """

    def on_messages_handled(self) -> None:
        """Run after each message or batch of messages has been handled.

        This hook does nothing by default.
        """

    def on_crash(self, reason: str) -> None:
        """Report the crash to actors other than the parent, just before the process ends."""

    # Messages

    def send(self, target: ActorAddress | CarriedActorAddress, message: Any) -> None:
        """Send a message to an actor, which may run inside a carrier."""
        if isinstance(target, CarriedActorAddress):
            self.queue_message_for_batch(target, message)
        else:
            super().send(target, message)

    def queue_message_for_batch(self, target: ActorAddress | CarriedActorAddress, message: Any) -> None:
        """Queue a message for another actor, to be sent in a batch after the current handler returns.

        Batching saves time: a carrier and its parent exchange hundreds of messages at once, and each separate
        transmission is costly.
        """
        if isinstance(target, CarriedActorAddress):
            target, message = target.carrier_address, CarriedActorMessage(name=target.name, message=message)
        batch = next((messages for address, messages in self._outgoing_batches if address == target), None)
        if batch is None:
            self._outgoing_batches.append((target, [message]))
        else:
            batch.append(message)

    def flush_messages(self) -> None:
        """Send the queued messages now instead of at the end of the current handler."""
        batches, self._outgoing_batches = self._outgoing_batches, []
        for process, messages in batches:
            for first in range(0, len(messages), MAX_MESSAGES_PER_BATCH):
                part = messages[first : first + MAX_MESSAGES_PER_BATCH]
                self.send(process, part[0] if len(part) == 1 else MessageBatch(messages=tuple(part)))

    # Descriptors and time

    def watch(self, descriptor: int, handler: Callable[[], None]) -> None:
        """Call the handler whenever the descriptor is readable."""
        if descriptor not in self._handlers_by_fd:
            self._descriptors.add(descriptor)
        self._handlers_by_fd[descriptor] = handler

    def unwatch(self, descriptor: int) -> None:
        """Stop watching a descriptor, before it is closed."""
        if self._handlers_by_fd.pop(descriptor, None) is not None:
            self._descriptors.remove(descriptor)

    def call_at(self, callback: Callable[[], object], at: float | None) -> None:
        """Have a function called at a monotonic time, or cancel the call if the time is None."""
        self._wakeups.set(callback, at)
        self._arm_wakeup_timer()

    def _arm_wakeup_timer(self) -> None:
        earliest = self._wakeups.earliest_time
        if earliest != self._timer_deadline:
            self._timer_deadline = earliest
            self._timer.set(earliest)

    def _on_timer(self) -> None:
        self._timer.clear()
        self._timer_deadline = None
        for callback in self._wakeups.pop_due_keys(self.env.clock()):
            callback()
        self._arm_wakeup_timer()

    # Lifecycle of the process

    def end(self) -> None:
        """End this actor's process as soon as its messages are delivered."""
        self._is_ending = True
        self.flush_messages()
        self.send(self.myAddress, ActorExitRequest(recursive=True))

    def receiveMessage(self, message: Any, sender: ActorAddress) -> ThespianWatch | None:  # noqa: N802 - Thespian's name
        """Dispatch one message from Thespian to its handler.

        An exception ends the actor, which reports it to its parent.
        """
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

    def _handle_readable_fds(self, descriptors: list[int]) -> None:
        for descriptor, handler in [(each, self._handlers_by_fd.get(each)) for each in descriptors]:
            # An earlier handler may have closed this one, and a new descriptor may have its number.
            if handler is not None and self._handlers_by_fd.get(descriptor) is handler:
                handler()
        self.on_descriptors_handled()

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
