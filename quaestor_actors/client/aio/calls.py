"""The calls of the asyncio channel, which have the interface of gRPC's own.

A `CallRunner` makes the tries of a call. The caller holds a `Call`, which passes everything on: to the runner, or to
gRPC's call that leads through the interceptors. If a try `is_followed`, a deadline or a cancellation ends it only for
the caller, and gRPC's call goes on to its end.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import AsyncIterable, AsyncIterator, Awaitable, Callable, Generator
from contextlib import AbstractContextManager, nullcontext, suppress
from typing import Any

import grpc
from grpc.aio import AioRpcError

from quaestor_actors.client.errors import CallCancelledError, CallExpiredError, ClientError, to_client_error
from quaestor_actors.client.retries import STATUS_LAG_S, CallTries
from quaestor_actors.client.routing import Attempt, Router
from quaestor_actors.client.status import CANCELLED, UNSENDABLE
from quaestor_actors.util.time_to_finish import ABANDONED_STREAM_S

Route = Callable[[CallTries], Awaitable[Attempt[grpc.aio.Channel]]]
Send = Callable[[Attempt[grpc.aio.Channel]], Any]
"""Starts gRPC's own call."""

_FINISHED = "RPC already finished."

_unawaited = set[asyncio.Future[Any]]()
"""The tasks of followed tries. An event loop keeps no task alive."""


