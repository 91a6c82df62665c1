"""The errors of discovery. Each of them is also a failed gRPC call.

A generated stub over a balanced channel raises these errors, so they have a status code and details like any other
`grpc.RpcError`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from types import TracebackType
from typing import Any, NoReturn

import grpc


class ClientError(grpc.aio.AioRpcError, grpc.Call, grpc.Future):  # type: ignore[misc,type-arg] # the stubs differ
    """The base class of this package's errors.

    It derives from `grpc.aio.AioRpcError`, which asynchronous callers catch. Synchronous callers catch its base,
    `grpc.RpcError`. Like gRPC's own errors, it is also the call that has ended, which interceptors rely on.
    """

    def __init__(self, code: grpc.StatusCode, sentence: str, *facts: Any) -> None:
        """`facts` are the arguments of the subclass, by which the error is pickled."""
        super().__init__(code, grpc.aio.Metadata(), grpc.aio.Metadata(), details=sentence, debug_error_string=sentence)
        self._message = sentence
        self._pickle_arguments = facts

    def __str__(self) -> str:
        return self._message

    def __reduce__(self) -> tuple[type[ClientError], tuple[Any, ...]]:
        return type(self), self._pickle_arguments

    def __iter__(self) -> Iterator[Any]:
        """Return this error as a response stream that raises at its first message."""
        return self

    def __next__(self) -> NoReturn:
        raise self

    def result(self, timeout: float | None = None) -> NoReturn:  # noqa: ARG002 - gRPC's signature, as below
        raise self

    def exception(self, timeout: float | None = None) -> Exception:  # noqa: ARG002
        return self

    def traceback(self, timeout: float | None = None) -> TracebackType | None:  # noqa: ARG002
        return self.__traceback__

    def add_done_callback(self, fn: Callable[[Any], None]) -> None:
        fn(self)

    def add_callback(self, callback: Callable[[], None]) -> bool:  # noqa: ARG002
        return False

    def done(self) -> bool:
        return True

    def running(self) -> bool:
        return False

    is_active = cancel = cancelled = running

    def time_remaining(self) -> Any:
        return None


class CallCancelledError(ClientError):
    """The caller has cancelled a call while it waited for a location."""

    def __init__(self, reason: str) -> None:
        super().__init__(grpc.StatusCode.CANCELLED, reason, reason)

    def result(self, timeout: float | None = None) -> NoReturn:  # noqa: ARG002 - gRPC's signature, as below
        """Raise `grpc.FutureCancelledError`, as gRPC's own cancelled calls do."""
        raise grpc.FutureCancelledError

    exception = traceback = result

    def cancelled(self) -> bool:
        return True


class CallExpiredError(ClientError):
    """A call has reached its deadline at a member that was not told of it. The text is that of gRPC's own error."""

    def __init__(self) -> None:
        super().__init__(grpc.StatusCode.DEADLINE_EXCEEDED, "Deadline Exceeded")


class CodecError(ClientError):
    """A serializer or a deserializer has failed. The text is that of gRPC's own error."""

    def __init__(self, sentence: str) -> None:
        super().__init__(grpc.StatusCode.INTERNAL, sentence, sentence)


class SetUpError(ClientError):
    """The SDK cannot work in this process. The status code is FAILED_PRECONDITION."""

    def __init__(self, reason: str) -> None:
        super().__init__(grpc.StatusCode.FAILED_PRECONDITION, reason, reason)


class ChannelClosedError(ClientError):
    """A channel or its balancers were closed while a call waited. The status code is CANCELLED."""

    def __init__(self) -> None:
        super().__init__(grpc.StatusCode.CANCELLED, "Channel closed!")


class NotReadyError(ClientError):
    """A call with `wait_for_ready` has reached no location in time. The status code is DEADLINE_EXCEEDED."""

    def __init__(self, reason: str) -> None:
        """`reason` says what the call was last waiting for."""
        sentence = f"the deadline passed before a location was ready: {reason}"
        super().__init__(grpc.StatusCode.DEADLINE_EXCEEDED, sentence, reason)


class NoLocationError(ClientError):
    """No healthy location offers the service at the moment. The status code is UNAVAILABLE."""

    def __init__(self, service_name: str, scope: str) -> None:
        of_scope = f" in the scope {scope!r}" if scope else ""
        sentence = f"no healthy location offers the service {service_name!r}{of_scope}"
        super().__init__(grpc.StatusCode.UNAVAILABLE, sentence, service_name, scope)
        self.service_name = service_name
        self.scope = scope


class QueueError(ClientError):
    """A call has left a service's queue without a slot.

    The status code is RESOURCE_EXHAUSTED if the queue was full, DEADLINE_EXCEEDED if the call's time was up,
    UNAVAILABLE if all members on demand have been given up, INVALID_ARGUMENT if the request has crashed or hung two
    processes, and FAILED_PRECONDITION if `slot` finds no queue.
    """

    def __init__(self, code: grpc.StatusCode, service_name: str, reason: str) -> None:
        super().__init__(code, f"no slot in the queue of {service_name!r}: {reason}", code, service_name, reason)
        self.reason = reason


class OverrunError(ClientError):
    """A call has exceeded `maxCallSeconds`, and its member was ended. The status code is DEADLINE_EXCEEDED."""

    def __init__(self, reason: str) -> None:
        super().__init__(grpc.StatusCode.DEADLINE_EXCEEDED, reason, reason)


@dataclass(frozen=True, slots=True)
class BalancerFailure:
    """The address of a balancer that did not answer, and the reason."""

    address: str
    reason: str

    def __str__(self) -> str:
        return f"{self.address}: {self.reason}"


class BalancersUnavailableError(ClientError):
    """No balancer answered. The status code is UNAVAILABLE."""

    def __init__(self, failures: tuple[BalancerFailure, ...]) -> None:
        """`failures` are in the order in which the balancers were asked."""
        reasons = "; ".join(str(failure) for failure in failures)
        super().__init__(grpc.StatusCode.UNAVAILABLE, f"no balancer answers: {reasons}", failures)
        self.failures = failures


class DiscoveryTimeoutError(ClientError):
    """The caller's timeout passed before a balancer answered. The status code is DEADLINE_EXCEEDED."""

    def __init__(self, failures: tuple[BalancerFailure, ...]) -> None:
        """`failures` are those of the balancers that were asked before the timeout."""
        reasons = "; ".join(str(failure) for failure in failures) or "none was asked"
        sentence = f"the deadline passed before a balancer answered: {reasons}"
        super().__init__(grpc.StatusCode.DEADLINE_EXCEEDED, sentence, failures)
        self.failures = failures


def to_client_error(error: Exception) -> ClientError:
    """Return the status of a call whose try could not be started."""
    if isinstance(error, ClientError):
        return error
    code = error.code() if isinstance(error, grpc.Call) else grpc.StatusCode.INTERNAL
    sentence = f"the call could not start: {error!r}"
    is_closed = isinstance(error, ValueError) and "closed" in str(error)
    failure = ChannelClosedError() if is_closed else ClientError(code, sentence, code, sentence)
    failure.__cause__ = error
    return failure
