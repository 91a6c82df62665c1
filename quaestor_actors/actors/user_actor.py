"""The actor that loads a user's actor class and runs one instance of it in its own process."""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from typing import Any

from thespian.actors import ActorAddress, ThespianWatch

from quaestor_actors.actor import Actor, Sender, Undelivered, made
from quaestor_actors.actors.base import CallWith, ProcessActor
from quaestor_actors.actors.messages.supervision import StopActor
from quaestor_actors.actors.messages.user_actor import (
    ActorAnswer,
    ActorEnvelope,
    ActorMessageRefused,
    FindActor,
    FindActorReply,
    StartUserActor,
    pack_message,
    unpack_message,
)
from quaestor_actors.adapters.actor_class import load_actor_class
from quaestor_actors.core.hosts.finding import ActorUnavailableReason
from quaestor_actors.errors import ActorClassError, MessageError
from quaestor_actors.util.directory_names import choose_directory

DELIVERY_TIMEOUT_S = 5.0
"""How long a message waits for a recipient that does not run."""
LOOKUP_RETRY_INTERVAL_S = 0.2
ADDRESS_CACHE_S = 1.0
"""If the recipient is restarted in this time, messages to its old address may be lost."""


@dataclass(slots=True, kw_only=True)
class _Recipient:
    unsent: list[tuple[Any, bytes]] = field(default_factory=list)
    """The messages that wait for the address, with their pickled forms."""
    name: str = ""
    """With the host on which it was found."""
    address: ActorAddress | None = None
    expires_at: float = 0.0
    request_id: str = ""
    """Of the open lookup, if there is one."""
    retry_at: float | None = None
    give_up_at: float = 0.0
    last_error: str = "no answer"


