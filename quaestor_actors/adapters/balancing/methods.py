"""Runs the balancer's quick RPC methods on gRPC's own thread, and each stream on a separate thread.

gRPC's synchronous server has one thread that receives all events. It passes each call to a pool, where a thread waits
for the request's message and answers. These switches between threads take several times as long as a quick answer.
"""

from __future__ import annotations

import logging
import threading
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from importlib import import_module
from inspect import signature
from typing import Any, Final, NamedTuple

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


class _GrpcInternals(NamedTuple):
    receive_message: Callable[..., Callable[[Any], Any]]
    is_rpc_active: Callable[[Any], bool]
    token: str
    finish_operation: Callable[[Any, str], Any]
    receive_operation: Callable[[int], Any]
    send_operation: Callable[[bytes, int], Any]


def _load_grpc_internals() -> _GrpcInternals | None:
    """Return the needed private parts of gRPC, or None if this version of gRPC has different ones."""
    runs = ("rpc_event", "state", "behavior", "argument_thunk", "request_deserializer", "response_serializer")
    expected = {
        "_unary_response_in_pool": runs,
        "_stream_response_in_pool": runs,
        "_receive_message": ("state", "call", "request_deserializer"),
        "_is_rpc_state_active": ("state",),
        "_possibly_finish_call": ("state", "token"),
        "_Context": ("rpc_event", "state", "request_deserializer"),
    }
    try:
        server: Any = import_module("grpc._server")
        receive_message, is_active, finish = (getattr(server, name) for name in list(expected)[2:5])
        found = {name: tuple(signature(getattr(server, name)).parameters) for name in expected}
        token = server.__dict__["_RECEIVE_MESSAGE_TOKEN"]
        operations = server.cygrpc.ReceiveMessageOperation, server.cygrpc.SendMessageOperation
    except (ImportError, AttributeError, KeyError):
        return None
    return _GrpcInternals(receive_message, is_active, token, finish, *operations) if found == expected else None


GRPC_INTERNALS = _load_grpc_internals()

_SUBMIT_ARGUMENTS = 7
"""What known versions of gRPC pass after `fn`: their function that runs a handler, and its six arguments."""


class InlineExecutor(ThreadPoolExecutor):
    """Runs handlers on gRPC's own thread. They must not block, because gRPC receives nothing else meanwhile.

    The class depends on the private arguments that gRPC passes to a pool. If a version of gRPC passes other ones, the
    handlers run on the pool's threads as usual: everything works, but each answer takes longer.
    """

    def __init__(self, gate: Gate | None = None) -> None:
        super().__init__(thread_name_prefix="answer")
        self.gate = gate

    def submit(self, fn: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Future[Any]:
        """Start receiving a call's request, and run its handler on gRPC's thread when the request arrives.

        gRPC calls this for each RPC. `fn` is its wrapper that calls `args[0]` in the context of that RPC.
        """
        if (internals := GRPC_INTERNALS) is None or len(args) != _SUBMIT_ARGUMENTS:
            self._submit_to_pool(fn, *args, **kwargs)
            return _DONE
        run, rpc_event, state, behaviour, _, decode, encode = args
        receive = internals.receive_message(state, rpc_event.call, decode)
        message: Any = None

        def answer() -> None:
            # The client may have given up at the gate.
            if internals.is_rpc_active(state):
                fn(run, rpc_event, state, behaviour, lambda: message, decode, encode)

        def on_received(event: Any) -> Any:
            nonlocal message
            ended = receive(event)
            message, state.request = state.request, None
            if message is None:
                # The client ended the call without a message. gRPC knows how to refuse that.
                if internals.is_rpc_active(state):
                    ThreadPoolExecutor.submit(self, fn, *args)
            elif (gate := self.gate) is None:
                answer()
            else:
                gate(answer, message, rpc_event.call.peer().decode())
            return ended

        state.due.add(internals.token)
        rpc_event.call.start_server_batch((internals.receive_operation(0),), on_received)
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
