"""Serves xDS over gRPC: keeps a stream open for each client, and sends it the resources it asks for."""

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

from quaestor_actors.adapters.xds.catalog import TYPE_URLS, ClientCatalog
from quaestor_actors.core.location import split_address
from quaestor_actors.core.xds.clients import XdsClient, XdsRejected
from quaestor_actors.core.xds.stream import (
    WILDCARD,
    DeltaRequest,
    ResourceKind,
    StateOfWorldRequest,
    TooManyNamesError,
    XdsStreamState,
    apply_request,
    asks_for_resources,
    is_from_new_client,
    plan_response,
)

_MAX_TEXT_LENGTH = 4_000
"""So much is kept of a text from a client. gRPC reports the errors of all resources in one text."""

_SERVICE_NAME = "envoy.service.discovery.v3.AggregatedDiscoveryService"

_KINDS_BY_TYPE_URL = {url: kind for kind, url in TYPE_URLS.items()}


_CatalogFactory = Callable[[base_pb2.Node, str, bool], ClientCatalog]

_Context = grpc.aio.ServicerContext[Any, Any]


class DiscoveryService:
    """The xDS discovery service (ADS), which holds one open stream for each client.

    Call the methods on the loop, except `list_clients`.
    """

    def __init__(self, build_catalog: _CatalogFactory, *, on_rejection: Callable[[XdsRejected], None]) -> None:
        """`build_catalog` gets a client's node, its IP address, and whether it is new."""
        self.build_catalog = build_catalog
        self.on_rejection = on_rejection
        self._streams: set[_OpenStream] = set()

    def __len__(self) -> int:
        return len(self._streams)

    def add_to_server(self, server: grpc.aio.Server) -> None:
        """Requests and responses are handled as bytes, because many clients share a response."""
        handlers: dict[str, grpc.RpcMethodHandler[Any, Any]] = {
            name: grpc.stream_stream_rpc_method_handler(partial(self._serve, is_delta))
            for name, is_delta in (("StreamAggregatedResources", False), ("DeltaAggregatedResources", True))
        }
        server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler(_SERVICE_NAME, handlers),))

    def push_services(self, names: Collection[str]) -> None:
        """Send the changed services to the clients that subscribe to them."""
        for stream in self._streams:
            if stream.follows_any(names):
                stream.wake()

    def has_subscriber(self, name: str) -> bool:
        """Return whether a client subscribes to a service, by its name or to all."""
        return any(stream.follows_any((name,)) for stream in self._streams)

    def push_all(self) -> None:
        """Send all clients the resources that they wait for."""
        for stream in self._streams:
            stream.wake()

    def list_clients(self) -> tuple[XdsClient, ...]:
        now = time.monotonic()
        return tuple(stream.describe(now) for stream in list(self._streams))

    async def _serve(self, is_delta: bool, _requests: object, context: _Context) -> None:  # noqa: FBT001 - by `partial`
        stream = _OpenStream(self, context, is_delta=is_delta)
        self._streams.add(stream)
        try:
            await stream.run()
        finally:
            self._streams.discard(stream)