class CallRunner:
    """Runs the tries of one call in a task, until one is final."""

    def __init__(self, router: Router[grpc.aio.Channel], tries: CallTries, *, route: Route, send: Send) -> None:
        self._router, self.tries = router, tries
        self._call: Any = None
        """gRPC's call of the current try. None while the call waits, and if it has ended by `_error`."""
        self._error: BaseException = asyncio.CancelledError()
        self._status: AioRpcError | None = None
        self._changed = asyncio.Event()
        self._callbacks: list[Callable[[Any], object]] = []
        self._followed: Attempt[grpc.aio.Channel] | None = None
        """The current try, if it is followed, and its caller still waits."""
        self._left = asyncio.get_event_loop().create_future()
        """Done when the caller gets `_error`, in place of what gRPC's call has to say."""
        self._reading = asyncio.Lock()
        self._has_answer = self._is_unsendable = False
        self._task = asyncio.get_event_loop().create_task(self._run(route, send))
        # The end of the loop cancels the task, and so does gRPC when it cancels its own call.
        self._task.add_done_callback(lambda _: self.cancel())

    def __await__(self) -> Generator[Any, None, Any]:
        return self._receive(lambda call: call, is_last=True).__await__()

    async def read(self) -> Any:
        return await self._receive(self._read, is_last=False)

    async def wait_for_connection(self) -> None:
        await self._ask(lambda call: call.wait_for_connection())

    async def initial_metadata(self) -> Any:
        while (call := await self._await_call()) is not None:
            if not (metadata := await self._await_unless_left(call.initial_metadata())) and self.tries.can_repeat:
                with suppress(TimeoutError):
                    await asyncio.wait_for(self._proves_final(call), STATUS_LAG_S)
            if self._call is call:
                return metadata
        return (await self._await_status()).initial_metadata()

    async def trailing_metadata(self) -> Any:
        return (await self._await_status()).trailing_metadata()

    async def code(self) -> grpc.StatusCode:
        return (await self._await_status()).code()

    async def details(self) -> str | None:
        return (await self._await_status()).details()

    async def debug_error_string(self) -> str | None:
        return (await self._await_status()).debug_error_string()

    def done(self) -> bool:
        return self._status is not None

    def cancelled(self) -> bool:
        return self._status is not None and self._status.code() is grpc.StatusCode.CANCELLED

    def add_done_callback(self, callback: Callable[[Any], object]) -> None:
        if self.done():
            callback(self)
        else:
            self._callbacks.append(callback)

    def cancel(self) -> bool:
        if self.done():
            return False
        status = CallCancelledError("Locally cancelled by application!")
        if self._followed is not None:
            self._leave(self._followed, status, self._error)
            return True
        self._task.cancel()
        if self._call is not None:
            self._call.cancel()
        self._finish(status)
        return True

    def _expire(self) -> None:
        if self._followed is not None:
            self._leave(self._followed, error := CallExpiredError(), error)

    def _leave(self, attempt: Attempt[grpc.aio.Channel], status: ClientError, error: BaseException) -> None:
        """A member must not take a part of the requests for all, so such a call is cancelled in any case."""
        call, self._call, self._followed, self._error = self._call, None, None, error
        self._router.leave(attempt, has_answer=self._has_answer)
        self._left.set_result(None)
        _keep(self._task)
        if not self.tries.has_all_requests:
            call.cancel()
        elif isinstance(call, AsyncIterable):
            _keep(self._read_to_end(call))
        self._finish(status)

    async def _await_unless_left(self, answer: Awaitable[Any]) -> Any:
        """Return None if the caller leaves first. gRPC would cancel its call with the task that waits for it."""
        if self._followed is None:
            return await answer
        await asyncio.wait([asking := _keep(answer), self._left], return_when=asyncio.FIRST_COMPLETED)
        return None if self._left.done() else asking.result()

    async def _read(self, call: Any) -> Any:
        async with self._reading:
            try:
                return await call.read()
            except TypeError, ValueError:
                # Only the reader of a stream in both directions learns of invalid arguments.
                self._is_unsendable = True
                call.cancel()
                raise

    async def _read_to_end(self, call: Any) -> None:
        limit = asyncio.get_running_loop().call_later(ABANDONED_STREAM_S, call.cancel)
        try:
            while await self._read(call) is not grpc.aio.EOF:
                pass
        finally:
            limit.cancel()

    async def _run(self, route: Route, send: Send) -> None:
        try:
            while not self.done():
                await self._try(await route(self.tries), send)
        except Exception as error:  # noqa: BLE001 - the caller gets it as the call's result
            if (call := self._call) is not None:
                call.cancel()
                self._left.set_result(None)
            self._call, self._error = None, error
            self._finish(to_client_error(error))

    async def _try(self, attempt: Attempt[grpc.aio.Channel], send: Send) -> None:
        status, is_repeated, expiry = CANCELLED, False, None
        try:
            self._set_call(call := send(attempt))
            if attempt.is_followed:
                self._followed, left_s = attempt, self.tries.remaining_s(time.monotonic())
                expiry = None if left_s is None else asyncio.get_running_loop().call_later(left_s, self._expire)
            is_stream = isinstance(call, AsyncIterable)
            # It raises for invalid arguments, after which gRPC gives no status.
            with suppress(AioRpcError):
                if not isinstance(call, grpc.aio.StreamStreamCall):
                    await (call.wait_for_connection() if is_stream else call)
            ended = await _read_status(call)
            status = attempt.read_status(ended)
            has_output = is_stream and ended.initial_metadata()
            is_repeated = not has_output and self.tries.should_retry(status, attempt.connection.location)
        except TypeError, ValueError:
            self._is_unsendable = True
            raise
        finally:
            self._followed = None
            if expiry is not None:
                expiry.cancel()
            self._router.end(attempt, UNSENDABLE if self._is_unsendable else status, is_repeated=is_repeated)
        if is_repeated:
            self._set_call(None)
        elif ended.code() is not grpc.StatusCode.OK and not self.done() and (overrun := attempt.find_overrun()):
            raise overrun
        else:
            self._finish(ended)

    async def _receive(self, read: Callable[[Any], Awaitable[Any]], *, is_last: bool) -> Any:
        try:
            message = await self._ask(read)
            self.tries.can_repeat, self._has_answer = False, True
            if is_last or message is grpc.aio.EOF:
                await self._await_status()
        except BaseException:
            self.cancel()
            raise
        return message

    async def _ask(self, ask: Callable[[Any], Awaitable[Any]]) -> Any:
        """Ask gRPC's call, and ask the next one if that try fails and is repeated."""
        while (call := await self._await_call()) is not None:
            try:
                answer = await self._await_unless_left(ask(call))
            except AioRpcError:
                if await self._proves_final(call):
                    raise
            else:
                if not self._left.done():
                    return answer
        raise self._error

    async def _await_call(self) -> Any:
        while self._call is None and self._status is None:
            await self._changed.wait()
        return self._call

    async def _proves_final(self, call: Any) -> bool:
        while self._call is call and self._status is None:
            await self._changed.wait()
        return self._call is call

    async def _await_status(self) -> AioRpcError:
        while self._status is None:
            await self._changed.wait()
        return self._status

    def _set_call(self, call: Any) -> None:
        self._call = call
        self._changed.set()
        self._changed.clear()

    def _finish(self, status: AioRpcError) -> None:
        self._status = self._status or status
        self._changed.set()
        while self._callbacks:
            try:
                self._callbacks.pop(0)(self)
            except Exception as error:  # noqa: BLE001 - the other callbacks have to run
                context = {"message": "a callback of a call has failed", "exception": error}
                self._task.get_loop().call_exception_handler(context)


def _keep(awaitable: Awaitable[Any]) -> asyncio.Future[Any]:
    """Run something to its end, although nobody may ask for its result. The call's status has any error."""
    _unawaited.add(task := asyncio.ensure_future(awaitable))
    task.add_done_callback(_unawaited.discard)
    task.add_done_callback(lambda _: task.cancelled() or task.exception())
    return task


