"""Propagates the OpenTelemetry trace context in programs that use it.

This project works without OpenTelemetry.
"""

from __future__ import annotations

import sys
from collections.abc import Iterable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, nullcontext

GrpcMetadata = Iterable[tuple[str, str | bytes]]

_INSTRUMENTATION_MODULE = "opentelemetry.instrumentation.grpc"


def build_trace_headers() -> dict[str, str]:
    """Return the headers with which another process continues the current trace, if there is one."""
    if "opentelemetry.trace" not in sys.modules:
        return {}
    from opentelemetry.propagate import inject  # noqa: PLC0415 - see above, as in the other functions

    found: dict[str, str] = {}
    inject(found)
    # gRPC takes no capitals.
    return {name.lower(): value for name, value in found.items()}


@contextmanager
def continue_trace(context: Mapping[str, str]) -> Iterator[None]:
    """Continue another process's trace inside the `with` block, given its `build_trace_headers`."""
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


def add_trace_metadata(metadata: GrpcMetadata | None) -> GrpcMetadata | None:
    """Return gRPC metadata with the trace headers added.

    This is for a call that begins under `bypass_interceptors`.
    """
    if _INSTRUMENTATION_MODULE not in sys.modules:
        return metadata
    context = build_trace_headers()
    return (*((key, value) for key, value in metadata or () if key not in context), *context.items())


def bypass_interceptors() -> AbstractContextManager[None]:
    """Return a context in which gRPC calls skip OpenTelemetry's interceptor, and so get no span.

    Use it to start a call that streams its responses. The interceptor would wrap such a call in a generator, which can
    neither be cancelled nor asked for the call's status.
    """
    if _INSTRUMENTATION_MODULE not in sys.modules:
        return nullcontext()
    from opentelemetry.instrumentation.utils import suppress_instrumentation  # noqa: PLC0415

    without: AbstractContextManager[None] = suppress_instrumentation()
    return without
