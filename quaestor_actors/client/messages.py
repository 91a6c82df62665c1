"""Keeps the requests of a call as they were when the call was made. Its caller may change them while the call waits."""

from __future__ import annotations

import logging
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from itertools import islice
from typing import Any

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


def read_first(requests: Iterator[Any]) -> Iterator[Any]:
    """Take the first request on a thread at once, as gRPC does while it has no connection."""
    first = Future[list[Any]]()

    def read() -> None:
        try:
            first.set_result(list(islice(requests, 1)))
        except Exception as error:  # noqa: BLE001 - gRPC gets it in place of the request
            first.set_exception(error)

    def resume() -> Iterator[Any]:
        yield from first.result()
        yield from requests

    threading.Thread(target=read, name="first request", daemon=True).start()
    return resume()
