"""A gRPC server interceptor that forwards leader-only calls to the leader. It needs grpcio.

`quaestor_actors.cluster.aio.calls` has the same for `grpc.aio`.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from types import ModuleType
from typing import Any

import grpc

from quaestor_actors.cluster.leader_address import PathPrefixes, find_leader_address, find_other_leader
from quaestor_actors.cluster.member import BaseCluster
from quaestor_actors.util.tracing import add_trace_metadata, bypass_interceptors

LEADER_KEY = "quaestor-leader"
"""The key of the gRPC trailer that has the leader's address."""
FORWARDED_KEY = "quaestor-forwarded"
"""The metadata key which shows that a member has forwarded a call. It is not forwarded again, to prevent loops."""

OPTIONS = (
    ("grpc.enable_http_proxy", 0),
    ("grpc.max_receive_message_length", -1),
    ("grpc.max_send_message_length", -1),
    # The client decides about retries.
    ("grpc.enable_retries", 0),
    # A new leader may lead before its server listens. gRPC would wait up to two minutes until the next try.
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.min_reconnect_backoff_ms", 1000),
    ("grpc.max_reconnect_backoff_ms", 1000),
)
_CONNECTION_KEYS = frozenset({"user-agent", "te", "content-type", "accept-encoding"})
"""The metadata keys that gRPC sets itself on each connection, besides those that begin with `grpc-`."""
_NO_DEADLINE_S = 1e9
"""The remaining time above which a call counts as having no deadline."""

Metadata = tuple[tuple[str, Any], ...]


class Route:
    """Decides whether a gRPC call is handled here, forwarded to the leader, or refused."""

    def __init__(self, cluster: BaseCluster, methods: Sequence[str], address: str, *, is_forwarding: bool) -> None:
        """Store the routing settings, which `LeaderOnlyCalls` describes."""
        self._cluster = cluster
        self._methods = PathPrefixes(methods)
        self._address_key = address
        self._is_forwarding = is_forwarding

    def is_for_leader(self, method: str) -> bool:
        """Return whether the method is leader-only and this process is not the leader."""
        return method in self._methods and not self._cluster.is_leader()

    def leader_address(self) -> str | None:
        """Return the leader's address, or None if no other process leads or the leader has no address."""
        leader = find_other_leader(self._cluster)
        return None if leader is None else find_leader_address(leader, self._address_key)

    def target(self, metadata: Metadata) -> str | None:
        """Return the address to which a call is forwarded, or None if the call is to be refused."""
        is_forwarded = any(key == FORWARDED_KEY for key, _ in metadata)
        return self.leader_address() if self._is_forwarding and not is_forwarded else None

    def refusal(self) -> tuple[str, Metadata]:
        """Return the error text and the trailers with which a leader-only call is refused."""
        address = self.leader_address()
        if address is not None:
            return f"only the leader answers this; it is at {address}", ((LEADER_KEY, address),)
        leader = find_other_leader(self._cluster)
        if leader is None:
            return "no leader at the moment; try again soon", ()
        return f"the leader {leader.identifier} has no address {self._address_key!r} in its metadata", ()


def forwarded(metadata: Metadata) -> Metadata:
    """Return a call's metadata for forwarding to the leader: without gRPC's own keys, plus `FORWARDED_KEY`."""
    own = (
        (key, value) for key, value in metadata if not key.startswith((":", "grpc-")) and key not in _CONNECTION_KEYS
    )
    return (*own, (FORWARDED_KEY, "1"))


def time_left(context: Any) -> float | None:
    """Return the seconds until a call's deadline, or None if it has no deadline."""
    found: float | None = context.time_remaining()
    return None if found is None or found > _NO_DEADLINE_S else found


class BaseLeaderOnlyCalls:
    """The base class with the non-blocking methods of `LeaderOnlyCalls`."""

    def __init__(
        self,
        cluster: BaseCluster,
        methods: Sequence[str],
        *,
        address: str = "grpc",
        forward: bool = True,
        credentials: grpc.ChannelCredentials | None = None,
    ) -> None:
        """Create the interceptor, to be passed to a gRPC server.

        Args:
            cluster: the membership of this process.
            methods: services such as `/shop.Orders/`, and methods such as `/shop.Orders/Place`.
            address: the key in the leader's metadata that has its address: `HOST:PORT`, or a port of its host.
            forward: False: refuse the call with UNAVAILABLE, and the address in the trailer `quaestor-leader`.
            credentials: for the connection to the leader; None: plain text.
        """
        self._route = Route(cluster, methods, address, is_forwarding=forward)
        self._credentials = credentials
        self._lock = threading.Lock()
        self._channel: tuple[str, Any] | None = None

    def _get_channel(self, address: str, api: ModuleType) -> Any:
        """Return a channel of `grpc` or `grpc.aio`, which is kept until another address is asked for."""
        with self._lock:
            if self._channel is not None and self._channel[0] == address:
                return self._channel[1]
            # Calls to the previous leader continue; their channel closes with the last of them.
            if self._credentials is None:
                channel = api.insecure_channel(address, options=OPTIONS)
            else:
                channel = api.secure_channel(address, self._credentials, options=OPTIONS)
            self._channel = address, channel
            return channel


