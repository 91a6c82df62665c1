"""Monkey-patches the parts of the actor library Thespian that a subclass cannot override.

Importing the module `transport` applies these patches. Two more are in other modules: `convention.install` replaces
Thespian's tracking of hosts, and this package's `__init__` keeps Thespian from making DNS lookups at import.
"""

from __future__ import annotations

import logging
import resource
from collections.abc import Callable
from datetime import timedelta
from typing import Any

from setproctitle import setproctitle
from thespian.actors import ActorAddress
from thespian.system import logdirector, multiprocCommon, systemBase, systemCommon
from thespian.system.messages.multiproc import EndpointConnected
from thespian.system.transport import IPBase, ReceiveEnvelope, TCPTransport, TransmitIntent, asyncTransportBase

from quaestor_actors.transport import poll_selector, settings
from quaestor_actors.transport.frames import FrameBuffer

OPERATION_TIMEOUT = timedelta(seconds=3)
"""For creating an actor, delivering a message, and the start and the end of an admin. These take milliseconds."""

FRAME_TIMEOUT = timedelta(seconds=5)
"""The time within which a frame must arrive completely."""

SHUTDOWN_DRAIN_TIMEOUT = timedelta(seconds=60)
"""The time that an exiting actor waits for its last messages to be accepted.

Its parent kills it if that takes too long.
"""

MAX_TARGETS = 500
"""To so many actors an endpoint sends at the same time."""

_MIN_RETRY_DELAY = timedelta(microseconds=1)


def apply_patches() -> None:
    """Patch Thespian. Call it once in a process, before the first endpoint opens."""
    _patch_connections()
    _patch_retries()
    _patch_logging()
    _patch_timeouts()
    _patch_core_limit()
    # Thespian formats every message for its log each time that it sends or receives one, although the log is off.
    ReceiveEnvelope.identify = TransmitIntent.identify = _identify_message
    # Users look in ps for the project's name, and for what a process does.
    multiprocCommon.setProcName = logdirector.setProcName = _set_title


def _patch_connections() -> None:
    # Bind the advertised address. Stock binds the empty one, which means all interfaces.
    IPBase.IPActorAddress.bindArgs = property(lambda self: (self.sockname,))
    # The buffer of every connection, also of those that the run loop opens: it is strict, and never unpickles.
    TCPTransport.ReceiveBuffer = FrameBuffer
    # A burst of foreign connections must not fill the queue in which actors wait to be accepted.
    TCPTransport.LISTEN_DEPTH = 1024
    # Stock allows seven minutes, in which any process could hold connections open.
    TCPTransport.MAX_INCOMING_SOCKET_PERIOD = FRAME_TIMEOUT
    # Stock creates a selector for each message, which costs more than the message.
    TCPTransport.selectors = poll_selector
    # `send_queues` sends one message at a time to each target, so this limits targets. Stock allows only 20, so 20
    # actors that hang would block all others.
    asyncTransportBase.MAX_PENDING_TRANSMITS = MAX_TARGETS


def _patch_retries() -> None:
    """Patch the retry times that Thespian's `TransmitIntent`, an outgoing message, reports to the run loop."""
    stock_delay: Callable[[Any, float | None], timedelta] = TransmitIntent.delay
    stock_time_to_retry: Callable[[Any, bool], bool] = TransmitIntent.timeToRetry

    def delay(self: Any, current_time: float | None = None) -> timedelta:
        # Stock takes "no time left" for "nothing to wait for", and sleeps until something else happens. If a process
        # stands still while an intent becomes due, the intent is left lying.
        return max(_MIN_RETRY_DELAY, stock_delay(self, current_time))

    def time_to_retry(self: Any, socketAvail: bool = False) -> bool:  # noqa: ARG001, FBT001, FBT002, N803 - Thespian's signature
        # Stock takes an intent for due whenever there is an idle connection to its target. An intent that waits for its
        # acknowledgement on another connection then finds nothing to read, and does not check again for 34 ms.
        return stock_time_to_retry(self, False)  # noqa: FBT003 - likewise

    TransmitIntent.delay = delay
    TransmitIntent.timeToRetry = time_to_retry


def _patch_logging() -> None:
    # Stock starts a process that writes the log of all others. Here each process writes its own, and the administrator
    # writes the few records that Thespian's code sends from a new actor.
    multiprocCommon._startLogger = _skip_logger  # noqa: SLF001 - no public way
    multiprocCommon.MultiProcAdmin.h_LogRecord = _write_record
    multiprocCommon.MultiProcAdmin._cleanupAdmin = lambda _admin, finish: finish()  # noqa: SLF001 - likewise


def _patch_timeouts() -> None:
    # Stock waits up to a minute, in which the launcher would ignore signals.
    systemBase.MAX_CHILD_ACTOR_CREATE_DELAY = OPERATION_TIMEOUT
    systemBase.MAX_SYSTEM_SHUTDOWN_DELAY = OPERATION_TIMEOUT
    systemBase.MAX_TELL_PERIOD = OPERATION_TIMEOUT
    # Stock ends an actor after seven seconds, whether its last messages are accepted or not.
    systemCommon.MAX_SHUTDOWN_DRAIN_PERIOD = SHUTDOWN_DRAIN_TIMEOUT


def _patch_core_limit() -> None:
    # Stock sets the administrator's hard limit for core dumps to 0, too. No member could then have `rlimits: {core}`.
    stock_start, set_limit = multiprocCommon.startAdmin, resource.setrlimit

    def set_soft_limit_once(number: int, limits: tuple[int, int], /) -> None:
        resource.setrlimit = set_limit
        set_limit(number, (limits[0], resource.getrlimit(number)[1]))

    def start_admin(*arguments: Any) -> None:
        resource.setrlimit = set_soft_limit_once
        stock_start(*arguments)

    multiprocCommon.startAdmin = start_admin


def _identify_message(self: Any) -> str:
    return f"{type(self).__name__}({type(self.message).__name__})"


def _skip_logger(_transport_class: Any, transport: Any, admin: Any, *_others: Any) -> None:
    """Finish the administrator's start without the logger process that stock Thespian waits for."""
    # Only the administrator needs this module here, and has it since its fork. A command would load it for nothing.
    from quaestor_actors.actors.environment import log_to_stderr  # noqa: PLC0415

    log_to_stderr("warning")
    # Actors get this address with the others.
    admin.asLogger = transport.myAddress
    started = TransmitIntent(admin.addrOfStarter, EndpointConnected(0))
    transport.scheduleTransmit(None, started.addCallback(onFailure=systemCommon.actorStartupFailed))
    admin._activate()  # noqa: SLF001 - no public way


def _write_record(_admin: Any, envelope: Any) -> bool:
    record = envelope.message
    logging.getLogger(record.name).handle(record)
    return True


def _set_title(name: str, _address: ActorAddress) -> None:
    setproctitle(f"{settings.get_settings().process_title}: {'actor system' if name == 'MultiProcAdmin' else name}")
