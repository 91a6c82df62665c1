"""Carries actors' messages over TCP, with a hardened subclass of Thespian's transport.

It listens on one address, and unpickles only frames that were encrypted with the cluster's cookie. Thespian's own
transport listens on all interfaces, unpickles whatever it receives, crashes on a negative length or a flood of
half-open connections, and lets actors outlive their parents. Changes that a subclass cannot make are in
`thespian_patches`.
"""

from __future__ import annotations

import logging
import os
import socket
import time
from collections import deque
from contextlib import suppress
from datetime import timedelta
from ipaddress import IPv4Network, IPv6Network, ip_address
from typing import Any

from thespian.actors import ActorAddress
from thespian.system.timing import ExpirationTimer
from thespian.system.transport import ReceiveEnvelope, SendStatus, Thespian__UpdateWork
from thespian.system.transport import TCPTransport as stock  # noqa: N813 - a module, not a class

from quaestor_actors.adapters.machine.heartbeat import Heartbeat, take_inherited
from quaestor_actors.transport import forked_process, poll_selector, settings, thespian_patches, wire
from quaestor_actors.transport.frames import FrameBuffer, MalformedFrameError, from_wire, to_wire
from quaestor_actors.transport.routed_transport import RoutedTCPTransport
from quaestor_actors.transport.sealing import (
    TAG_BYTES,
    FrameCipher,
    FrameKind,
    LateFrameError,
    OpenedFrame,
    RejectedFrameError,
)
from quaestor_actors.transport.send_queues import SendQueues

MAX_UNFINISHED = 64
"""With more connections that have not delivered a complete frame, the oldest is closed."""

REMOTE_SEND_TIMEOUT = timedelta(seconds=3)
"""The time after which an undelivered message to another host fails, so that it stops blocking later ones.

The sender waits no longer than this for an answer, and a host that is silent for this time counts as lost.

Messages within this host keep Thespian's timeout of five minutes.
"""

REJECTION_LOG_INTERVAL_S = 1.0

FIRST_RETRY_DELAY = timedelta(milliseconds=10)
"""The delay before the first retry of a failed send.

It is short because later messages to the same target wait too, and because a send can fail by chance: two
endpoints that connect to each other at the same moment may both close their connections.
"""

RETRY_STEP = timedelta(milliseconds=250)
"""The delay is twice this before the second retry, three times before the third, and so on.

Thespian gives up after 21 retries. So a receiver that closes every connection, as it does when it is flooded, is tried
for a minute.
"""

_SEPARATOR = b" "

log = logging.getLogger("transport")

thespian_patches.apply_patches()


def _name_of(address: ActorAddress) -> bytes:
    """Return an endpoint's name, `host:port` in bytes, which is authenticated in every frame sent to it."""
    host, port = address.addressDetails.sockname[:2]
    return f"{host}:{port}".encode()


