"""The actor that loads a user's actor class and runs one instance of it in its own process."""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from typing import Any

from thespian.actors import ActorAddress, ThespianWatch

from quaestor_actors.actor import Actor, Sender, Undelivered, made
from quaestor_actors.actors.base import ProcessActor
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
from quaestor_actors.actors.wakeups import CallWith
from quaestor_actors.adapters.members.actor_class import load_actor_class
from quaestor_actors.core.hosts.finding import ActorUnavailableReason
from quaestor_actors.errors import ActorClassError, MessageError
from quaestor_actors.util.directory_names import choose_release_or_symlinked_dir

DELIVERY_TIMEOUT_S = 5.0
"""The seconds that a message waits for a recipient that is not running, before its delivery fails."""

LOOKUP_RETRY_INTERVAL_S = 0.2
ADDRESS_CACHE_S = 1.0
"""The seconds for which a recipient's address is cached.

If the recipient is restarted in this time, messages to its old address may be lost.
"""


@dataclass(slots=True, kw_only=True)
class _Recipient:
    """The cached address and the unsent messages of one actor to which the user's actor sends."""

    unsent_messages: list[tuple[Any, bytes]] = field(default_factory=list)
    """The messages that wait for the recipient's address, with their pickled forms."""
    name: str = ""
    """The recipient's full name, with the host on which it was found."""
    address: ActorAddress | None = None
    address_expires_at: float = 0.0
    request_id: str = ""
    """The id of the pending lookup of the recipient's address, or empty if there is none."""
    next_address_lookup_at: float | None = None
    give_up_at: float = 0.0
    last_error: str = "no answer"


