"""Call objects of the asyncio balanced channel that have the same interface as gRPC's own."""

from __future__ import annotations

import weakref
from collections.abc import AsyncIterator, Callable, Generator
from typing import Any, NoReturn

import grpc

from quaestor_actors.client.errors import ClientError


class ReadAheadCall(grpc.aio.UnaryStreamCall[Any, Any]):
    """Wraps a streaming gRPC call whose first message or final error has already been read."""

    def __init__(self, call: Any, buffered_messages: list[Any], error: grpc.aio.AioRpcError | None = None) -> None:
        """Store gRPC's call, and the message or the error that was already read from it.

        The error must be stored, because an intercepted gRPC call raises it only once.
        """
        self._call = call
        self._buffered_messages = buffered_messages
        self._error = error

    async def read(self) -> Any:
        if self._error is not None:
            raise self._error
        return self._buffered_messages.pop() if self._buffered_messages else await self._call.read()

    async def __aiter__(self) -> AsyncIterator[Any]:
        while (message := await self.read()) is not grpc.aio.EOF:
            yield message

    def cancel(self) -> bool:
        return bool(self._call.cancel())

    def cancelled(self) -> bool:
        return bool(self._call.cancelled())

    def done(self) -> bool:
        return bool(self._call.done())

    def add_done_callback(self, callback: Callable[[Any], None]) -> None:
        self._call.add_done_callback(lambda _: callback(self))

    def time_remaining(self) -> float | None:
        return self._call.time_remaining()  # type: ignore[no-any-return] # calls are Any: gRPC has many kinds

    async def initial_metadata(self) -> grpc.aio.Metadata:
        return await self._call.initial_metadata()  # type: ignore[no-any-return] # see above

    async def trailing_metadata(self) -> grpc.aio.Metadata:
        return await self._call.trailing_metadata()  # type: ignore[no-any-return] # see above

    async def code(self) -> grpc.StatusCode:
        return await self._call.code()  # type: ignore[no-any-return] # see above

    async def details(self) -> str:
        return await self._call.details()  # type: ignore[no-any-return] # see above

    async def debug_error_string(self) -> str | None:
        return await self._call.debug_error_string()  # type: ignore[no-any-return] # see above

    async def wait_for_connection(self) -> None:
        await self._call.wait_for_connection()


class OwnedStream(ReadAheadCall, grpc.aio.StreamStreamCall[Any, Any]):
    """A stream of responses that notices at once when its caller drops it.

    gRPC's own refers to itself, and it does not end until its messages are read.
    """

    def __init__(self, call: Any, on_dropped: Callable[[], object]) -> None:
        """Wrap a call of which nothing has been read."""
        super().__init__(call, [])
        weakref.finalize(self, on_dropped)

    async def write(self, request: Any) -> None:
        await self._call.write(request)

    async def done_writing(self) -> None:
        await self._call.done_writing()


class FailedCall(
    grpc.aio.UnaryUnaryCall[Any, Any],
    grpc.aio.UnaryStreamCall[Any, Any],
    grpc.aio.StreamUnaryCall[Any, Any],
    grpc.aio.StreamStreamCall[Any, Any],
):
    """A gRPC call object for a call that failed because no location was found.

    It serves for any kind of method. Interceptors get it like any other failed call.
    """

    def __init__(self, error: ClientError) -> None:
        """Store the error with which the call fails."""
        self._error = error

    def __await__(self) -> Generator[Any, None, Any]:
        return self.read().__await__()

    async def __aiter__(self) -> AsyncIterator[Any]:
        yield await self.read()

    async def read(self) -> Any:
        raise self._error

    async def write(self, request: Any) -> NoReturn:  # noqa: ARG002 - gRPC's signature
        raise self._error

    async def wait_for_connection(self) -> NoReturn:
        raise self._error

    async def done_writing(self) -> None:
        pass

    def cancel(self) -> bool:
        return False

    def cancelled(self) -> bool:
        return False

    def done(self) -> bool:
        return True

    def add_done_callback(self, callback: Callable[[Any], None]) -> None:
        callback(self)

    def time_remaining(self) -> float | None:
        return None

    async def initial_metadata(self) -> grpc.aio.Metadata:
        return self._error.initial_metadata()

    async def trailing_metadata(self) -> grpc.aio.Metadata:
        return self._error.trailing_metadata()

    async def code(self) -> grpc.StatusCode:
        return self._error.code()

    async def details(self) -> str:
        return str(self._error)

    async def debug_error_string(self) -> str:
        return str(self._error)
