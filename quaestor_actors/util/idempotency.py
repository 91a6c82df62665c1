"""The declarations by which a call may be sent again after a server may have begun it. No other call is."""

from __future__ import annotations

from contextlib import suppress

from google.protobuf import descriptor_pool

IDEMPOTENT = "quaestor-idempotent", "1"
"""The metadata of a gRPC call that may run twice."""
IDEMPOTENT_HTTP_METHODS = frozenset({"GET", "HEAD", "PUT", "DELETE", "OPTIONS", "TRACE"})


def is_declared_in_proto(method: str) -> bool:
    """Return whether a method such as `/package.Service/Method` has an `idempotency_level`, in the imported stubs."""
    with suppress(KeyError):
        descriptor = descriptor_pool.Default().FindMethodByName(method.removeprefix("/").replace("/", "."))
        return bool(descriptor.GetOptions().idempotency_level)
    return False
