"""Reads and replaces the function of a gRPC method handler, which interceptors do for each call."""

from __future__ import annotations

from collections import namedtuple
from collections.abc import Callable
from typing import Any

import grpc

from quaestor_actors.util.server_errors import REFUSAL_TRAILER
from quaestor_actors.worker.own_threads import HandlerFunctionWithPool, get_dedicated_pool

_HandlerFields = namedtuple(  # noqa: PYI024 - gRPC's interface has the types
    "_HandlerFields",
    "request_streaming response_streaming request_deserializer response_serializer "
    "unary_unary unary_stream stream_unary stream_stream",
)


class _MethodHandler(_HandlerFields, grpc.RpcMethodHandler):  # type: ignore[type-arg] # generic only in the stubs
    """A handler like those of `grpc.unary_unary_rpc_method_handler`, which runs an import statement at each call."""


def get_handler_function(handler: grpc.RpcMethodHandler[Any, Any]) -> Any:
    """Return the function that implements a gRPC method handler, whether unary or streaming."""
    if handler.request_streaming:
        return handler.stream_stream if handler.response_streaming else handler.stream_unary
    return handler.unary_stream if handler.response_streaming else handler.unary_unary


def with_handler_function(
    handler: grpc.RpcMethodHandler[Any, Any],
    function: Callable[..., Any],
    serializer: Callable[[Any], Any] | None = None,
) -> grpc.RpcMethodHandler[Any, Any]:
    """Return a copy of a gRPC method handler with another function, on the same thread pool.

    `serializer` replaces that of the responses.
    """
    if (threads := get_dedicated_pool(get_handler_function(handler))) is not None:
        function = HandlerFunctionWithPool(function, threads)
    streams_requests, streams_responses = bool(handler.request_streaming), bool(handler.response_streaming)
    functions: list[Callable[..., Any] | None] = [None] * 4
    functions[2 * streams_requests + streams_responses] = function
    serializer = serializer or handler.response_serializer
    return _MethodHandler(streams_requests, streams_responses, handler.request_deserializer, serializer, *functions)


def refuse_call(context: Any, code: grpc.StatusCode, reason: str) -> Any:
    """End a call that has not begun, so that channels repeat it elsewhere. An asyncio method awaits the result."""
    context.set_trailing_metadata((REFUSAL_TRAILER,))
    return context.abort(code, reason)
