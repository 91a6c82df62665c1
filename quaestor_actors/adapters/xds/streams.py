"""The gRPC service of xDS: one open stream for each client."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Collection
from functools import partial
from typing import Any
from urllib.parse import unquote

import grpc
from envoy.config.core.v3 import base_pb2
from envoy.service.discovery.v3 import discovery_pb2
from google.protobuf.message import DecodeError

from quaestor_actors.adapters.xds.catalog import TYPE_URLS, Catalog
from quaestor_actors.core.location import split_address
from quaestor_actors.core.xds.clients import XdsClient, XdsRejected
from quaestor_actors.core.xds.stream import (
    ALL,
    DeltaRequest,
    Kind,
    Request,
    Stream,
    TooManyNamesError,
    asks,
    heard,
    next_response,
)

MAX_TEXT = 4_000
"""Texts of clients are cut to this length: gRPC reports the faults of all resources in one."""

_SERVICE = "envoy.service.discovery.v3.AggregatedDiscoveryService"

_KINDS = {url: kind for kind, url in TYPE_URLS.items()}


_CatalogFor = Callable[[base_pb2.Node, str], Catalog]

_Context = grpc.aio.ServicerContext[Any, Any]


class Streams:
    """All open streams. Call the methods on the loop, except `clients`."""

    def __init__(self, catalog_for: _CatalogFor, *, on_rejection: Callable[[XdsRejected], None]) -> None:
        """Begin without streams.

        Args:
            catalog_for: Returns the resources as a client gets them, from its node and its IP address.
            on_rejection: Called with each resource that a client rejects.
        """
        self._catalog_for = catalog_for
        self._on_rejection = on_rejection
        self._open: set[_OpenStream] = set()

    def __len__(self) -> int:
        return len(self._open)

    def add_to(self, server: grpc.aio.Server) -> None:
        """Make a server answer xDS clients. Requests and responses are bytes, because many clients share a response."""
        handlers: dict[str, grpc.RpcMethodHandler[Any, Any]] = {
            name: grpc.stream_stream_rpc_method_handler(partial(self._serve, is_delta))
            for name, is_delta in (("StreamAggregatedResources", False), ("DeltaAggregatedResources", True))
        }
        server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler(_SERVICE, handlers),))

    def push(self, names: Collection[str]) -> None:
        """Send changed services to the clients that follow them."""
        for stream in self._open:
            if stream.follows(names):
                stream.wake()

    def push_all(self) -> None:
        """Send all clients the resources that they wait for."""
        for stream in self._open:
            stream.wake()

    def clients(self) -> tuple[XdsClient, ...]:
        """Return all clients. Thread-safe."""
        now = time.monotonic()
        return tuple(stream.client(now) for stream in list(self._open))

    async def _serve(self, is_delta: bool, _requests: object, context: _Context) -> None:  # noqa: FBT001 - by `partial`
        stream = _OpenStream(context, is_delta=is_delta, catalog_for=self._catalog_for, on_rejection=self._on_rejection)
        self._open.add(stream)
        try:
            await stream.run()
        finally:
            self._open.discard(stream)


class _OpenStream:
    """One client."""

    def __init__(
        self,
        context: _Context,
        *,
        is_delta: bool,
        catalog_for: _CatalogFor,
        on_rejection: Callable[[XdsRejected], None],
    ) -> None:
        self._context = context
        self._read = _delta_request if is_delta else _request
        self._catalog_for = catalog_for
        self._on_rejection = on_rejection
        self._opened_at = time.monotonic()
        self._address = _address_of(context.peer())
        self._state = Stream(is_delta=is_delta)
        self._node = base_pb2.Node()
        self._catalog: Catalog | None = None
        """None before the first request, which says what client it is."""
        self._news = asyncio.Event()
        self._has_ended = False

    def follows(self, names: Collection[str]) -> bool:
        """Whether the client follows one of these services."""
        return any(each.follows_all or not each.names.isdisjoint(names) for each in self._state.subscriptions.values())

    def wake(self) -> None:
        """Look for something to send."""
        self._news.set()

    async def run(self) -> None:
        """Serve the client until it leaves."""
        reading = asyncio.create_task(self._listen())
        # It may fail while this waits for news.
        reading.add_done_callback(lambda _: self.wake())
        try:
            while not reading.done():
                await self._news.wait()
                self._news.clear()
                await self._catch_up()
        finally:
            reading.cancel()
        try:
            reading.result()
        except _RefusedError as error:
            await self._context.abort(error.code, str(error))

    async def _listen(self) -> None:
        while (raw := await self._context.read()) is not grpc.aio.EOF:
            node, request = self._read(raw)
            if self._catalog is None:
                self._node = node
                self._catalog = self._catalog_for(node, split_address(self._address)[0])
            if request is None:
                continue
            before = self._state
            try:
                self._state, rejected = heard(before, request)
            except TooManyNamesError as error:
                raise _RefusedError(grpc.StatusCode.RESOURCE_EXHAUSTED, str(error)) from error
            for rejection in rejected:
                self._on_rejection(XdsRejected(client=self.client(time.monotonic()), rejection=rejection))
            if asks(before, self._state, request.kind):
                self.wake()

    async def _catch_up(self) -> None:
        """Send everything that the client does not have yet. Changes during a slow write are sent together."""
        while self._catalog is not None and (due := next_response(self._state, self._catalog)) is not None:
            self._state, response = due
            await self._context.write(self._catalog.encoded(response, is_delta=self._state.is_delta))

    def client(self, now: float) -> XdsClient:
        """Return what is known of the client. Thread-safe."""
        state, node = self._state, self._node
        subscriptions = state.subscriptions.values()
        followed = {ALL if each.follows_all else name for each in subscriptions for name in each.names or {ALL}}
        catalog = self._catalog
        unserved = () if catalog is None else (name for name in followed - {ALL} if not catalog.has_members(name))
        return XdsClient(
            address=self._address,
            node_id=node.id[:MAX_TEXT],
            cluster=node.cluster[:MAX_TEXT],
            user_agent=node.user_agent_name[:MAX_TEXT],
            user_agent_version=version_of(node)[:MAX_TEXT],
            connected_s=now - self._opened_at,
            services=tuple(sorted(followed)),
            unserved=tuple(sorted(unserved)),
            is_current=all(each.is_answered for each in subscriptions) and not state.rejections,
            rejections=state.rejections,
        )


class _RefusedError(Exception):
    """A request cannot be served, and its stream ends."""

    def __init__(self, code: grpc.StatusCode, reason: str) -> None:
        super().__init__(reason)
        self.code = code


def _error_of(message: discovery_pb2.DiscoveryRequest | discovery_pb2.DeltaDiscoveryRequest) -> str:
    """Return why a client rejects a response, in its own words; empty: it does not."""
    if not message.HasField("error_detail"):
        return ""
    # Envoy writes the whole rejected resource before the reason.
    return message.error_detail.message.rpartition("\n: ")[2][:MAX_TEXT] or "no reason given"


def _request(raw: bytes) -> tuple[base_pb2.Node, Request | None]:
    """Return the client and its request; None: it is about a kind of resource that we do not have."""
    message = _decoded(discovery_pb2.DiscoveryRequest, raw)
    kind = _kind_of(message.type_url)
    if kind is None:
        return message.node, None
    return message.node, Request(
        kind=kind,
        names=message.resource_names,
        nonce=message.response_nonce,
        error=_error_of(message),
    )


def _delta_request(raw: bytes) -> tuple[base_pb2.Node, DeltaRequest | None]:
    """Return the same for a client that wants changes alone."""
    message = _decoded(discovery_pb2.DeltaDiscoveryRequest, raw)
    kind = _kind_of(message.type_url)
    if kind is None:
        return message.node, None
    return message.node, DeltaRequest(
        kind=kind,
        subscribed=message.resource_names_subscribe,
        unsubscribed=message.resource_names_unsubscribe,
        versions=message.initial_resource_versions,
        nonce=message.response_nonce,
        error=_error_of(message),
    )


def _decoded(kind: type[Any], raw: bytes) -> Any:
    try:
        return kind.FromString(raw)
    except DecodeError as error:
        raise _RefusedError(grpc.StatusCode.INVALID_ARGUMENT, "the request is not a message of xDS") from error


def _kind_of(type_url: str) -> Kind | None:
    if not type_url:
        raise _RefusedError(grpc.StatusCode.INVALID_ARGUMENT, "type_url is missing: it names the kind of resource")
    return _KINDS.get(type_url)


def _address_of(peer: str) -> str:
    """Return `HOST:PORT` from gRPC's name of a client, such as `ipv6:%5B::1%5D:43210`."""
    return unquote(peer).partition(":")[2]


def version_of(node: base_pb2.Node) -> str:
    """Return the version of a client. gRPC and Envoy name it in different fields."""
    if node.user_agent_version:
        return str(node.user_agent_version)
    if not node.HasField("user_agent_build_version"):
        return ""
    build = node.user_agent_build_version.version
    return f"{build.major_number}.{build.minor_number}.{build.patch}"