class SealedTCPTransport(RoutedTCPTransport):
    """The TCP transport with sealed frames that the administrator, actors and client programs all use."""

    def __init__(self, kind: Any, *args: Any) -> None:
        """Open an endpoint, in the process that will use it. The arguments are Thespian's."""
        own = settings.get_settings()
        heartbeats: tuple[Heartbeat, ...] = ()
        if isinstance(kind, stock.TCPEndpoint):
            heartbeats = take_inherited()
            poll_selector.stop_heartbeat()
            forked_process.set_up_process(
                own, is_admin=kind.args[1] is not None, kept_fds=(each.fd for each in heartbeats)
            )
        self._cipher = FrameCipher(own.read_cookies, clock_skew_s=own.interface.clock_skew_s)
        self._access = own.access
        self._read_cookies = own.read_cookies
        self._address = own.interface.address
        self._logged_at = 0.0
        self._queues = SendQueues()
        self._next: deque[Any] = deque()
        """The messages that have just reached the front of their queues."""
        self.is_turned_away = False
        """Whether a peer has closed a connection without answering, as it does when the cookies differ."""
        self.run_time = ExpirationTimer(None)
        super().__init__(kind, *args)
        self._name = _name_of(self.myAddress)
        if heartbeats:
            poll_selector.start_heartbeat(heartbeats[0], listener=self.socket.fileno())
        self._has_heartbeat = bool(heartbeats)
        if self._allowed_networks:
            self.enable_routing(os.geteuid())

    @property
    def _allowed_networks(self) -> tuple[IPv4Network | IPv6Network, ...]:
        return self._access.read().allowed_networks

    def external_transport_clone(self) -> SealedTCPTransport:
        """Return a new sealed endpoint for this process, where stock Thespian would return an unsealed one."""
        return SealedTCPTransport(stock.ExternalTransportCopy(), self._adminAddr, self.txOnly, False)  # noqa: FBT003 - Thespian's signature

    def close(self) -> None:
        """Close every socket of this endpoint, where stock Thespian only drops the references."""
        mine = getattr(self, "socket", None)
        idle = [each.socket for each in getattr(self, "_openSockets", {}).values()]
        sending = [getattr(each, "socket", None) for each in getattr(self, "_transmitIntents", {}).values()]
        super().close()
        for each in (mine, *idle, *sending):
            if each is not None:
                each.close()

    def abort_run(self, drain: Any = False) -> None:  # noqa: FBT002 - Thespian's signature
        """End the transport's event loop, and stop watching file descriptors while the last messages are sent.

        Nothing reads the watched descriptors any more, so a readable one would make the loop spin.
        """
        self.set_watch([])
        if self._has_heartbeat:
            poll_selector.stop_heartbeat()
        super().abort_run(drain)

    def serializer(self, intent: Any) -> bytes:
        """Return the bytes to send for a message: pickled, sealed for its destination, and framed."""
        is_for_other_host = (
            bool(self._allowed_networks) and intent.targetAddr.addressDetails.sockname[0] != self._address
        )
        if is_for_other_host and intent._quitTime.view().remaining() > REMOTE_SEND_TIMEOUT:  # noqa: SLF001 - no public way
            intent._quitTime = ExpirationTimer(REMOTE_SEND_TIMEOUT)  # noqa: SLF001 - likewise
        # The sender's name comes first: a receiver that cannot unpickle the rest can still answer.
        target = _name_of(intent.targetAddr)
        payload = self._name + _SEPARATOR + wire.dumps((self.myAddress, intent.message))
        frame = self._cipher.seal(FrameKind.DATA, payload, target)
        intent.cookie = self._cipher.last_cookie
        intent.accepted_cookies = self._read_cookies()
        return to_wire(frame)

    # Receiving

    def _acceptNewIncoming(self) -> None:  # noqa: N802 - Thespian's name
        unfinished = self._incomingSockets
        while len(unfinished) >= MAX_UNFINISHED:
            oldest = min(unfinished, key=lambda fileno: unfinished[fileno]._expires._time_to_quit)  # noqa: SLF001 - no public way
            unfinished.pop(oldest).close()
        known = set(unfinished)
        super()._acceptNewIncoming()
        # Stock queues this in place of a message if the sender has left meanwhile, and an actor then crashes on it.
        self._incomingEnvelopes[:] = [
            each for each in self._incomingEnvelopes if not isinstance(each, Thespian__UpdateWork)
        ]
        for fileno in set(unfinished) - known:
            if not self._is_allowed(unfinished[fileno].socket):
                self._log_refusal(unfinished[fileno].socket, RejectedFrameError("its network is not allowed"))
                unfinished.pop(fileno).close()

    def _is_allowed(self, connection: Any) -> bool:
        if not self._allowed_networks:
            return True
        try:
            peer = ip_address(connection.getpeername()[0])
        except OSError:
            return False
        return any(peer in network for network in self._allowed_networks)

    def _handlePossibleIncoming(self, incoming: Any, fileno: int, *args: Any, **kwargs: Any) -> Any:  # noqa: N802 - Thespian's name
        if fileno == -1 and incoming._expires.view().expired():  # noqa: SLF001 - no public way
            incoming.close()
            return None
        return super()._handlePossibleIncoming(incoming, fileno, *args, **kwargs)

    def _addedDataToIncoming(self, incoming: Any, skipFinish: Any = False, has_exclusive_flag: Any = False) -> Any:  # noqa: N802, N803, FBT002 - Thespian's signature
        if not incoming.receivedAllData():
            return incoming
        frame, extra = incoming.data
        sender = self._receive_frame(incoming.socket, frame, has_exclusive_flag=has_exclusive_flag)
        if sender is None:
            incoming.close()
            return None
        incoming.fromAddress = sender
        if extra:
            following = stock.TCPIncomingPersistent(sender, incoming.socket)
            try:
                following.addData(extra)
            except MalformedFrameError as error:
                self._log_refusal(incoming.socket, error)
                incoming.close()
                return None
            return self._addedDataToIncoming(following, skipFinish, has_exclusive_flag)
        if not skipFinish:
            self._finishIncoming(incoming, sender)
        return None

    def _receive_frame(self, connection: Any, frame: bytes, *, has_exclusive_flag: bool) -> ActorAddress | None:
        """Decrypt, acknowledge and deliver one frame, and return its sender, or None if it was refused."""
        try:
            opened = self._cipher.open(frame, self._name)
            if opened.kind is not FrameKind.DATA:
                raise RejectedFrameError("it is an acknowledgement, and not a message")  # noqa: TRY301 - one way out
            return self._deliver(connection, opened, has_exclusive_flag=has_exclusive_flag)
        except LateFrameError as error:
            self._answer_late(connection, error)
        except RejectedFrameError as error:
            self._log_refusal(connection, error)
        return None

    def _deliver(self, connection: Any, opened: OpenedFrame, *, has_exclusive_flag: bool) -> ActorAddress:
        name, _, pickled = opened.payload.partition(_SEPARATOR)
        try:
            sender, message = _unpickle(pickled)
        except RejectedFrameError:
            self._send_answer(connection, self._cipher.seal_answer(FrameKind.NAK, opened, name))
            raise
        self._send_answer(connection, self._cipher.seal_answer(FrameKind.ACK, opened, name))
        if not opened.is_duplicate:
            self._processReceivedEnvelope(ReceiveEnvelope(sender, message), has_exclusive_flag=has_exclusive_flag)
        return sender

    def _answer_late(self, connection: Any, late: LateFrameError) -> None:
        """Reject a frame whose timestamp is out of range, and send back our time so that it can be resent."""
        name, _, _ = late.payload.partition(_SEPARATOR)
        log.info("a message from %s is not fresh by this clock: asked for it again", name.decode(errors="replace"))
        self._send_answer(connection, self._cipher.seal_late(late, name))

    def _send_answer(self, connection: Any, frame: bytes) -> None:
        try:
            connection.send(to_wire(frame))
        except (ConnectionError, BlockingIOError) as error:
            # The sender has left, or never reads. It will send the message again, and get the answer to a repetition.
            log.info("cannot answer the sender of a message: %s", error)

    def _log_refusal(self, connection: Any, error: Exception) -> None:
        """Log a refused frame, at most once a second and without its content."""
        now = time.monotonic()
        if now < self._logged_at + REJECTION_LOG_INTERVAL_S:
            return
        self._logged_at = now
        try:
            peer = connection.getpeername()
        except OSError:
            peer = "a peer that has left"
        log.warning("refused a frame from %s: %s", peer, error)

    # Sending

    def new_socket(self, make: Any, *args: Any, **kwargs: Any) -> Any:
        """Create a socket that, in a multi-host cluster, connects from this host's configured address.

        Other hosts accept connections from that address. On a machine with several addresses, the kernel might
        otherwise choose a different one.
        """
        made = super().new_socket(make, *args, **kwargs)
        if make is socket.socket and self._allowed_networks:
            # If the machine has lost its address, the connection fails or is refused like any other.
            with suppress(OSError):
                # The kernel chooses the port at `connect`, as for an unbound socket.
                made.setsockopt(socket.IPPROTO_IP, socket.IP_BIND_ADDRESS_NO_PORT, 1)
                made.bind((self._address, 0))
        return made

    def _schedulePreparedIntent(self, intent: Any, has_exclusive_flag: Any = False) -> None:  # noqa: N802, FBT002 - Thespian's signature
        """Start sending a message, or queue it behind an older message to the same target."""
        if intent.targetAddr == self.myAddress:
            super()._schedulePreparedIntent(intent, has_exclusive_flag)
            return
        intent.addCallback(self._send_next, self._send_next)
        if self._queues.add(intent):
            super()._schedulePreparedIntent(intent, has_exclusive_flag)
        elif intent.expiration() < self.run_time:
            # The run loop must wake up by then.
            self.run_time = intent.expiration()

    def has_pending_message(self, address: ActorAddress) -> bool:
        return self._queues.has_pending(address)

    def _send_next(self, _result: Any, finished: Any) -> None:
        """Remove a finished message from its queue, and start sending the next one to the same target."""
        intent = self._queues.remove(finished)
        if intent is None:
            return
        self._next.append(intent)
        if len(self._next) > 1:
            # A message that fails at once calls this method from the loop below. There may be thousands in a row.
            return
        while self._next:
            super()._schedulePreparedIntent(self._next[0])
            self._next.popleft()

    def _update_runtime(self, longest: Any) -> None:
        """Fail the queued messages that have expired, and make the run loop wake up at the next expiry."""
        super()._update_runtime(longest)
        for intent in self._queues.all_waiting():
            if intent.expired():
                intent.tx_done(SendStatus.Failed)
            elif intent.expiration() < self.run_time:
                self.run_time = intent.expiration()

    def deadAddress(self, addressManager: Any, childAddr: Any) -> None:  # noqa: N802, N803 - Thespian's names
        """Fail the pending messages to an actor that has ended, so that no new actor on its port gets them."""
        self._finished_intents += [(intent, SendStatus.DeadTarget) for intent in self._queues.waiting_for(childAddr)]
        super().deadAddress(addressManager, childAddr)

    def _check_XMIT_4_done(self, intent: Any, received: bytes) -> bool:  # noqa: N802 - Thespian's name
        """Handle the bytes received after a send: the acknowledgement, or a message the peer sent meanwhile."""
        try:
            intent.ackbuf.addMore(received or b"")
            if not intent.ackbuf.isDone():
                return True
            frame, intent.extraRead = intent.ackbuf.completed()
            opened = self._open_answer(intent, frame)
        except (MalformedFrameError, RejectedFrameError) as error:
            self._log_refusal(intent.socket, error)
            intent.extraRead = b""
            if intent.accepted_cookies != self._read_cookies():
                # The answer's cookie may have been retired while this process was busy.
                intent.stage = self._XMITStepRetry
                return bool(self._nextTransmitStep(intent))
            return bool(self._finishIntent(intent, SendStatus.Failed))
        if opened is None:
            rest, intent.extraRead = intent.extraRead, b""
            intent.ackbuf = FrameBuffer()
            return self._check_XMIT_4_done(intent, rest)
        if opened.kind is FrameKind.LATE and opened.payload == intent.serMsg[-TAG_BYTES:]:
            self._cipher.learn_offset(opened, _name_of(intent.targetAddr))
            intent.serMsg = self.serializer(intent)
            intent.stage = self._XMITStepRetry
            return bool(self._nextTransmitStep(intent))
        genuine = opened.kind is FrameKind.ACK and opened.payload == intent.serMsg[-TAG_BYTES:]
        intent.result = SendStatus.Sent if genuine else SendStatus.BadPacket
        intent.stage = self._XMITStepFinishCleanup
        return bool(self._nextTransmitStep(intent))

    def _open_answer(self, intent: Any, frame: bytes) -> OpenedFrame | None:
        """Decrypt the frame that arrived after a send, and return it if it is the answer (ACK, NAK or LATE).

        If it is an ordinary message from the other endpoint instead, deliver it and return None.
        """
        try:
            opened = self._cipher.open(frame, self._name, awaited_tag=intent.serMsg[-TAG_BYTES:])
        except LateFrameError as error:
            self._answer_late(intent.socket, error)
            return None
        if opened.kind is not FrameKind.DATA:
            return opened
        self._deliver(intent.socket, opened, has_exclusive_flag=True)
        return None

    def _nextTransmitStep(self, intent: Any) -> Any:  # noqa: N802 - Thespian's name
        """Run one step of sending a message, and mark the send as failed if the step raises an exception.

        Unmodified Thespian would lose track of the send, which would count towards its limit of concurrent sends.
        """
        try:
            return getattr(self, f"_next_XMIT_{intent.stage}")(intent)
        except Exception:
            log.exception("a transmission to %s failed", intent.targetAddr)
            return self._finishIntent(intent, SendStatus.Failed)

    def _next_XMIT_6(self, intent: Any) -> Any:  # noqa: N802 - Thespian's name
        """Schedule a retry of a failed transmission, and record that the peer closed the connection."""
        self.is_turned_away = True
        if hasattr(intent, "ackbuf"):
            # The peer has accepted the connection, and closed it in place of an answer.
            intent.is_turned_away = True
        intent.accepted_cookies = self._read_cookies()
        if intent.cookie != intent.accepted_cookies[0]:
            target = _name_of(intent.targetAddr)
            intent.serMsg = to_wire(self._cipher.seal_again(from_wire(intent.serMsg), target, intent.cookie))
            intent.cookie = self._cipher.last_cookie
        shorten_retry_delay(intent)
        return super()._next_XMIT_6(intent)


def _unpickle(payload: bytes) -> tuple[ActorAddress, Any]:
    """Unpickle an authentic frame into its sender and its message.

    This is the only place that unpickles, and it gets only frames that were decrypted and verified.

    Raises:
        RejectedFrameError: this process cannot build the message, for instance because its sender runs another version.
    """
    try:
        sender, message = wire.loads(payload)
    except Exception as error:  # the message's class may raise anything
        raise RejectedFrameError(f"a message that is not known here ({type(error).__name__})") from error
    if not isinstance(sender, ActorAddress):
        raise RejectedFrameError("it has no sender")
    return sender, message


def shorten_retry_delay(intent: Any) -> None:
    """Make the next retry of a message use this module's short delays instead of Thespian's 35 seconds.

    Thespian waits that long when a connection is reset, which happens if the receiver dies just after accepting it. A
    quick retry spares the sender that wait: the new connection is refused if the receiver is dead, and works if not.
    """
    intent.transmit_retry_period = RETRY_STEP if intent._attempts else FIRST_RETRY_DELAY  # noqa: SLF001 - no public way
    if hasattr(intent, "_pauseUntil"):
        # With two times set, the run loop would clear one, and poll the other for ever.
        del intent._pauseUntil  # noqa: SLF001 - no public way
