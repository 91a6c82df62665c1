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
"""The details of the status INVALID_ARGUMENT for a request that cannot be decoded."""

NOT_KNOWN_DETAILS: Final = "the balancer does not know the locations of this service yet"

_UNDECODABLE_REQUEST_SENTINEL: Final = object()
"""The placeholder for a request that cannot be decoded, until its method refuses it."""

log = logging.getLogger(__name__)

RequestDelayCallback = Callable[[Callable[[], None], Any, str], None]
"""A callback that decides when a gRPC request is answered.

It gets the function that answers, and the request and its peer if they are known by then. It runs that function at
once, or later on any thread, and must not block.
"""

_ALREADY_COMPLETED_FUTURE: Final = Future[None]()
_ALREADY_COMPLETED_FUTURE.set_result(None)


class _GrpcPrivateServerApi(NamedTuple):
    """The private parts of gRPC's own code that `RunOnGrpcThreadExecutor` needs."""

    receive_message: Callable[..., Callable[[Any], Any]]
    is_rpc_active: Callable[[Any], bool]
    token: str
    receive_message_operation: Callable[[int], Any]


def _load_grpc_internals() -> _GrpcPrivateServerApi | None:
    """Return the needed private parts of gRPC, or None if this version of gRPC has different ones."""
    runs = ("rpc_event", "state", "behavior", "argument_thunk", "request_deserializer", "response_serializer")
    expected = {
        "_unary_response_in_pool": runs,
        "_stream_response_in_pool": runs,
        "_receive_message": ("state", "call", "request_deserializer"),
        "_is_rpc_state_active": ("state",),
    }
    try:
        server: Any = import_module("grpc._server")
        receive_message, is_active = (getattr(server, name) for name in list(expected)[2:])
        found = {name: tuple(signature(getattr(server, name)).parameters) for name in expected}
        token, operation = server.__dict__["_RECEIVE_MESSAGE_TOKEN"], server.cygrpc.ReceiveMessageOperation
    except (ImportError, AttributeError, KeyError):
        return None
    return _GrpcPrivateServerApi(receive_message, is_active, token, operation) if found == expected else None


_GRPC_INTERNALS = _load_grpc_internals()

_EXPECTED_SUBMIT_ARGUMENT_COUNT = 7
"""The number of arguments after `fn` with which known gRPC versions call a thread pool's `submit`.

They are gRPC's private function that runs a handler, and that function's six arguments.
"""


class RunOnGrpcThreadExecutor(ThreadPoolExecutor):
    """A thread pool for gRPC's server that runs unary RPC handlers directly on gRPC's own thread.

    This saves the switch between threads. The handlers must not block, because gRPC receives nothing else meanwhile.

    The class depends on the private arguments that gRPC passes to a pool. If a version of gRPC passes other ones, the
    handlers run on the pool's threads as usual: everything works, but each answer takes longer.
    """

    def __init__(self, gate: RequestDelayCallback | None = None) -> None:
        """Create the executor without starting a thread.

        `gate` decides when the method of each request runs.
        """
        super().__init__(thread_name_prefix="answer")
        self._request_gate = gate

    def remove_gate(self) -> None:
        """Run the methods of all further requests at once."""
        self._request_gate = None

    def submit(self, fn: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Future[Any]:
        """Start receiving a call's request, and run its handler on gRPC's thread when the request arrives.

        gRPC calls this for each RPC. `fn` is its wrapper that calls `args[0]` in the context of that RPC.
        """
        if (grpc_own := _GRPC_INTERNALS) is None or len(args) != _EXPECTED_SUBMIT_ARGUMENT_COUNT:
            self._run_through_gate(lambda: super(RunOnGrpcThreadExecutor, self).submit(fn, *args, **kwargs), None)
            return _ALREADY_COMPLETED_FUTURE
        run, rpc_event, state, behaviour, _, decode, encode = args
        receive = grpc_own.receive_message(state, rpc_event.call, decode)
        message: Any = None

        def answer() -> None:
            # The client may have given up at the gate.
            if grpc_own.is_rpc_active(state):
                fn(run, rpc_event, state, behaviour, lambda: message, decode, encode)

        def on_received(event: Any) -> Any:
            nonlocal message
            ended = receive(event)
            message, state.request = state.request, None
            if message is not None:
                self._run_through_gate(answer, message, rpc_event.call)
            elif grpc_own.is_rpc_active(state):
                # The client ended the call without a message. gRPC knows how to refuse that.
                super(RunOnGrpcThreadExecutor, self).submit(fn, *args)
            return ended

        state.due.add(grpc_own.token)
        rpc_event.call.start_server_batch((grpc_own.receive_message_operation(0),), on_received)
        return _ALREADY_COMPLETED_FUTURE

    def _run_through_gate(self, function: Callable[[], Any], request: Any, call: Any = None) -> None:
        if (gate := self._request_gate) is None:
            function()
        else:
            gate(function, request, "" if call is None else call.peer().decode())


class ThreadPerCallExecutor(ThreadPoolExecutor):
    """Runs each function on a new thread, which does not keep the process from ending.

    It is a pool only because gRPC asks for one.
    """

    def submit(self, fn: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Future[Any]:
        """Start a thread for a function that handles its own errors."""
        try:
            threading.Thread(target=fn, args=args, kwargs=kwargs, name="stream", daemon=True).start()
        except RuntimeError as error:
            # An exception here would end the server.
            log.warning("a client gets no answer: %s", error)
        return _ALREADY_COMPLETED_FUTURE


class RpcHandlerFunction:
    """Wraps an RPC handler with the attributes that tell gRPC on which threads to run it.

    A bound method cannot have such attributes.
    """

    def __init__(self, function: Callable[..., Any], threads: ThreadPoolExecutor, *, pushes: bool = False) -> None:
        """Wrap an RPC handler that is to run on the given thread pool.

        With `pushes`, the handler gets a third argument, which sends a response.
        """
        self._function = function
        self.experimental_thread_pool = threads
        self.experimental_non_blocking = pushes

    def __call__(self, *arguments: Any) -> Any:
        """Call the wrapped RPC handler."""
        return self._function(*arguments)


def add_rpc_handlers(server: grpc.Server, service: str, handlers: dict[str, grpc.RpcMethodHandler[Any, Any]]) -> None:
    """Register a service's RPC handlers with a gRPC server, as generated code does."""
    server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler(service, handlers),))
    server.add_registered_method_handlers(service, handlers)


def make_safe_decoder(decode: Callable[[bytes], Any]) -> Callable[[bytes], Any]:
    """Wrap a request decoder so that it returns a placeholder instead of raising an error.

    Otherwise gRPC would answer INTERNAL, and log a traceback for each such request.
    """

    def decode_or_flag(raw: bytes) -> Any:
        try:
            return decode(raw)
        except DecodeError:
            return _UNDECODABLE_REQUEST_SENTINEL

    return decode_or_flag


def refuse_undecodable_request(request: Any, context: grpc.ServicerContext) -> None:
    """End the call if its request could not be decoded."""
    if request is _UNDECODABLE_REQUEST_SENTINEL:
        context.abort(grpc.StatusCode.INVALID_ARGUMENT, UNDECODABLE_REQUEST_DETAILS)
