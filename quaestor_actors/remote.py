"""Sends messages to the user actors of a running cluster from any Python program on its machines.

from quaestor_actors.remote import connect

with connect("shop") as cluster:
    print(cluster.ask("Thermometer@a3", "celsius", timeout_s=2.0))

The program needs to read the cluster's cookie, as the user who runs the cluster can. docs/reference/actors.md has the
details.
"""

from __future__ import annotations

import os
import time
from dataclasses import replace
from pathlib import Path
from types import TracebackType
from typing import Any, Self

from quaestor_actors.actors.messages.user_actor import (
    ActorAnswer,
    ActorEnvelope,
    ActorMessageRefused,
    FindActor,
    FindActorReply,
    pack_message,
    unpack_message,
)
from quaestor_actors.core.hosts.finding import ActorAvailability, ActorUnavailableReason
from quaestor_actors.errors import (
    ActorFailedError,
    HostLostError,
    NoAnswerError,
    NoSuchActorError,
    NotRunningError,
)
from quaestor_actors.transport import settings
from quaestor_actors.transport.actor_system import ActorSystemConnection, attach_to_actor_system
from quaestor_actors.transport.host_endpoint import MAX_HOST_CLOCK_SKEW_S
from quaestor_actors.transport.running_clusters import ClusterCookies, find_cluster_of_user, require_system_record

TIMEOUT_S = 5.0

LOOKUP_S = 1.0
"""The seconds between two address lookups of an actor that has not answered yet."""

LOOKUP_TIMEOUT_S = 1.5
"""The seconds that the root actor may take to look up an actor's address.

It asks other hosts for at most a second.
"""

CHECK_S = 0.1
"""The seconds between two checks that an actor's process still exists, while its answer is awaited."""

RETRY_S = 0.1

# The names of version 0.1.0.
LOOK_S = LOOKUP_S
LOOK_PATIENCE_S = LOOKUP_TIMEOUT_S
SLICE_S = CHECK_S

_ERRORS = {
    ActorUnavailableReason.UNKNOWN: NoSuchActorError,
    ActorUnavailableReason.LOST: HostLostError,
    ActorUnavailableReason.AWAY: NoAnswerError,
    ActorUnavailableReason.ENDED: ActorFailedError,
}


def connect(cluster: str | None = None) -> RemoteCluster:
    """Connect to a cluster that runs on this machine. Close the connection, or use it in a `with` statement.

    If the cluster was started with `QUAESTOR_RUNTIME_DIR`, this program needs the same value.

    Args:
        cluster: its name; None: the only cluster of this user on this machine.

    Raises:
        NotRunningError: no such cluster runs on this machine.
        OperationError: several clusters run here and `cluster` is None, or the cookie cannot be read.
    """
    return RemoteCluster(find_cluster_of_user(os.environ, cluster))


