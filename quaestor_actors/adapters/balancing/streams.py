"""Serves a call with a stream in each direction, so that neither reading nor sending makes anybody wait.

By private parts of gRPC, its own thread does both. The public way takes two threads for each stream, of which a
balancer may have thousands. So that is used only if the private parts fail.
"""
# ruff: noqa: SLF001 - self_test.py tries the private parts of gRPC at each start

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from typing import Any

import grpc

from quaestor_actors.adapters.balancing import methods

Listener = Callable[[bytes | None], None]
"""Gets each request, and then None. It must not block."""

_SEND_TOKEN = "send_message"  # noqa: S105 - gRPC's name of an operation


class Stream:
    """One call of a handler that `pushes`. Call `read` on that handler's thread. Thread-safe."""

    def __init__(
        self,
        requests: Iterator[bytes],
        context: Any,
        send: Callable[[bytes | None], None],
        *,
        on_error: Callable[[Exception], None],
    ) -> None:
        self.peer: str = context.peer()
        self.has_ended = False
        self._requests, self._context, self._send, self._on_error = requests, context, send, on_error
        self._internals: Any = methods.GRPC_INTERNALS
        self._changed = threading.Condition()
        self._outbox = deque[bytes | None]()
        """Its first message is on its way. None stands for the status."""
        # Each batch then has a single operation.
        context.send_initial_metadata(())

    @property
    def unsent(self) -> int:
        return len(self._outbox)

    def read(self, listener: Listener) -> None:
        if self._internals is not None:
            self._receive(listener)
            return
        threading.Thread(target=self._write_on_thread, name="stream", daemon=True).start()
        # The error of a stream that is cancelled, or whose connection breaks.
        with suppress(grpc.RpcError):
            for request in self._requests:
                self._tell(listener, request)
        self._tell(listener, None)

    def send(self, message: bytes | None) -> None:
        with self._changed:
            if self.has_ended:
                return
            self.has_ended = message is None
            self._outbox.append(message)
            if self._internals is None:
                self._changed.notify()
            elif len(self._outbox) == 1:
                self._send_first()

    def end(self, code: grpc.StatusCode, details: str) -> None:
        """Send the status after the last message. Only the first time counts."""
        if not self.has_ended:
            self._context.set_code(code)
            self._context.set_details(details)
            self.send(None)

    def _tell(self, listener: Listener, request: bytes | None) -> None:
        try:
            listener(request)
        except Exception as error:  # noqa: BLE001 - it would end gRPC's thread, and leave the process deaf
            self._on_error(error)

    def _write_on_thread(self) -> None:
        message: bytes | None = b""
        while message is not None:
            with self._changed:
                self._changed.wait_for(lambda: self._outbox)
                message = self._outbox.popleft()
            self._send(message)

    # On gRPC's thread

    def _receive(self, listener: Listener) -> None:
        token, operation = self._internals._RECEIVE_MESSAGE_TOKEN, self._internals.cygrpc.ReceiveMessageOperation(0)
        if not self._start(token, operation, partial(self._on_read, listener)):
            self._tell(listener, None)

    def _on_read(self, listener: Listener, event: Any) -> None:
        self._tell(listener, request := event.batch_operations[0].message())
        if request is not None:
            self._receive(listener)

    def _send_first(self) -> None:
        if (message := self._outbox[0]) is None:
            self._send(None)
        else:
            self._start(_SEND_TOKEN, self._internals.cygrpc.SendMessageOperation(message, 0), self._on_sent)

    def _on_sent(self, _event: Any) -> None:
        with self._changed:
            self._outbox.popleft()
            if self._outbox:
                self._send_first()

    def _start(self, token: str, operation: Any, on_done: Callable[[Any], None]) -> bool:
        """Start an operation, unless the call has ended. By the token, gRPC keeps the call until that is done."""
        state, internals = self._context._state, self._internals

        def finish(event: Any) -> Any:
            with state.condition:
                ended = internals._possibly_finish_call(state, token)
            on_done(event)
            return ended

        with state.condition:
            if not internals._is_rpc_state_active(state):
                return False
            state.due.add(token)
            self._context._rpc_event.call.start_server_batch((operation,), finish)
            return True
