"""Starts an actor system or attaches to a running one, and exchanges messages with its actors as a client."""

from __future__ import annotations

import time
import uuid
from collections.abc import Callable, Iterable
from datetime import timedelta
from types import SimpleNamespace
from typing import Any

from thespian.actors import ActorAddress, ActorSystem, ActorSystemException, InvalidActorAddress, WatchMessage
from thespian.system import isInternalActorSystemMessage, multiprocTCPBase
from thespian.system.messages.admin import QueryAck, QueryExists
from thespian.system.transport import ReceiveEnvelope, SendStatus

from quaestor_actors.core.environment import COOKIE_VARIABLE
from quaestor_actors.core.hosts.capabilities import Capabilities
from quaestor_actors.errors import NotRunningError, OperationError
from quaestor_actors.transport import settings
from quaestor_actors.transport.transport import SealedTCPTransport
from quaestor_actors.util.data_classes import dataclass

ADMIN_TIMEOUT = timedelta(seconds=10)
"""Enough for a busy machine."""

ADMIN_POLL_INTERVAL = timedelta(seconds=2)
"""A client checks at this interval whether the admin has rejected it, by closing its connections without an answer."""


class SealedTCPBase(multiprocTCPBase.ActorSystemBase):  # type: ignore[misc]  # Thespian has no type information
    transportType = SealedTCPTransport  # noqa: N815 - Thespian's name


class ConnectionRejectedError(NotRunningError):
    """An actor system closed a connection without answering, because it has another cookie or is stopping."""


