"""The process of a user actor: it loads the user's class, and carries out what the user's object calls."""

from __future__ import annotations

import os
from dataclasses import dataclass, field, replace
from typing import Any

from thespian.actors import ActorAddress, ThespianWatch

from quaestor_actors.actor import Actor, Sender, Undelivered, made
from quaestor_actors.actors.base import ProcessActor
from quaestor_actors.actors.messages.supervision import Ready, Stop, Stopped
from quaestor_actors.actors.messages.user_actor import (
    Answer,
    FindActor,
    Letter,
    Located,
    Refused,
    StartUserActor,
    packed,
    unpacked,
)
from quaestor_actors.adapters.members.actor_class import load_actor_class
from quaestor_actors.core.hosts.finding import Trouble
from quaestor_actors.errors import ActorClassError, MessageError
from quaestor_actors.util.directory_names import folder_of_release

PATIENCE_S = 5.0
"""How long messages wait for an actor that is not running before they count as undelivered."""

RETRY_S = 0.2
KNOWN_FOR_S = 1.0
"""How long a known address is used without a new lookup. If the actor is replaced meanwhile, messages may be lost."""

_OWN_WAKE = "own "
_FIND_WAKE = "find"


@dataclass(slots=True, kw_only=True)
class _Receiver:
    """An actor that this one sends messages to."""

    unsent: list[tuple[Any, bytes]] = field(default_factory=list)
    """Messages that wait for the address, with their pickled forms."""
    name: str = ""
    """Its full name, with the host on which it was found."""
    address: ActorAddress | None = None
    known_until: float = 0.0
    request_id: str = ""
    """The id of the present lookup; empty: there is none."""
    ask_at: float | None = None
    give_up_at: float = 0.0
    trouble: str = "no answer"


