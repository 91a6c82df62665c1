"""Follows which balancer has each queue, and sends the streams of `TakeSlots` there or to this balancer's own queues.

`core/balancing/place.py` decides. The balancer's actor brings the standings of the other hosts.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass, field
from functools import partial
from typing import Any, NamedTuple

import grpc
from google.protobuf.message import DecodeError
from grpc_health.v1 import health_pb2, health_pb2_grpc

from quaestor_actors.adapters.balancing.methods import NOT_KNOWN_DETAILS
from quaestor_actors.adapters.balancing.queues import MAX_STREAMS, ServiceQueues
from quaestor_actors.adapters.balancing.relay import MOVED, Relay
from quaestor_actors.adapters.balancing.streams import Listener, Stream
from quaestor_actors.adapters.connections.tls import load_channel_credentials
from quaestor_actors.client.connections import Connection, make_balancer_pool
from quaestor_actors.core.balancing.live_view import LiveView, ServiceKey, is_cut_off, list_usable
from quaestor_actors.core.balancing.place import ROUND_S, Place, adopt, review
from quaestor_actors.core.queue_standing import Standing
from quaestor_actors.core.spec import BalancerSpec
from quaestor_actors.core.xds.names import build_resource_name
from quaestor_actors.errors import OperationError
from quaestor_actors.rpc.service_discovery_pb2 import SlotRequest

LEARNING_S = 2.0
"""A new balancer admits no stream until the others have told it where the queues are, but for at most so long."""


class Move(NamedTuple):
    service: str
    address: str
    """That of the new holder."""
    reason: str


@dataclass(slots=True, eq=False)
class _Service:
    name: str
    place: Place
    is_named: bool
    target: Connection[str, Any] | None = None
    """The connection to the holder, if its streams are relayed."""
    relays: set[Relay] = field(default_factory=set)

    @property
    def may_relay(self) -> bool:
        return self.place.holder != self.place.own and not self.place.has_failed(self.place.holder)

    @property
    def key(self) -> ServiceKey:
        scope, slash, name = self.name.partition("/")
        return (scope, name) if slash else ("", self.name)


class QueuePlaces:
    """Thread-safe."""

    def __init__(
        self,
        spec: BalancerSpec,
        balancers: Mapping[str, str],
        host: str,
        *,
        queues: ServiceQueues,
        view: Callable[[], LiveView],
        on_order: Callable[[ServiceKey], None],
    ) -> None:
        """`balancers` and `host` are as for `BalancerServer`."""
        self._hosts, self._queues, self._view, self._on_order = balancers, queues, view, on_order
        self._lock = threading.RLock()
        self._services: dict[str, _Service] = {}
        for own in (address for address, name in balancers.items() if name == host):
            for each in (each for each in spec.services if each.has_queue):
                named = (address for name in each.queue_hosts for address in balancers if balancers[address] == name)
                place = Place(own=own, order=tuple(dict.fromkeys((*named, *balancers))))
                self._services[each.name] = _Service(each.name, place, host in each.queue_hosts)
                queues.set_order(each.name, place.order, is_moving=False)
        self._learns_until = time.monotonic() + LEARNING_S * bool(self._services)
        tls = spec.own_client_tls
        self._connections = make_balancer_pool(partial(load_channel_credentials, **asdict(tls)) if tls else None)

    def get_order(self, service: ServiceKey) -> Sequence[str]:
        found = self._services.get(build_resource_name(*service))
        return tuple(self._hosts) if found is None else found.place.order

    def is_holder(self, service: str) -> bool:
        return (found := self._services.get(service)) is not None and found.place.holder == found.place.own

    def describe_split(self, service: str) -> tuple[float, str] | None:
        """Return for how long another balancer has had a queue of the service beside this one, and which."""
        if (found := self._services.get(service)) is None or not found.place.is_split(now := time.monotonic()):
            return None
        first, second = sorted(f"{self._hosts[each]} ({each})" for each in (found.place.own, found.place.rival))
        return now - found.place.overlapped_since, f"the balancers of {first} and {second} both give out its slots"

    # Rounds

    def list_standings(self) -> tuple[Standing, ...]:
        return tuple(map(self._describe, self._list_shared()))

    def exchange(self, standings: Sequence[Standing]) -> tuple[Standing, ...]:
        """Take the standings of another balancer, and return this one's."""
        with self._lock:
            self._learns_until = 0.0
            for each in self._services.values():
                self._set_place(each, adopt(each.place, _select(standings, each)))
        return self.list_standings()

    def end_round(self, standings: Sequence[Standing] | None, *, is_complete: bool) -> list[Move]:
        """Take the other hosts' standings, or None if one has an earlier version. Return this balancer's moves."""
        moves = []
        with self._lock:
            shared = self._list_shared()
            for each in self._services.values():
                if each not in shared:
                    self._set_target(each, None)
                    continue
                heard = [*_select(standings or (), each), self._describe(each)]
                before = adopt(each.place, heard)
                place, reason = review(before, heard, has_earlier_version=standings is None, now=time.monotonic())
                if reason and place.holder != before.holder:
                    text = (
                        f"the queue moves to {self._hosts[place.holder]}, because {self._hosts[before.holder]} {reason}"
                    )
                    moves.append(Move(each.name, place.holder, text))
                self._set_place(each, place)
            for holder in {each.place.holder for each in shared if each.may_relay}:
                self._check_holder(holder)
            if is_complete:
                self._learns_until = 0.0
        return moves

    def _list_shared(self) -> list[_Service]:
        """The balancers of other hosts do not know a member that only this host can reach."""
        usable = {each.name: list_usable(self._view(), each.key) for each in self._services.values()}
        return [
            each for name, each in self._services.items() if not any(at.registration.is_local for at in usable[name])
        ]

    def _describe(self, service: _Service) -> Standing:
        place, view = service.place, self._view()
        use = self._queues.describe_use(service.name, host=place.own.rpartition(":")[0])
        return Standing(
            service=service.name,
            balancer=place.own,
            term=place.term,
            order=place.order,
            is_named=service.is_named,
            members=len(list_usable(view, service.key)),
            is_cut_off=is_cut_off(view, service.key),
            has_members=use.has_members,
            has_far_callers=use.has_far_callers,
            used_s=use.used_s,
            called_s=use.called_s,
        )

    def _set_place(self, service: _Service, place: Place) -> None:
        before, service.place = service.place, place
        if place.order != before.order:
            self._queues.set_order(service.name, place.order, is_moving=place.holder != before.holder)
            self._on_order(service.key)
        if place.holder != before.holder or not service.may_relay:
            self._set_target(service, None)
        if place.holder != before.holder and service.may_relay:
            self._check_holder(place.holder)

    # Relays

    def _check_holder(self, address: str) -> None:
        """Ask by the way that a relay would take, because a firewall may close only that."""
        # The certificate cannot be read at the moment, or the balancer is ending.
        with suppress(OperationError, ValueError):
            connection = self._connections.acquire(address)
            self._connections.release(connection, time.monotonic())
            check = health_pb2_grpc.HealthStub(connection.channel[0]).Check
            call = check.future(health_pb2.HealthCheckRequest(), timeout=2 * ROUND_S)
            call.add_done_callback(partial(self._on_checked, connection))

    def _on_checked(self, connection: Connection[str, Any], call: Any) -> None:
        serves = call.code() is grpc.StatusCode.OK and call.result().status == health_pb2.HealthCheckResponse.SERVING
        with self._lock:
            for each in self._list_shared():
                if each.place.holder == connection.location and each.may_relay:
                    self._set_target(each, connection if serves else None)

    def _set_target(self, service: _Service, target: Connection[str, Any] | None) -> None:
        service.target = target
        if target is not None:
            self._queues.end_streams(service.name, MOVED)
        while target is None and service.relays:
            service.relays.pop().end()

    def serve(self, stream: Stream) -> None:
        listener: Listener | None = None

        def listen(raw: bytes | None) -> None:
            nonlocal listener
            listener = listener or self._choose_listener(stream, raw)
            listener(raw)

        stream.read(listen)

    def _choose_listener(self, stream: Stream, raw: bytes | None) -> Listener:
        serve_here, first = partial(self._queues.handle, stream), SlotRequest()
        # The queues refuse such a stream.
        with suppress(DecodeError):
            first.ParseFromString(raw or b"")
        with self._lock:
            if (service := self._services.get(build_resource_name(first.scope, first.service_name))) is None:
                return serve_here
            if time.monotonic() < self._learns_until:
                stream.end(grpc.StatusCode.UNAVAILABLE, NOT_KNOWN_DETAILS)
            elif service.target and not first.is_relayed and len(service.relays) < MAX_STREAMS:
                relay = Relay(
                    stream, first, service.target.channel, serve_here=serve_here, on_end=partial(self._forget, service)
                )
                service.relays.add(relay)
                return relay.forward
        return serve_here

    def _forget(self, service: _Service, relay: Relay) -> None:
        with self._lock:
            service.relays.discard(relay)

    def close(self) -> None:
        with self._lock:
            channels = self._connections.close()
            for each in self._services.values():
                self._set_target(each, None)
        for channel, _ in channels:
            channel.close()


def _select(standings: Sequence[Standing], service: _Service) -> list[Standing]:
    return [each for each in standings if each["service"] == service.name]