class UserActor(ProcessActor):
    """The actor that runs one instance of a user's actor class."""

    name: str
    _user_class_instance: Actor

    def __init__(self) -> None:
        """Create the actor without the user's object; StartUserActor brings the specification."""
        super().__init__()
        self._sender: Sender | None = None
        """The sender of the message that is being handled."""
        self._recipients: dict[str, _Recipient] = {}
        self._lookup_count = 0

    def receive(self, message: Any, sender: ActorAddress) -> None:
        """Handle a message from the root actor, or deliver a message to the user's object."""
        match message:
            case StartUserActor():
                self._start(message, sender)
            case ActorEnvelope():
                self._deliver_envelope(message, sender)
            case FindActorReply():
                self._handle_lookup_result(message)
            case StopActor():
                self._user_class_instance.on_stop()
                self.finish()
            case _:
                self.log.warning("unexpected message %s", type(message).__name__)

    def _start(self, message: StartUserActor, sender: ActorAddress) -> None:
        self.begin(message.identity, sender)
        self.name = message.name
        spec = message.spec
        directory = choose_release_or_symlinked_dir(spec.folder, spec.release)
        actor_class = load_actor_class(spec.class_name, directory=directory, settings=spec.settings)
        self._user_class_instance = made(actor_class, dict(spec.settings), self)
        self.report_ready()

    def _deliver_envelope(self, envelope: ActorEnvelope, address: ActorAddress) -> None:
        if envelope.to != self.name:
            # The address belonged to another actor before.
            self._refuse_unprocessed_message(envelope, address, f"{envelope.to} is no longer at this address")
            return
        sender = Sender(name=envelope.sender, address=address, request_id=envelope.request_id)
        try:
            message = unpack_message(envelope.payload)
        except MessageError as error:
            self.log.warning("from %s: %s", envelope.sender or "a program", error)
            self._refuse_request(sender, str(error))
            return
        if envelope.is_told:
            self.send(address, ActorAnswer(request_id=envelope.request_id, payload=pack_message(None)))
            sender = replace(sender, request_id="")
        self._sender = sender
        self._user_class_instance.receive(message, sender)
        self._sender = None

    def receiveMessage(self, message: Any, sender: ActorAddress) -> ThespianWatch | None:  # noqa: N802 - Thespian's name
        """Dispatch one message from Thespian to its handler.

        While this actor ends, it refuses messages, which leaves them for its next incarnation.
        """
        if self._is_ending and isinstance(message, ActorEnvelope):
            self._refuse_unprocessed_message(message, sender, f"{self.name} is ending")
        return super().receiveMessage(message, sender)

    def _refuse_unprocessed_message(self, envelope: ActorEnvelope, sender: ActorAddress, reason: str) -> None:
        if envelope.request_id:
            self.send(sender, ActorMessageRefused(request_id=envelope.request_id, reason=reason, is_untouched=True))

    def _refuse_request(self, sender: Sender, reason: str) -> None:
        if sender.request_id:
            self.send(sender.address, ActorMessageRefused(request_id=sender.request_id, reason=reason))

    def describe_exception(self, error: Exception) -> str:
        """Return a readable one-line description of the exception that ends this actor."""
        # If the class cannot be loaded, the place in our own code does not matter.
        return str(error) if isinstance(error, ActorClassError) else super().describe_exception(error)

    def on_crash(self, reason: str) -> None:
        """Tell the sender of the current message that this actor has crashed.

        The parent was told first, so the sender's next address lookup already shows the crash.
        """
        if self._sender is not None:
            self._refuse_request(self._sender, f"{self.name} crashed: {reason}")

    # What the user's object calls

    def tell(self, to: str | Sender, message: Any) -> None:
        """Send a message; see `Actor.tell`."""
        payload = pack_message(message)
        if isinstance(to, str) or to.name:
            self._send_by_name(to if isinstance(to, str) else to.name, message, payload)
        elif to.request_id:
            self.send(to.address, ActorAnswer(request_id=to.request_id, payload=payload))

    def reply(self, message: Any) -> None:
        """Answer the message that is being handled; see `Actor.reply`."""
        if self._sender is None:
            raise RuntimeError("no message is being handled; keep the sender of a message to answer it later with tell")
        self.tell(self._sender, message)

    def wake_in(self, seconds: float | None, key: str) -> None:
        """Schedule a call of the user's `on_wake` after a delay; see `Actor.wake_in`."""
        self.call_at(CallWith(self._wake_user_actor, key), None if seconds is None else self.env.clock() + seconds)

    def _wake_user_actor(self, key: str) -> None:
        self._user_class_instance.on_wake(key)

    # Messages to other actors

    def _send_by_name(self, to: str, message: Any, payload: bytes) -> None:
        now = self.env.clock()
        recipient = self._recipients.setdefault(to, _Recipient())
        if recipient.address is not None and now < recipient.address_expires_at and not recipient.unsent_messages:
            self._send_envelope(recipient.name, recipient.address, payload)
            return
        if not recipient.unsent_messages:
            recipient.give_up_at = now + DELIVERY_TIMEOUT_S
        recipient.unsent_messages.append((message, payload))
        if not recipient.request_id and recipient.next_address_lookup_at is None:
            self._look_up_recipient(to, recipient)

    def _send_envelope(self, to: str, address: ActorAddress, payload: bytes) -> None:
        self.send(address, ActorEnvelope(to=to, payload=payload, sender=self.name))

    def _look_up_recipient(self, name: str, recipient: _Recipient) -> None:
        self._lookup_count += 1
        recipient.request_id = f"{self._lookup_count} {name}"
        # If the actor that should answer ends, the answer is lost.
        recipient.next_address_lookup_at = self.env.clock() + ADDRESS_CACHE_S + LOOKUP_RETRY_INTERVAL_S
        self.send(self.parent, FindActor(request_id=recipient.request_id, name=name))
        self._schedule_address_lookups()

    def _handle_lookup_result(self, found: FindActorReply) -> None:
        name = found.request_id.partition(" ")[2]
        recipient = self._recipients.get(name)
        if recipient is None or recipient.request_id != found.request_id:
            return
        now = self.env.clock()
        recipient.request_id, recipient.next_address_lookup_at = "", None
        if found.address is not None:
            recipient.name, recipient.address, recipient.address_expires_at = (
                found.name,
                found.address,
                now + ADDRESS_CACHE_S,
            )
            unsent, recipient.unsent_messages = recipient.unsent_messages, []
            for _, payload in unsent:
                self._send_envelope(found.name, found.address, payload)
        elif found.standing.trouble is ActorUnavailableReason.AWAY:
            recipient.last_error, recipient.next_address_lookup_at = (
                found.standing.reason,
                now + LOOKUP_RETRY_INTERVAL_S,
            )
        else:
            self._give_up_delivery(name, recipient, found.standing.reason)
        self._schedule_address_lookups()

    def _retry_address_lookups(self) -> None:
        now = self.env.clock()
        for name, recipient in list(self._recipients.items()):
            if recipient.next_address_lookup_at is None or recipient.next_address_lookup_at > now:
                continue
            if now >= recipient.give_up_at:
                self._give_up_delivery(name, recipient, f"{recipient.last_error}, for {DELIVERY_TIMEOUT_S:g} s")
            else:
                self._look_up_recipient(name, recipient)
        self._schedule_address_lookups()

    def _give_up_delivery(self, name: str, recipient: _Recipient, reason: str) -> None:
        del self._recipients[name]
        for message, _ in recipient.unsent_messages:
            self._user_class_instance.on_undelivered(Undelivered(to=name, message=message, reason=reason))

    def _schedule_address_lookups(self) -> None:
        times = [
            recipient.next_address_lookup_at
            for recipient in self._recipients.values()
            if recipient.next_address_lookup_at is not None
        ]
        self.call_at(self._retry_address_lookups, min(times, default=None))
