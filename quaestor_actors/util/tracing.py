"""The trace context of OpenTelemetry, in programs that use it. This project works without it."""

from __future__ import annotations

import sys
from collections.abc import Iterable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, nullcontext

Metadata = Iterable[tuple[str, str | bytes]]

_INTERCEPTORS = "opentelemetry.instrumentation.grpc"


def trace_context() -> dict[str, str]:
    """Return the headers by which another process continues the present trace; none without a trace."""
    if "opentelemetry.trace" not in sys.modules:
        return {}
    from opentelemetry.propagate import inject  # noqa: PLC0415 - see above, as in the other functions

    found: dict[str, str] = {}
    inject(found)
    # gRPC takes no capitals.
    return {name.lower(): value for name, value in found.items()}


@contextmanager
def continued(context: Mapping[str, str]) -> Iterator[None]:
    """Continue a trace of another process, by its `trace_context`."""
    if not context or "opentelemetry.trace" not in sys.modules:
        yield
        return
    from opentelemetry.context import attach, detach  # noqa: PLC0415
    from opentelemetry.propagate import extract  # noqa: PLC0415

    token = attach(extract(context))
    try:
        yield
    finally:
        detach(token)


def with_trace(metadata: Metadata | None) -> Metadata | None:
    """Return the metadata of a call that begins `past_interceptors`."""
    if _INTERCEPTORS not in sys.modules:
        return metadata
    context = trace_context()
    return (*((key, value) for key, value in metadata or () if key not in context), *context.items())


def past_interceptors() -> AbstractContextManager[None]:
    """Begin a call with a stream of responses without the interceptor of OpenTelemetry, and so without a span.

    That interceptor returns a generator, which can neither be cancelled nor asked for its status.
    """
    if _INTERCEPTORS not in sys.modules:
        return nullcontext()
    from opentelemetry.instrumentation.utils import suppress_instrumentation  # noqa: PLC0415

    without: AbstractContextManager[None] = suppress_instrumentation()
    return without