class LeaderOnlyCalls(BaseLeaderOnlyCalls, grpc.ServerInterceptor):
    """A gRPC server interceptor that forwards calls of chosen methods to the group's leader.

    Example:
        cluster = Cluster("shop", metadata={"grpc": 5161})
        server = grpc.server(pool, interceptors=[LeaderOnlyCalls(cluster, ["/shop.Orders/"])])
    """

    def intercept_service(
        self, continuation: Callable[[Any], Any], handler_call_details: grpc.HandlerCallDetails
    ) -> Any:
        """Return the handler for a call, which serves it here, forwards it to the leader, or refuses it."""
        handler = continuation(handler_call_details)
        if handler is None or not self._route.is_for_leader(handler_call_details.method):
            return handler
        kind = (bool(handler.request_streaming), bool(handler.response_streaming))
        target = self._route.target(tuple(handler_call_details.invocation_metadata or ()))
        if target is None:
            return HANDLERS[kind](self._refuse_stream if kind[1] else self._refuse)
        call = getattr(self._get_channel(target, grpc), CALLS[kind])(handler_call_details.method)
        return HANDLERS[kind](_forward_stream(call) if kind[1] else _forward_unary(call))

    def _refuse(self, _request: Any, context: grpc.ServicerContext) -> Any:
        text, trailers = self._route.refusal()
        context.set_trailing_metadata(trailers)
        context.abort(grpc.StatusCode.UNAVAILABLE, text)

    def _refuse_stream(self, request: Any, context: grpc.ServicerContext) -> Iterator[Any]:
        yield self._refuse(request, context)


CALLS = {
    (False, False): "unary_unary",
    (False, True): "unary_stream",
    (True, False): "stream_unary",
    (True, True): "stream_stream",
}
HANDLERS: dict[tuple[bool, bool], Callable[..., Any]] = {
    kind: getattr(grpc, f"{name}_rpc_method_handler") for kind, name in CALLS.items()
}
"""The handler factory for each kind of call. Without serializers, messages pass as bytes."""


def _forward_unary(call: Any) -> Callable[[Any, grpc.ServicerContext], Any]:
    def answer(request: Any, context: grpc.ServicerContext) -> Any:
        # A future can be cancelled while it runs; the plain call cannot.
        leader_call = _call_leader(call.future, request, context)
        context.send_initial_metadata(leader_call.initial_metadata() or ())
        _relay_status(leader_call, context)
        return leader_call.result()

    return answer


def _forward_stream(call: Any) -> Callable[[Any, grpc.ServicerContext], Iterator[Any]]:
    def answer(request: Any, context: grpc.ServicerContext) -> Iterator[Any]:
        with bypass_interceptors():
            leader_call = _call_leader(call, request, context)
        context.send_initial_metadata(leader_call.initial_metadata() or ())
        with suppress(grpc.RpcError):
            yield from leader_call
        _relay_status(leader_call, context)

    return answer


def _call_leader(call: Callable[..., Any], request: Any, context: grpc.ServicerContext) -> Any:
    """Start a call to the leader on behalf of a client. It is cancelled when the client's call ends."""
    is_over = threading.Event()
    requests = request if isinstance(request, bytes) else _relay_requests(request, is_over)
    metadata = add_trace_metadata(forwarded(tuple(context.invocation_metadata())))
    leader_call = call(requests, timeout=time_left(context), metadata=metadata)

    def cancel() -> None:
        leader_call.cancel()
        is_over.set()

    if not context.add_callback(cancel):
        cancel()
    return leader_call


def _relay_requests(requests: Iterator[bytes], is_over: threading.Event) -> Iterator[bytes]:
    """If the client disconnects, block until the call is over, or its stream would look complete to the leader."""
    try:
        yield from requests
    except grpc.RpcError:
        is_over.wait()


def _relay_status(leader_call: Any, context: grpc.ServicerContext) -> None:
    """Wait for the forwarded call to end, and give the client's call the same status and trailers."""
    code = leader_call.code()
    context.set_trailing_metadata(leader_call.trailing_metadata() or ())
    if code is not grpc.StatusCode.OK:
        context.abort(code, leader_call.details() or "")