async def _read_status(call: Any) -> AioRpcError:
    code, initial, trailing = await call.code(), await call.initial_metadata(), await call.trailing_metadata()
    return AioRpcError(code, initial, trailing, await call.details(), await call.debug_error_string())


class Pipe:
    """Requests that are put one by one, as the iterator from which gRPC sends them."""

    def __init__(self) -> None:
        self._queue = asyncio.Queue[tuple[Any, asyncio.Future[bool]] | None]()
        self._unsent: set[asyncio.Future[bool]] = set()
        self.is_closed = self._is_cut_off = False

    async def __aiter__(self) -> AsyncIterator[Any]:
        while (item := await self._queue.get()) is not None:
            request, sent = item
            yield request
            if not sent.done():
                sent.set_result(True)
        if self._is_cut_off:
            # The server must not take the requests so far for all.
            raise asyncio.InvalidStateError(_FINISHED)

    async def put(self, request: Any) -> bool:
        """Wait until the request is sent. Return False if the call ends before."""
        self._unsent.add(sent := asyncio.Future[bool]())
        sent.add_done_callback(self._unsent.discard)
        self._queue.put_nowait((request, sent))
        return await sent

    def close(self) -> None:
        self.is_closed = True
        self._queue.put_nowait(None)

    def end(self, _call: object) -> None:
        """Take the end of the call."""
        self._is_cut_off |= not self.is_closed
        self.close()
        for sent in [each for each in self._unsent if not each.done()]:
            sent.set_result(False)


def _pass_on(name: str) -> Any:
    """Return a method that keeps its `Call` alive while it waits."""

    async def method(self: Call) -> Any:
        return await getattr(self.inner, name)()

    return method


class Call(grpc.aio.Call):
    """What a caller holds. Nothing else refers to it, so the channel notices at once when the caller drops it."""

    def __init__(
        self,
        inner: Any,
        timeout_s: float | None,
        *,
        writes: Pipe | None = None,
        context: Callable[[], AbstractContextManager[object]] = nullcontext,
    ) -> None:
        """`writes` is None if the requests come from an iterator. A stream is read within `context`."""
        self.inner, self._writes, self._context = inner, writes, context
        self._deadline = math.inf if timeout_s is None else time.monotonic() + timeout_s

    initial_metadata = _pass_on("initial_metadata")
    trailing_metadata = _pass_on("trailing_metadata")
    code = _pass_on("code")
    details = _pass_on("details")
    debug_error_string = _pass_on("debug_error_string")
    wait_for_connection = _pass_on("wait_for_connection")

    def cancel(self) -> bool:
        # An intercepted call is done only a moment later.
        if (is_cancelled := bool(self.inner.cancel())) and self._writes is not None:
            self._writes.end(self.inner)
        return is_cancelled

    def cancelled(self) -> bool:
        return bool(self.inner.cancelled())

    def done(self) -> bool:
        return bool(self.inner.done())

    def time_remaining(self) -> float | None:
        return None if math.isinf(self._deadline) else max(0.0, self._deadline - time.monotonic())

    def add_done_callback(self, callback: Callable[[Any], None]) -> None:
        self.inner.add_done_callback(lambda _: callback(self))


class _OneResponse(Call):
    def __await__(self) -> Any:
        return self.inner.__await__()


class _Responses(Call):
    async def read(self) -> Any:
        with self._context():
            return await self.inner.read()

    async def __aiter__(self) -> AsyncIterator[Any]:
        while (message := await self.read()) is not grpc.aio.EOF:
            yield message


class _Requests(Call):
    """Its errors have the texts of gRPC's."""

    async def write(self, request: Any) -> None:
        writes = self._get_writes()
        if self.done():
            raise asyncio.InvalidStateError(_FINISHED)
        if writes.is_closed:
            raise asyncio.InvalidStateError('RPC is half closed after calling "done_writing".')
        try:
            if not await writes.put(request):
                # It raises the call's error.
                await self.wait_for_connection()
        except asyncio.CancelledError:
            self.cancel()
            raise

    async def done_writing(self) -> None:
        self._get_writes().close()

    def _get_writes(self) -> Pipe:
        if self._writes is None:
            raise grpc.aio.UsageError("The iterator and read/write APIs may not be mixed on a single RPC.")
        return self._writes


class UnaryUnaryCall(_OneResponse, grpc.aio.UnaryUnaryCall[Any, Any]): ...


class UnaryStreamCall(_Responses, grpc.aio.UnaryStreamCall[Any, Any]): ...


class StreamUnaryCall(_Requests, _OneResponse, grpc.aio.StreamUnaryCall[Any, Any]): ...


class StreamStreamCall(_Requests, _Responses, grpc.aio.StreamStreamCall[Any, Any]): ...
