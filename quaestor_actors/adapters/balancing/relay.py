"""Carries a client's `TakeSlots` stream to the balancer that has the queue, if the client has come to another.

So a client that knows only one address, or keeps to an order of its own, uses the same queue as all others.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from typing import Any

import grpc
from google.protobuf.message import DecodeError

from quaestor_actors.adapters.balancing.methods import UNDECODABLE_REQUEST_DETAILS
from quaestor_actors.adapters.balancing.queues import MAX_CALLS_PER_STREAM
from quaestor_actors.adapters.balancing.slot_messages import name_stream
from quaestor_actors.adapters.balancing.streams import Listener, Stream
from quaestor_actors.client.slot_stream import SlotStream
from quaestor_actors.core.balancing.timing import TICK_S
from quaestor_actors.rpc.service_discovery_pb2 import SlotRequest, SlotResponse

MOVED = grpc.StatusCode.UNAVAILABLE, "the queue has moved"


class Relay:
    """Of one stream. Thread-safe."""

    def __init__(
        self,
        stream: Stream,
        first: SlotRequest,
        holder: tuple[Any, Any],
        *,
        serve_here: Listener,
        on_end: Callable[[Relay], None],
    ) -> None:
        """If the holder ends the stream without a word, `serve_here` gets all requests in its place."""
        self._stream, self._serve_here, self._on_end = stream, serve_here, on_end
        self._lock = threading.RLock()
        self._unanswered: list[bytes | None] | None = []
        """The requests so far, until the holder has responded."""
        self._is_served_here = False
        self._wire = SlotStream(holder, self._on_response, self._on_holder_end)
        opening = SlotRequest(client_name=name_stream(first, stream.peer), is_relayed=True)
        opening.scope, opening.service_name = first.scope, first.service_name
        opening.is_resumed, opening.sends_receipts = first.is_resumed, first.sends_receipts
        self._wire.send(opening)

    def forward(self, raw: bytes | None) -> None:
        with self._lock:
            if self._is_served_here:
                self._serve_here(raw)
                return
            if self._unanswered is not None:
                self._unanswered.append(raw)
            try:
                self._wire.send(None if raw is None else SlotRequest.FromString(raw))
            except DecodeError:
                self._stream.end(grpc.StatusCode.INVALID_ARGUMENT, UNDECODABLE_REQUEST_DETAILS)
                self._wire.cancel()

    def end(self) -> None:
        """Have the client come again with its calls."""
        self._stream.end(*MOVED)
        self._wire.send(SlotRequest(is_moving=True))
        # At once, the cancellation would overtake that message.
        threading.Timer(TICK_S, self._wire.cancel).start()

    def _on_response(self, _wire: SlotStream, response: SlotResponse) -> None:
        with self._lock:
            self._unanswered = None
        self._stream.send(response.SerializeToString())
        if self._stream.unsent > MAX_CALLS_PER_STREAM:
            self._wire.cancel()

    def _on_holder_end(self, _wire: SlotStream, code: grpc.StatusCode) -> None:
        self._on_end(self)
        with self._lock:
            if self._unanswered is None or self._stream.has_ended:
                self._stream.end(code, "the balancer that has the queue has ended the stream")
                return
            self._is_served_here = True
            for raw in self._unanswered:
                self._serve_here(raw)
