"""The client's end of `TakeSlots`. Sending never blocks, and a thread of the stream delivers the responses.

gRPC's public way passes each message through further threads, which takes about twice as long. So that is only used
with a version of gRPC whose private parts are unknown.
"""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from importlib import import_module
from queue import SimpleQueue
from typing import Any, Protocol

import grpc

from quaestor_actors.client.connections import find_core_channel
from quaestor_actors.rpc.service_discovery_pb2 import DESCRIPTOR, SlotRequest, SlotResponse
from quaestor_actors.util.tracing import bypass_interceptors

_METHOD = f"/{DESCRIPTOR.services_by_name['ServiceDiscoveryGrpc'].full_name}/TakeSlots".encode()
_CODES = {code.value[0]: code for code in grpc.StatusCode}

OnResponse = Callable[[SlotResponse], None]
OnEnd = Callable[[grpc.StatusCode], None]


class SlotStream(Protocol):
    def send(self, request: SlotRequest) -> None: ...

    def cancel(self) -> None: ...


def open_slot_stream(balancer: tuple[Any, Any], on_response: OnResponse, on_end: OnEnd) -> SlotStream:
    """`balancer` is a channel with its stub."""
    channel, stub = balancer
    stream: _DirectStream | _PublicStream
    try:
        stream = _DirectStream(find_core_channel(channel))
    except (ImportError, AttributeError, TypeError):
        stream = _PublicStream(stub)
    threading.Thread(target=lambda: on_end(stream.read(on_response)), name="slots", daemon=True).start()
    return stream


class _PublicStream:
    def __init__(self, stub: Any) -> None:
        self._outbox = SimpleQueue[SlotRequest | None]()
        with bypass_interceptors():
            self._call = stub.TakeSlots(iter(self._outbox.get, None))

    def send(self, request: SlotRequest) -> None:
        self._outbox.put(request)

    def cancel(self) -> None:
        self._outbox.put(None)
        self._call.cancel()

    def read(self, on_response: OnResponse) -> grpc.StatusCode:
        with suppress(grpc.RpcError):
            for response in self._call:
                on_response(response)
        code: grpc.StatusCode = self._call.code()
        return code


class _DirectStream:
    """A call with a queue of events of its own, like each blocking call of gRPC. A sender starts the operation."""

    def __init__(self, channel: Any) -> None:
        core = import_module("grpc._cython.cygrpc")
        self._send_operation, self._receive_operation = core.SendMessageOperation, core.ReceiveMessageOperation
        # Reentrant: a garbage-collected call ends, perhaps on the thread that holds the lock.
        self._lock = threading.RLock()
        self._outbox = deque[bytes]()
        """Its first message is on its way."""
        batches = (
            ((core.SendInitialMetadataOperation(None, 0), core.ReceiveInitialMetadataOperation(0)), "opened"),
            ((core.ReceiveMessageOperation(0),), "received"),
            ((core.ReceiveStatusOnClientOperation(0),), "ended"),
        )
        self._due = len(batches)
        """gRPC destroys the call with its last event, so no further one may be awaited."""
        flags = core.PropagationConstants.GRPC_PROPAGATE_DEFAULTS
        self._call = channel.segregated_call(flags, _METHOD, None, None, None, None, batches, None)

    def send(self, request: SlotRequest) -> None:
        with self._lock:
            self._outbox.append(message := request.SerializeToString())
            if len(self._outbox) == 1:
                self._start(self._send_operation(message, 0), "sent")

    def cancel(self) -> None:
        self._call.cancel(grpc.StatusCode.CANCELLED.value[0], "the client has left")

    def read(self, on_response: OnResponse) -> grpc.StatusCode:
        code = grpc.StatusCode.UNKNOWN
        while True:
            event = self._call.next_event()
            if event.tag == "received" and (message := event.batch_operations[0].message()) is not None:
                on_response(SlotResponse.FromString(message))
                self._start(self._receive_operation(0), "received")
            elif event.tag == "ended":
                code = _CODES.get(event.batch_operations[0].code(), code)
            with self._lock:
                if event.tag == "sent":
                    self._outbox.popleft()
                    if self._outbox:
                        self._start(self._send_operation(self._outbox[0], 0), "sent")
                self._due -= 1
                if not self._due:
                    return code

    def _start(self, operation: Any, tag: str) -> None:
        with self._lock:
            self._due += self._call.operate((operation,), tag)