class RemoteCluster:
    """A connection to the user actors of a cluster, for use in one thread."""

    def __init__(self, directory: Path) -> None:
        """Connect to the cluster with this runtime directory.

        Raises:
            NotRunningError: the cluster has stopped, or does not answer.
            OperationError: the cookie cannot be read.
        """
        self._directory = directory
        record = require_system_record(directory)
        interface = settings.NetworkInterface(address=record.address)
        if record.host:
            # Actors on other hosts answer directly, and their clocks may differ.
            interface = replace(interface, clock_skew_s=MAX_HOST_CLOCK_SKEW_S)
        settings.configure_transport(cookie=ClusterCookies(directory, record), interface=interface)
        self._connection = ActorSystemConnection(attach_to_actor_system(record.admin_port))

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def close(self) -> None:
        """Close the connection."""
        self._connection.close()

    def ask(self, name: str, message: object, *, timeout_s: float = TIMEOUT_S) -> Any:
        """Send a message to an actor, and return its first answer.

        Args:
            name: `Thermometer@a3` is the actor on that host, `Thermometer` the one on this host, else on another one.
            message: anything that can be pickled. Its class must be importable where the actor runs.
            timeout_s: the time for everything, including the wait for an actor that is starting.

        Raises:
            NoSuchActorError: there is no such actor, or no such host.
            HostLostError: the actor's host is lost.
            NoAnswerError: no answer came in time, or the actor was replaced meanwhile.
            ActorFailedError: the actor crashed on the message, could not read it, was given up, or has done its work.
            MessageError: the message cannot be pickled or is too large, or the answer cannot be read.
        """
        return unpack_message(self._deliver(name, pack_message(message), timeout_s, is_told=False).payload)

    def tell(self, name: str, message: object, *, timeout_s: float = TIMEOUT_S) -> None:
        """Send a message to an actor that need not answer it, and return when the actor has begun to handle it.

        Args:
            name: as for `ask`.
            message: as for `ask`.
            timeout_s: as for `ask`. An actor that is busy for longer still gets the message.

        Raises:
            NoSuchActorError: there is no such actor, or no such host.
            HostLostError: the actor's host is lost.
            NoAnswerError: the actor was not found, or did not begin to handle the message, in time.
            ActorFailedError: the actor could not read the message, was given up, or has done its work.
            MessageError: the message cannot be pickled, or is too large.
        """
        self._deliver(name, pack_message(message), timeout_s, is_told=True)

    def _deliver(self, name: str, payload: bytes, timeout_s: float, *, is_told: bool) -> ActorAnswer:
        deadline = time.monotonic() + timeout_s
        while True:
            found = self._find_actor(name, deadline, timeout_s)
            envelope = ActorEnvelope(to=found.name, payload=payload, request_id=_make_id(), is_told=is_told)
            answer = self._send(name, found, envelope, deadline, timeout_s)
            if answer is not None:
                return answer

    # Finding the actor

    def _find_actor(self, name: str, deadline: float, timeout_s: float) -> FindActorReply:
        """Look up an actor repeatedly until it is running, and return the reply with its address."""
        last_error = f"its cluster {self._directory.name!r} does not answer"
        while (now := time.monotonic()) < deadline:
            located = self._look_up(name, min(deadline, now + LOOKUP_TIMEOUT_S))
            if located is not None and located.address is not None:
                return located
            if located is not None:
                _raise_if_gone(name, located.standing)
                last_error = located.standing.reason
            self._connection.receive(max(0.0, min(RETRY_S, deadline - time.monotonic())))
        raise NoAnswerError(name, f"not found within {timeout_s:g} s: {last_error}")

    def _look_up(self, name: str, until: float) -> FindActorReply | None:
        request_id = self._begin_lookup(name)
        while request_id is not None and (left := until - time.monotonic()) > 0:
            message = self._connection.receive(left)
            if isinstance(message, FindActorReply) and message.request_id == request_id:
                return message
        return None

    def _begin_lookup(self, name: str) -> str | None:
        """Ask the root for an actor's address. Return the request's id, or None if there is no root at the moment."""
        try:
            # The root may have been replaced since the last lookup.
            record = require_system_record(self._directory)
        except NotRunningError:
            return None
        request_id = _make_id()
        root = self._connection.parse_address(record.root_address)
        self._connection.send_without_waiting(root, FindActor(request_id=request_id, name=name))
        return request_id

    # Asking the actor

    def _send(
        self, name: str, found: FindActorReply, envelope: ActorEnvelope, deadline: float, timeout_s: float
    ) -> ActorAnswer | None:
        """Send a message to an actor and return its answer, or None if the actor ended before getting it."""
        is_address_gone = self._connection.send_without_waiting(found.address, envelope)
        lookup_id, lookup_at = None, time.monotonic() + LOOKUP_S
        while (now := time.monotonic()) < deadline:
            match self._connection.receive(max(0.0, min(CHECK_S, deadline - now))):
                case ActorAnswer(request_id=envelope.request_id) as answer:
                    return answer
                case ActorMessageRefused(request_id=envelope.request_id, is_untouched=True):
                    return None
                case ActorMessageRefused(request_id=envelope.request_id, reason=reason):
                    raise ActorFailedError(name, reason)
                case FindActorReply(request_id=request_id) as located if request_id == lookup_id:
                    _check_same_actor(name, found, located)
            if is_address_gone():
                return None
            if now >= lookup_at:
                lookup_id, lookup_at = self._begin_lookup(found.name), now + LOOKUP_S
        raise NoAnswerError(name, f"no answer within {timeout_s:g} s")


def _raise_if_gone(name: str, status: ActorAvailability) -> None:
    if status.trouble is not None and status.trouble is not ActorUnavailableReason.AWAY:
        raise _ERRORS[status.trouble](name, status.reason)


def _check_same_actor(name: str, original: FindActorReply, current: FindActorReply) -> None:
    """Raise an error if the actor that was asked has been replaced, or will not come back."""
    if current.incarnation > original.incarnation:
        raise NoAnswerError(name, "it was replaced while it was asked")
    if current.address is None:
        _raise_if_gone(name, current.standing)


def _make_id() -> str:
    return os.urandom(16).hex()
