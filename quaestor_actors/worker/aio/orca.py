"""Sends ORCA load reports from asyncio servers, both in the trailers of responses and as a stream."""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import AsyncIterator, Callable, Collection, Iterator
from contextlib import aclosing
from time import monotonic
from types import TracebackType
from typing import Any, Self

import grpc
import grpc.aio

from quaestor_actors.rpc import orca_pb2
from quaestor_actors.util.server_errors import DEADLINE_REFUSAL
from quaestor_actors.worker.handlers import get_handler_function, refuse_call, with_handler_function
from quaestor_actors.worker.load import ServiceLoad
from quaestor_actors.worker.orca import OrcaTrailer, build_orca_report, parse_report_interval
from quaestor_actors.worker.results import CallOutcomeRecorder, CountingSerializer

_SENDABLE_TYPES = (bytes, type(None))
"""The results of a serializer that an asyncio server sends. None becomes an empty message."""


class _LoadReportingContext:
    """Wraps a call's gRPC context to count its outcome and add the ORCA load report to its trailers.

    It overrides `abort`, because gRPC sends the response of an aborted call at once. It also remembers the status code
    and the trailers that the method sets, because they cannot be read back from the context of a method that runs on a
    thread.
    """

    def __init__(self, context: Any, load: ServiceLoad, trailer: OrcaTrailer, serializer: CountingSerializer) -> None:
        self._wrapped_grpc_context = context
        self._serializer = serializer
        self._outcome_recorder = serializer.outcome = CallOutcomeRecorder(load, context.time_remaining())
        self._orca_trailer_provider = trailer
        self._code: Any = None
        self._metadata: tuple[Any, ...] = ()
        self._is_aborted = False

    def __getattr__(self, name: str) -> Any:
        return getattr(self._wrapped_grpc_context, name)

    def set_code(self, code: Any) -> None:
        self._wrapped_grpc_context.set_code(code)
        self._code = code

    def set_trailing_metadata(self, metadata: Any) -> None:
        self._wrapped_grpc_context.set_trailing_metadata(metadata)
        self._metadata = metadata

    def abort(self, code: Any, details: str = "", trailing_metadata: Any = ()) -> Any:
        self._is_aborted = True
        self._outcome_recorder.count_status(code)
        return self._wrapped_grpc_context.abort(
            code, details, (*(trailing_metadata or self._metadata), *self._orca_trailer_provider())
        )

    def abort_with_status(self, status: grpc.Status) -> Any:
        return self.abort(status.code, status.details, status.trailing_metadata)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if self._is_aborted:
            return
        if error is None or isinstance(error, Exception):
            self._serializer.count_method_end(self._code if error is None else self._code or grpc.StatusCode.UNKNOWN)
        else:
            self._outcome_recorder.count_client_disconnect()
        if report := self._orca_trailer_provider():
            self._wrapped_grpc_context.set_trailing_metadata((*self._metadata, *report))


def prepare_load_report(
    handler: grpc.RpcMethodHandler[Any, Any], load: ServiceLoad, trailer: OrcaTrailer
) -> Callable[[], grpc.RpcMethodHandler[Any, Any]]:
    """Return a function that wraps a handler for one call, to count its outcome and add the load to its trailers."""
    behaviour = get_handler_function(handler)
    # gRPC uses the same checks to decide how to run a method.
    wrapper: Callable[..., Any]
    if inspect.iscoroutinefunction(behaviour):
        wrapper = _wrap_coroutine
    elif inspect.isasyncgenfunction(behaviour):
        wrapper = _wrap_async_generator
    else:
        wrapper = _wrap_generator if handler.response_streaming else _wrap_function

    def wrap_handler() -> grpc.RpcMethodHandler[Any, Any]:
        serializer = CountingSerializer(handler, _SENDABLE_TYPES)
        return with_handler_function(handler, wrapper(behaviour, load, trailer, serializer), serializer.serialize)

    return wrap_handler


def _wrap_coroutine(
    behaviour: Any, load: ServiceLoad, trailer: OrcaTrailer, serializer: CountingSerializer
) -> Callable[..., Any]:
    arrived_at = monotonic()

    async def answer(request: Any, context: Any) -> Any:
        with (
            _LoadReportingContext(context, load, trailer, serializer) as call,
            load.admit(arrived_at, call.time_remaining()) as is_admitted,
        ):
            return await (behaviour(request, call) if is_admitted else refuse_call(call, *DEADLINE_REFUSAL))

    return answer


def _wrap_async_generator(
    behaviour: Any, load: ServiceLoad, trailer: OrcaTrailer, serializer: CountingSerializer
) -> Callable[..., Any]:
    async def stream(request: Any, context: Any) -> AsyncIterator[Any]:
        with _LoadReportingContext(context, load, trailer, serializer) as call:
            async with aclosing(behaviour(request, call)) as responses:
                async for response in responses:
                    yield response

    return stream


def _wrap_function(
    behaviour: Any, load: ServiceLoad, trailer: OrcaTrailer, serializer: CountingSerializer
) -> Callable[..., Any]:
    arrived_at = monotonic()

    def answer_on_thread(request: Any, context: Any) -> Any:
        with (
            _LoadReportingContext(context, load, trailer, serializer) as call,
            load.admit(arrived_at, call.time_remaining()) as is_admitted,
        ):
            return behaviour(request, call) if is_admitted else refuse_call(call, *DEADLINE_REFUSAL)

    return answer_on_thread


def _wrap_generator(
    behaviour: Any, load: ServiceLoad, trailer: OrcaTrailer, serializer: CountingSerializer
) -> Callable[..., Any]:
    def stream_on_thread(request: Any, context: Any) -> Iterator[Any]:
        with _LoadReportingContext(context, load, trailer, serializer) as call:
            yield from behaviour(request, call)

    return stream_on_thread


async def stream_orca_reports(
    loads: Collection[ServiceLoad], request: orca_pb2.OrcaLoadReportRequest, context: Any
) -> None:
    """Stream ORCA reports of the given loads to a client until it disconnects."""
    while True:
        await context.write(build_orca_report(loads))
        await asyncio.sleep(parse_report_interval(request))
