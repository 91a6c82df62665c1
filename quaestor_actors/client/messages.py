"""Keeps the requests of a call as they were when the call was made. Its caller may change them while the call waits."""

from __future__ import annotations

import contextvars
import logging
import threading
from collections import deque
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from typing import Any, Self

from quaestor_actors.client.waiting import Bell

Codec = Callable[[Any], Any] | None
"""A serializer or a deserializer, as gRPC takes it."""

COMPLETE_STREAMS: tuple[type[Any], ...] = list, tuple, type(iter([])), type(iter(()))
"""The streams whose requests all exist when the call is made."""


def convert(message: Any, codec: Codec) -> Any:
    """Return None if the codec raises. gRPC does the same, and programs look for the error in its log."""
    try:
        return message if codec is None else codec(message)
    except Exception:
        logging.getLogger("grpc").exception("a message could not be serialized or deserialized")
        return None


def serialize_stream(requests: Any, serializer: Codec) -> Iterator[Any]:
    """Serialize a complete stream now, and any other iterator as it yields."""
    if not isinstance(requests, COMPLETE_STREAMS):
        return iter(lambda: convert(next(requests), serializer), object())
    # A long list often repeats one large request.
    listed = list(requests)
    serialized = {key: convert(each, serializer) for key, each in {id(each): each for each in listed}.items()}
    return iter([serialized[id(each)] for each in listed])


class ReadAhead:
    """Takes the first request of a stream at once, as gRPC does while it has no connection. `close` must follow.

    One thread takes all requests, because a generator may hold a lock or a database's connection between them.
    """

    def __init__(self, requests: Iterator[Any]) -> None:
        self._wanted, self._bell, self._is_closed = deque([Future[Any]()]), Bell(), False
        self._first: Future[Any] | None = self._wanted[0]
        context = contextvars.copy_context()
        threading.Thread(target=context.run, args=(self._read, requests), name="requests", daemon=True).start()

    def __next__(self) -> Any:
        request, self._first = self._first, None
        if request is None:
            self._wanted.append(request := Future())
            self._bell.ring()
        if self._is_closed:
            raise StopIteration
        return request.result()

    def __iter__(self) -> Self:
        return self

    def close(self) -> None:
        """Take the end of the call."""
        self._is_closed = True
        self._bell.ring()

    def _read(self, requests: Iterator[Any]) -> None:
        while not self._is_closed or self._wanted:
            if not self._wanted:
                self._bell.wait()
                continue
            request = self._wanted.popleft()
            try:
                request.set_result(next(requests))
            except Exception as error:  # noqa: BLE001 - gRPC gets it, also StopIteration
                request.set_exception(error)
                return
