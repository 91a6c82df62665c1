"""Runs the balancer's quick RPC methods on gRPC's own thread, and each stream on a separate thread.

gRPC's synchronous server has one thread that receives all events. It passes each call to a pool, where a thread waits
for the request's message and answers. These switches between threads take several times as long as a quick answer.
"""
# ruff: noqa: SLF001 - self_test.py tries the private parts of gRPC at each start

from __future__ import annotations

import logging
import threading
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from importlib import import_module
from importlib.util import find_spec
from typing import Any, Final

import grpc
from google.protobuf.message import DecodeError

UNDECODABLE_REQUEST_DETAILS: Final = "the request is not a message of this method"
NOT_KNOWN_DETAILS: Final = "the balancer does not know the locations of this service yet"

_UNDECODABLE: Final = object()
"""Stands for a request that cannot be decoded, until its method refuses it."""

log = logging.getLogger(__name__)

Gate = Callable[[Callable[[], None], Any, str], None]
"""Decides when a request is answered.

It gets the function that answers, and the request and its peer if they are known by then. It runs that function at
once, or later on any thread, and must not block.
"""

_DONE: Final = Future[None]()
_DONE.set_result(None)

GRPC_INTERNALS: Any = find_spec("grpc._server") and import_module("grpc._server")
"""The private module of gRPC's server, or None if self_test.py has found that it is not as expected."""


class InlineExecutor(ThreadPoolExecutor):
    """Runs handlers on gRPC's own thread. They must not block, because gRPC receives nothing else meanwhile.

    The class depends on the private arguments that gRPC passes to a pool. Without `GRPC_INTERNALS`, the handlers run on
    the pool's threads as usual: everything works, but each answer takes longer.
    """

    def __init__(self, gate: Gate | None = None) -> None:
        super().__init__(thread_name_prefix="answer")
        self.gate = gate

    def submit(self, fn: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Future[Any]:
        """Start receiving a call's request, and run its handler on gRPC's thread when the request arrives.

        gRPC calls this for each RPC. `fn` is its wrapper that calls `args[0]` in the context of that RPC.
        """
        if (internals := GRPC_INTERNALS) is None:
            self._submit_to_pool(fn, *args, **kwargs)
            return _DONE
        run, rpc_event, state, behaviour, _, decode, encode = args
        receive = internals._receive_message(state, rpc_event.call, decode)
        message: Any = None

        def answer() -> None:
            # The client may have given up at the gate.
            if internals._is_rpc_state_active(state):
                fn(run, rpc_event, state, behaviour, lambda: message, decode, encode)

        def on_received(event: Any) -> Any:
            nonlocal message
            ended = receive(event)
            message, state.request = state.request, None
            if message is None:
                # The client ended the call without a message. gRPC knows how to refuse that.
                if internals._is_rpc_state_active(state):
                    ThreadPoolExecutor.submit(self, fn, *args)
            elif (gate := self.gate) is None:
                answer()
            else:
                gate(answer, message, rpc_event.call.peer().decode())
            return ended

        state.due.add(internals._RECEIVE_MESSAGE_TOKEN)
        rpc_event.call.start_server_batch((internals.cygrpc.ReceiveMessageOperation(0),), on_received)
        return _DONE

    def _submit_to_pool(self, *args: Any, **kwargs: Any) -> None:
        def answer() -> None:
            ThreadPoolExecutor.submit(self, *args, **kwargs)

        if (gate := self.gate) is None:
            answer()
        else:
            gate(answer, None, "")


class ThreadPerCallExecutor(ThreadPoolExecutor):
    """Runs each function on a new daemon thread. It is a pool only because gRPC asks for one."""

    def submit(self, fn: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Future[Any]:
        """Start a thread for a function that handles its own errors."""
        try:
            threading.Thread(target=fn, args=args, kwargs=kwargs, name="stream", daemon=True).start()
        except RuntimeError as error:
            # An exception here would end the server.
            log.warning("a client gets no answer: %s", error)
        return _DONE


class Handler:
    """A function with the attributes that tell gRPC where to run it. A bound method cannot have them."""

    def __init__(self, function: Callable[..., Any], threads: ThreadPoolExecutor, *, pushes: bool = False) -> None:
        """With `pushes`, the function gets a third argument, which sends a response."""
        self._function = function
        self.experimental_thread_pool = threads
        self.experimental_non_blocking = pushes

    def __call__(self, *arguments: Any) -> Any:
        return self._function(*arguments)


def add_rpc_handlers(server: grpc.Server, service: str, handlers: dict[str, grpc.RpcMethodHandler[Any, Any]]) -> None:
    """Register them in both ways, as generated code does."""
    server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler(service, handlers),))
    server.add_registered_method_handlers(service, handlers)


def make_safe_decoder(decode: Callable[[bytes], Any]) -> Callable[[bytes], Any]:
    """Keep a decoder from raising. gRPC would answer INTERNAL, and log a traceback for each such request."""

    def decode_or_flag(raw: bytes) -> Any:
        try:
            return decode(raw)
        except DecodeError:
            return _UNDECODABLE

    return decode_or_flag


def refuse_undecodable(request: Any, context: grpc.ServicerContext) -> None:
    if request is _UNDECODABLE:
        context.abort(grpc.StatusCode.INVALID_ARGUMENT, UNDECODABLE_REQUEST_DETAILS)