class _AttachingBase(SealedTCPBase):
    """For a process that talks to a running actor system, and never starts one."""

    def __init__(self, system: Any) -> None:
        try:
            super().__init__(system)
        except NotRunningError:
            self.transport.close()
            raise

    def _startAdmin(self, *_: Any) -> None:  # noqa: N802 - Thespian's name
        """Raise NotRunningError. Thespian's own method would start a new actor system here."""
        raise NotRunningError("the cluster's actor system has ended")

    def _verifyAdminRunning(self) -> bool:  # noqa: N802 - Thespian's name
        """Return True when the administrator answers, and raise if it is silent or rejects this process."""
        sending = self._tx_to_admin(QueryExists())
        for _ in range(ADMIN_TIMEOUT // ADMIN_POLL_INTERVAL):
            envelope = self._run_transport(ADMIN_POLL_INTERVAL)
            answer = getattr(envelope, "message", None)
            if isinstance(answer, QueryAck) and not answer.inShutdown:
                self.transport.accept_routing(envelope.sender)
                return True
            if answer is not None or sending.failed or self.transport.is_turned_away:
                break
            if not self.transport.has_pending_message(self.adminAddr):
                # The administrator may have ended before it answered. Then the next request fails.
                sending = self._tx_to_admin(QueryExists())
        if self.transport.is_turned_away:
            raise ConnectionRejectedError(
                "the cluster's actor system closes the connection without an answer, as it does for another cookie: "
                f"restore the cookie file, or {COOKIE_VARIABLE}, with which it was started; or run `quaestor down`"
            )
        raise NotRunningError("the cluster's actor system does not answer")


def _build_capabilities(admin_port: int) -> Capabilities:
    return {"Admin Port": admin_port, "Process Startup Method": "fork"}


def start_system(admin_port: int, *, peers: tuple[str, ...] = (), host: str = "") -> ActorSystem:
    """Start an actor system that outlives this process, on the address in the network settings.

    Args:
        admin_port: The port of its administrator.
        peers: The administrators of other hosts, each as `host:port`, with which it forms a convention.
        host: The name of this host among them.

    Raises:
        OperationError: it did not start.
    """
    capabilities = _build_capabilities(admin_port)
    if peers or host:
        from quaestor_actors.transport import convention  # noqa: PLC0415 - only with several hosts

        settings.update_access(peer_admin_addresses=peers)
        convention.install()
        capabilities |= convention.build_capabilities(start_id=uuid.uuid4().hex, host=host)
    try:
        base = SealedTCPBase(SimpleNamespace(capabilities=capabilities))
    except InvalidActorAddress as error:
        raise OperationError(f"the actor system did not start on port {admin_port}: {error}") from error
    return ActorSystem(systemBase=base, capabilities=capabilities, transientUnique=True)


def attach_to_actor_system(admin_port: int) -> ActorSystem:
    """Raise a NotRunningError if no system runs on this port, or it has another cookie."""
    capabilities = _build_capabilities(admin_port)
    base = _AttachingBase(SimpleNamespace(capabilities=capabilities))
    return ActorSystem(systemBase=base, capabilities=capabilities, transientUnique=True)


@dataclass(frozen=True, slots=True, kw_only=True)
class ReadableDescriptors:
    fds: tuple[int, ...]


class ActorSystemConnection:
    """This process's own connection to an actor system, for use by one thread.

    Its `receive` can wait for messages and for readable file descriptors at the same time.
    """

    def __init__(self, system: ActorSystem) -> None:
        self._base = system._systemBase  # noqa: SLF001 - Thespian's public calls cannot watch descriptors

    def send(self, address: ActorAddress, message: object) -> None:
        """Send a message, and wait until it is delivered or `thespian_patches.OPERATION_TIMEOUT` has passed.

        After a timeout the message stays queued, and later calls of `receive` deliver it once the actor responds.

        Raises:
            NotRunningError: the actor at the address has ended.
        """
        try:
            self._base.tell(address, message)
        except ActorSystemException as error:
            raise NotRunningError(f"the actor at {format_address(address)} has ended") from error

    def send_without_waiting(self, address: ActorAddress, message: object) -> Callable[[], bool]:
        """Start sending a message; `receive` continues the transmission while it waits.

        Returns:
            A function that returns True when it is certain that the actor has ended, and did not get the message.
        """
        track = self._base._tx_to_actor(address, message)  # noqa: SLF001 - `tell` waits, however silent the actor is
        return lambda: track.failure == SendStatus.DeadTarget

    def ping_admin(self) -> None:
        """Start sending a ping to the administrator; `receive` continues the transmission while it waits."""
        self._base._tx_to_admin(QueryExists())  # noqa: SLF001 - its public methods wait for the answer

    @property
    def is_admin_send_pending(self) -> bool:
        return bool(self._base.transport.has_pending_message(self._base.adminAddr))

    def create_actor(self, actor_class: type) -> ActorAddress:
        """Create an actor directly below the admin. Raise a NotRunningError if that has ended, or does not answer."""
        try:
            return self._base.newPrimaryActor(actor_class, None, None)
        except ActorSystemException as error:
            raise NotRunningError(f"the actor system did not create {actor_class.__name__}: {error}") from error

    def receive(self, timeout_s: float | None, *, watch_fds: Iterable[int] = ()) -> Any:
        """Return the next message, `ReadableDescriptors`, or None after the timeout, if there is one."""
        deadline = None if timeout_s is None else time.monotonic() + timeout_s
        self._base.transport.set_watch(list(watch_fds))
        try:
            return self._receive_next(deadline)
        finally:
            # Otherwise the descriptors would wake Thespian's own exchanges, such as a shutdown.
            self._base.transport.set_watch([])

    def _receive_next(self, deadline: float | None) -> Any:
        while True:
            remaining = None if deadline is None else timedelta(seconds=max(0.0, deadline - time.monotonic()))
            envelope = self._base._run_transport(remaining)  # noqa: SLF001 - see above
            if isinstance(envelope, ReceiveEnvelope):
                message = envelope.message
                if isinstance(message, WatchMessage):
                    return ReadableDescriptors(fds=tuple(message.ready))
                if not isInternalActorSystemMessage(message):
                    return message
            elif deadline is not None and time.monotonic() >= deadline:
                return None

    @staticmethod
    def parse_address(text: str) -> ActorAddress:
        return SealedTCPTransport.getAddressFromString(text)

    def close(self) -> None:
        self._base.transport.close()


def format_address(address: ActorAddress) -> str:
    """Return an address as `host:port`, for another process of this machine."""
    host, port = address.addressDetails.sockname[:2]
    return f"{host}:{port}"
