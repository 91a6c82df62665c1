"""The registrar and the balancer of a site, each in a process of its own.

`main` takes the arguments `registrar|balancer DESCRIPTOR`. The process receives its input through the pipe with that
descriptor, until the other end is closed. Two processes are necessary because gRPC's asyncio works well with only one
event loop in each.
"""

from __future__ import annotations

import logging
import os
import socket
import sys
import threading
import time
import traceback
from collections.abc import Sequence
from dataclasses import dataclass
from multiprocessing.connection import Connection
from queue import Empty, SimpleQueue

from quaestor_actors.adapters.balancing.balancer import BalancerBecameReady, BalancerServer, Notice
from quaestor_actors.adapters.etcd.store_thread import StoreThread
from quaestor_actors.core.registry import registrar
from quaestor_actors.core.registry.registrar import Event, LogWarning, NotifySubscribers, RegistrarSettings
from quaestor_actors.core.registry.store_keys import LOCATION_KEY_PREFIX, LeaseOwner
from quaestor_actors.core.spec import BalancerSpec, StoreSpec
from quaestor_actors.core.store import NO_LEASE, Store
from quaestor_actors.core.store_requests import ClockAdvanced, compute_lease_renewal_interval_s


@dataclass(frozen=True, slots=True, kw_only=True)
class RegistrarStart:
    """The first message to a registrar. The events of its owners follow."""

    store: StoreSpec | None
    """None: the caller passes the stores."""
    lease: int
    """The lease of a predecessor."""
    ttl_s: float


def registrar_role(pipe: Connection, stores: Sequence[Store] = ()) -> None:
    """Act like the registry actor: send the notifications for followers, and the lease."""
    start: RegistrarStart = pipe.recv()
    events: SimpleQueue[Event | BaseException | None] = SimpleQueue()
    link = StoreThread(
        stores or [_etcd(start)],
        prefix=LOCATION_KEY_PREFIX,
        owner=LeaseOwner(cluster="site", host=socket.gethostname(), pid=os.getpid()),
        on_event=events.put,
        on_crash=events.put,
    )
    link.start()
    threading.Thread(target=_listen, args=(pipe, events), daemon=True).start()
    try:
        _decide(pipe, link, events, start)
    finally:
        link.stop()


def _decide(
    pipe: Connection, link: StoreThread, events: SimpleQueue[Event | BaseException | None], start: RegistrarStart
) -> None:
    rules = RegistrarSettings(
        ttl_s=start.ttl_s, refresh_interval_s=min(RegistrarSettings().refresh_interval_s, start.ttl_s / 5)
    )
    state = registrar.create_registrar(now=time.monotonic(), lease=start.lease)
    event: Event | None = ClockAdvanced()
    while event is not None:
        now, lease = time.monotonic(), state.lease
        state, effects = registrar.decide(state, event, now, rules)
        for effect in effects:
            match effect:
                case NotifySubscribers():
                    pipe.send(effect)
                case LogWarning():
                    logging.getLogger("registrar").warning("%s", effect.text)
                case _:
                    link.perform(effect)
        if state.lease not in {lease, NO_LEASE}:
            pipe.send(state.lease)
        event = _next(events, registrar.compute_next_deadline(state, now, rules))


def _etcd(start: RegistrarStart) -> Store:
    # Imported only here: with given stores, its grpc.aio would disturb others in the same process.
    from quaestor_actors.adapters.etcd.store import EtcdStore  # noqa: PLC0415

    assert start.store is not None
    patience_s = compute_lease_renewal_interval_s(start.ttl_s)
    return EtcdStore(start.store, environ={}, log=logging.getLogger("etcd"), keep_alive_timeout_s=patience_s)


def _listen(pipe: Connection, events: SimpleQueue[Event | BaseException | None]) -> None:
    try:
        while True:
            events.put(pipe.recv())
    except (EOFError, OSError):
        events.put(None)


def _next(events: SimpleQueue[Event | BaseException | None], deadline: float | None) -> Event | None:
    timeout_s = None if deadline is None else max(0.0, deadline - time.monotonic())
    try:
        event = events.get(timeout=timeout_s)
    except Empty:
        return ClockAdvanced()
    if isinstance(event, BaseException):
        raise event
    return event


def balancer_role(pipe: Connection) -> None:
    """Act like the balancer actor: send the port, follow the registrations, and report when it serves."""
    spec: BalancerSpec = pipe.recv()

    def noticed(notice: Notice) -> None:
        if isinstance(notice, BalancerBecameReady):
            pipe.send("serving")

    balancer = BalancerServer(spec, on_notice=noticed, on_crash=_crash)
    pipe.send(balancer.start())
    try:
        while True:
            tell: NotifySubscribers = pipe.recv()
            if tell.is_snapshot:
                balancer.set_registrations(tell.added)
            else:
                balancer.change_registrations(added=tell.added, removed=tell.removed)
    except EOFError:
        balancer.stop()


def _crash(error: BaseException) -> None:
    traceback.print_exception(error)
    os._exit(1)


def main() -> None:
    """Run the given role."""
    role, descriptor = sys.argv[1:]
    play = {"registrar": registrar_role, "balancer": balancer_role}[role]
    play(Connection(int(descriptor)))