class UserActor(ProcessActor):
    name: str
    _instance: Actor

    def __init__(self) -> None:
        super().__init__()
        self._sender: Sender | None = None
        """The sender of the message that is being handled."""
        self._recipients: dict[str, _Recipient] = {}
        self._lookup_count = 0

    def receive(self, message: Any, sender: ActorAddress) -> None:
        match message:
            case StartUserActor():
                self._start(message, sender)
            case ActorEnvelope():
                self._deliver(message, sender)
            case FindActorReply():
                self._on_found(message)
            case StopActor():
                self._instance.on_stop()
                self.finish()
            case _:
                self.log.warning("unexpected message %s", type(message).__name__)

    def _start(self, message: StartUserActor, sender: ActorAddress) -> None:
        self.begin(message.identity, sender)
        self.name = message.name
        spec = message.spec
        directory = choose_directory(spec.folder, spec.release)
        actor_class = load_actor_class(spec.class_name, directory=directory, settings=spec.settings)
        self._instance = made(actor_class, dict(spec.settings), self)
        self.report_ready()

    def _deliver(self, envelope: ActorEnvelope, address: ActorAddress) -> None:
        if envelope.to != self.name:
            # The address belonged to another actor before.
            self._refuse_untouched(envelope, address, f"{envelope.to} is no longer at this address")
            return
        sender = Sender(name=envelope.sender, address=address, request_id=envelope.request_id)
        try:
            message = unpack_message(envelope.payload)
        except MessageError as error:
            self.log.warning("from %s: %s", envelope.sender or "a program", error)
            self._refuse(sender, str(error))
            return
        if envelope.is_told:
            self.send(address, ActorAnswer(request_id=envelope.request_id, payload=pack_message(None)))
            sender = replace(sender, request_id="")
        self._sender = sender
        self._instance.receive(message, sender)
        self._sender = None

    def receiveMessage(self, message: Any, sender: ActorAddress) -> ThespianWatch | None:  # noqa: N802 - Thespian's name
        """While this actor ends, refuse messages, which leaves them for its next incarnation."""
        if self._is_ending and isinstance(message, ActorEnvelope):
            self._refuse_untouched(message, sender, f"{self.name} is ending")
        return super().receiveMessage(message, sender)

    def _refuse_untouched(self, envelope: ActorEnvelope, sender: ActorAddress, reason: str) -> None:
        if envelope.request_id:
            self.send(sender, ActorMessageRefused(request_id=envelope.request_id, reason=reason, is_untouched=True))

    def _refuse(self, sender: Sender, reason: str) -> None:
        if sender.request_id:
            self.send(sender.address, ActorMessageRefused(request_id=sender.request_id, reason=reason))

    def describe_exception(self, error: Exception) -> str:
        # If the class cannot be loaded, the place in our own code does not matter.
        return str(error) if isinstance(error, ActorClassError) else super().describe_exception(error)

    def on_crash(self, reason: str) -> None:
        """Tell the current sender. The parent was told first, so the sender's next lookup shows the crash."""
        if self._sender is not None:
            self._refuse(self._sender, f"{self.name} crashed: {reason}")

    # What the user's object calls, as `Actor` documents it

    def tell(self, to: str | Sender, message: Any) -> None:
        payload = pack_message(message)
        if isinstance(to, str) or to.name:
            self._send_by_name(to if isinstance(to, str) else to.name, message, payload)
        elif to.request_id:
            self.send(to.address, ActorAnswer(request_id=to.request_id, payload=payload))

    def reply(self, message: Any) -> None:
        if self._sender is None:
            raise RuntimeError("no message is being handled; keep the sender of a message to answer it later with tell")
        self.tell(self._sender, message)

    def wake_in(self, seconds: float | None, key: str) -> None:
        self.call_at(CallWith(self._wake, key), None if seconds is None else self.env.clock() + seconds)

    def _wake(self, key: str) -> None:
        self._instance.on_wake(key)

    # Messages to other actors

    def _send_by_name(self, name: str, message: Any, payload: bytes) -> None:
        now = self.env.clock()
        recipient = self._recipients.setdefault(name, _Recipient())
        if recipient.address is not None and now < recipient.expires_at and not recipient.unsent:
            self.send(recipient.address, ActorEnvelope(to=recipient.name, payload=payload, sender=self.name))
            return
        if not recipient.unsent:
            recipient.give_up_at = now + DELIVERY_TIMEOUT_S
        recipient.unsent.append((message, payload))
        if not recipient.request_id and recipient.retry_at is None:
            self._look_up(name, recipient)

    def _look_up(self, name: str, recipient: _Recipient) -> None:
        self._lookup_count += 1
        recipient.request_id = f"{self._lookup_count} {name}"
        # If the actor that should answer ends, the answer is lost.
        recipient.retry_at = self.env.clock() + ADDRESS_CACHE_S + LOOKUP_RETRY_INTERVAL_S
        self.send(self.parent, FindActor(request_id=recipient.request_id, name=name))
        self._schedule_retry()

    def _on_found(self, found: FindActorReply) -> None:
        name = found.request_id.partition(" ")[2]
        recipient = self._recipients.get(name)
        if recipient is None or recipient.request_id != found.request_id:
            return
        now = self.env.clock()
        recipient.request_id, recipient.retry_at = "", None
        if found.address is not None:
            recipient.name, recipient.address, recipient.expires_at = found.name, found.address, now + ADDRESS_CACHE_S
            unsent, recipient.unsent = recipient.unsent, []
            for _, payload in unsent:
                self.send(found.address, ActorEnvelope(to=found.name, payload=payload, sender=self.name))
        elif found.standing.trouble is ActorUnavailableReason.AWAY:
            recipient.last_error, recipient.retry_at = found.standing.reason, now + LOOKUP_RETRY_INTERVAL_S
        else:
            self._give_up(name, found.standing.reason)
        self._schedule_retry()

    def _retry(self) -> None:
        now = self.env.clock()
        for name, recipient in list(self._recipients.items()):
            if recipient.retry_at is None or recipient.retry_at > now:
                continue
            if now >= recipient.give_up_at:
                self._give_up(name, f"{recipient.last_error}, for {DELIVERY_TIMEOUT_S:g} s")
            else:
                self._look_up(name, recipient)
        self._schedule_retry()

    def _give_up(self, name: str, reason: str) -> None:
        for message, _ in self._recipients.pop(name).unsent:
            self._instance.on_undelivered(Undelivered(to=name, message=message, reason=reason))

    def _schedule_retry(self) -> None:
        times = (each.retry_at for each in self._recipients.values() if each.retry_at is not None)
        self.call_at(self._retry, min(times, default=None))