class _OpenStream:
    def __init__(self, service: DiscoveryService, context: _Context, *, is_delta: bool) -> None:
        self._service = service
        self._context = context
        self._parse_request = _parse_delta if is_delta else _parse_full
        self._opened_at = time.monotonic()
        self._address = _parse_peer(context.peer())
        self._state = XdsStreamState(is_delta=is_delta)
        self._node = base_pb2.Node()
        self._catalog: ClientCatalog | None = None
        """None before the first request, which says what kind of client it is."""
        self._woken = asyncio.Event()

    def follows_any(self, names: Collection[str]) -> bool:
        return any(each.is_wildcard or not each.names.isdisjoint(names) for each in self._state.subscriptions.values())

    def wake(self) -> None:
        """Make the stream check whether it has a response to send."""
        self._woken.set()

    async def run(self) -> None:
        """Serve the client until it leaves."""
        reading = asyncio.create_task(self._read_requests())
        # It may fail while this waits for an update.
        reading.add_done_callback(lambda _: self.wake())
        try:
            while not reading.done():
                await self._woken.wait()
                self._woken.clear()
                await self._send_due()
        finally:
            reading.cancel()
        try:
            reading.result()
        except _RefusedError as error:
            await self._context.abort(error.code, str(error))

    async def _read_requests(self) -> None:
        while (raw := await self._context.read()) is not grpc.aio.EOF:
            node, request = self._parse_request(raw)
            if self._catalog is None:
                self._node = node
                is_new = request is not None and is_from_new_client(request)
                self._catalog = self._service.build_catalog(node, split_address(self._address)[0], is_new)
            if request is None:
                continue
            before = self._state
            try:
                self._state, rejected = apply_request(before, request)
            except TooManyNamesError as error:
                raise _RefusedError(grpc.StatusCode.RESOURCE_EXHAUSTED, str(error)) from error
            for rejection in rejected:
                self._service.on_rejection(XdsRejected(client=self.describe(time.monotonic()), rejection=rejection))
            if asks_for_resources(before, self._state, request.kind):
                self.wake()

    async def _send_due(self) -> None:
        """Send everything that the client does not have yet. Changes during a slow write are sent together."""
        while self._catalog is not None and (due := plan_response(self._state, self._catalog)) is not None:
            self._state, response = due
            await self._context.write(self._catalog.encode_response(response, is_delta=self._state.is_delta))

    def describe(self, now: float) -> XdsClient:
        """This is thread-safe."""
        state, node = self._state, self._node
        subscriptions = state.subscriptions.values()
        followed = {
            WILDCARD if each.is_wildcard else name for each in subscriptions for name in each.names or {WILDCARD}
        }
        catalog = self._catalog
        unserved = () if catalog is None else (name for name in followed - {WILDCARD} if not catalog.has_members(name))
        return XdsClient(
            address=self._address,
            node_id=node.id[:_MAX_TEXT_LENGTH],
            cluster=node.cluster[:_MAX_TEXT_LENGTH],
            user_agent=node.user_agent_name[:_MAX_TEXT_LENGTH],
            user_agent_version=format_version(node)[:_MAX_TEXT_LENGTH],
            connected_s=now - self._opened_at,
            services=tuple(sorted(followed)),
            unserved=tuple(sorted(unserved)),
            is_current=all(each.is_answered for each in subscriptions) and not state.rejections,
            rejections=state.rejections,
        )


class _RefusedError(Exception):
    """A request cannot be served, which ends its stream."""

    def __init__(self, code: grpc.StatusCode, reason: str) -> None:
        super().__init__(reason)
        self.code = code


def _get_error(message: discovery_pb2.DiscoveryRequest | discovery_pb2.DeltaDiscoveryRequest) -> str:
    """Return the client's error message if its request rejects a response, else an empty string."""
    if not message.HasField("error_detail"):
        return ""
    # Envoy writes the whole rejected resource before the reason.
    return message.error_detail.message.rpartition("\n: ")[2][:_MAX_TEXT_LENGTH] or "no reason given"


def _parse_full(raw: bytes) -> tuple[base_pb2.Node, StateOfWorldRequest | None]:
    """The request is None if it is about a kind of resource that this server does not have."""
    message = _decode(discovery_pb2.DiscoveryRequest, raw)
    kind = _parse_kind(message.type_url)
    if kind is None:
        return message.node, None
    return message.node, StateOfWorldRequest(
        kind=kind,
        resource_names=message.resource_names,
        version=message.version_info,
        nonce=message.response_nonce,
        error=_get_error(message),
    )


def _parse_delta(raw: bytes) -> tuple[base_pb2.Node, DeltaRequest | None]:
    """As `_parse_full`."""
    message = _decode(discovery_pb2.DeltaDiscoveryRequest, raw)
    kind = _parse_kind(message.type_url)
    if kind is None:
        return message.node, None
    return message.node, DeltaRequest(
        kind=kind,
        subscribed_names=message.resource_names_subscribe,
        unsubscribed_names=message.resource_names_unsubscribe,
        versions=message.initial_resource_versions,
        nonce=message.response_nonce,
        error=_get_error(message),
    )


def _decode(kind: type[Any], raw: bytes) -> Any:
    try:
        return kind.FromString(raw)
    except DecodeError as error:
        raise _RefusedError(grpc.StatusCode.INVALID_ARGUMENT, "the request is not a message of xDS") from error


def _parse_kind(type_url: str) -> ResourceKind | None:
    if not type_url:
        raise _RefusedError(grpc.StatusCode.INVALID_ARGUMENT, "type_url is missing: it names the kind of resource")
    return _KINDS_BY_TYPE_URL.get(type_url)


def _parse_peer(peer: str) -> str:
    """Return `HOST:PORT` from gRPC's name of a client, such as `ipv6:%5B::1%5D:43210`."""
    return unquote(peer).partition(":")[2]


def format_version(node: base_pb2.Node) -> str:
    """A client names its version in one field if it is gRPC, and in another if it is Envoy."""
    if node.user_agent_version:
        return str(node.user_agent_version)
    if not node.HasField("user_agent_build_version"):
        return ""
    build = node.user_agent_build_version.version
    return f"{build.major_number}.{build.minor_number}.{build.patch}"