class UserActor(ProcessActor):
    """Runs one object of the user's class."""

    name: str
    _actor: Actor

    def __init__(self) -> None:
        """Begin empty; StartUserActor brings the specification."""
        super().__init__()
        self._sender: Sender | None = None
        """The sender of the message that is being handled."""
        self._receivers: dict[str, _Receiver] = {}
        self._lookups = 0

    def receive(self, message: Any, sender: ActorAddress) -> None:
        """Handle messages of the root, and those for the user's object."""
        match message:
            case StartUserActor():
                self._start(message, sender)
            case Letter():
                self._take(message, sender)
            case Located():
                self._located(message)
            case Stop():
                self._actor.on_stop()
                self.finish()
            case _:
                self.log.warning("unexpected message %s", type(message).__name__)

    def on_wake(self, key: str) -> None:
        """Wake the user's object, or look up receivers again."""
        if key == _FIND_WAKE:
            self._repeat_lookups()
        else:
            self._actor.on_wake(key.removeprefix(_OWN_WAKE))

    def _start(self, message: StartUserActor, sender: ActorAddress) -> None:
        self.begin(message.identity, sender)
        self.name = message.name
        spec = message.spec
        folder = folder_of_release(spec.folder, spec.release)
        actor_class = load_actor_class(spec.class_name, folder=folder, settings=spec.settings)
        self._actor = made(actor_class, dict(spec.settings), self)
        self.send(sender, Ready(identity=self.identity, pid=os.getpid()))

    def _take(self, letter: Letter, address: ActorAddress) -> None:
        if letter.to != self.name:
            # The address belonged to another actor before.
            self._leave_untouched(letter, address, f"{letter.to} is no longer at this address")
            return
        sender = Sender(name=letter.sender, address=address, request_id=letter.request_id)
        try:
            message = unpacked(letter.payload)
        except MessageError as error:
            self.log.warning("from %s: %s", letter.sender or "a program", error)
            self._refuse(sender, str(error))
            return
        if letter.is_told:
            self.send(address, Answer(request_id=letter.request_id, payload=packed(None)))
            sender = replace(sender, request_id="")
        self._sender = sender
        self._actor.receive(message, sender)
        self._sender = None

    def receiveMessage(self, message: Any, sender: ActorAddress) -> ThespianWatch | None:  # noqa: N802 - Thespian's name
        """Route one message of the actor system. While this actor ends, messages are left for its successor."""
        if self._ending and isinstance(message, Letter):
            self._leave_untouched(message, sender, f"{self.name} is ending")
        return super().receiveMessage(message, sender)

    def _leave_untouched(self, letter: Letter, sender: ActorAddress, reason: str) -> None:
        if letter.request_id:
            self.send(sender, Refused(request_id=letter.request_id, reason=reason, is_untouched=True))

    def _refuse(self, sender: Sender, reason: str) -> None:
        if sender.request_id:
            self.send(sender.address, Refused(request_id=sender.request_id, reason=reason))

    def reason_of(self, error: Exception) -> str:
        """Return a line for people about the exception that ends this actor."""
        # If the class cannot be loaded, the place in our own code does not matter.
        return str(error) if isinstance(error, ActorClassError) else super().reason_of(error)

    def after_crash(self, reason: str) -> None:
        """Refuse the message that was being handled. The parent has got its report, so a new lookup finds the crash."""
        if self._sender is not None:
            self._refuse(self._sender, f"{self.name} crashed: {reason}")

    # What the user's object calls

    def tell(self, to: str | Sender, message: Any) -> None:
        """Send a message; see `Actor.tell`."""
        payload = packed(message)
        if isinstance(to, str) or to.name:
            self._post(to if isinstance(to, str) else to.name, message, payload)
        elif to.request_id:
            self.send(to.address, Answer(request_id=to.request_id, payload=payload))

    def reply(self, message: Any) -> None:
        """Answer the message that is being handled; see `Actor.reply`."""
        if self._sender is None:
            raise RuntimeError("no message is being handled; keep the sender of a message to answer it later with tell")
        self.tell(self._sender, message)

    def wake_in(self, seconds: float | None, key: str) -> None:
        """Arrange a call of `on_wake`; see `Actor.wake_in`."""
        self.wake_at(_OWN_WAKE + key, None if seconds is None else self.outside.clock() + seconds)

    def finish(self) -> None:
        """End in order; see `Actor.finish`."""
        self.send(self.parent, Stopped(identity=self.identity))
        self.end()

    # Messages to other actors

    def _post(self, to: str, message: Any, payload: bytes) -> None:
        now = self.outside.clock()
        known = self._receivers.setdefault(to, _Receiver())
        if known.address is not None and now < known.known_until and not known.unsent:
            self._write(known.name, known.address, payload)
            return
        if not known.unsent:
            known.give_up_at = now + PATIENCE_S
        known.unsent.append((message, payload))
        if not known.request_id and known.ask_at is None:
            self._look_up(to, known)

    def _write(self, to: str, address: ActorAddress, payload: bytes) -> None:
        self.send(address, Letter(to=to, payload=payload, sender=self.name))

    def _look_up(self, name: str, known: _Receiver) -> None:
        self._lookups += 1
        known.request_id = f"{self._lookups} {name}"
        # If the actor that should answer ends, the answer is lost.
        known.ask_at = self.outside.clock() + KNOWN_FOR_S + RETRY_S
        self.send(self.parent, FindActor(request_id=known.request_id, name=name))
        self._schedule_lookups()

    def _located(self, found: Located) -> None:
        name = found.request_id.partition(" ")[2]
        known = self._receivers.get(name)
        if known is None or known.request_id != found.request_id:
            return
        now = self.outside.clock()
        known.request_id, known.ask_at = "", None
        if found.address is not None:
            known.name, known.address, known.known_until = found.name, found.address, now + KNOWN_FOR_S
            unsent, known.unsent = known.unsent, []
            for _, payload in unsent:
                self._write(found.name, found.address, payload)
        elif found.standing.trouble is Trouble.AWAY:
            known.trouble, known.ask_at = found.standing.reason, now + RETRY_S
        else:
            self._give_up(name, known, found.standing.reason)
        self._schedule_lookups()

    def _repeat_lookups(self) -> None:
        now = self.outside.clock()
        for name, known in list(self._receivers.items()):
            if known.ask_at is None or known.ask_at > now:
                continue
            if now >= known.give_up_at:
                self._give_up(name, known, f"{known.trouble}, for {PATIENCE_S:g} s")
            else:
                self._look_up(name, known)
        self._schedule_lookups()

    def _give_up(self, name: str, known: _Receiver, reason: str) -> None:
        del self._receivers[name]
        for message, _ in known.unsent:
            self._actor.on_undelivered(Undelivered(to=name, message=message, reason=reason))

    def _schedule_lookups(self) -> None:
        times = [known.ask_at for known in self._receivers.values() if known.ask_at is not None]
        self.wake_at(_FIND_WAKE, min(times, default=None))
