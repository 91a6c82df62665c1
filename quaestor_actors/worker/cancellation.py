"""Lets an administrator cancel the running requests of a user."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager

import grpc

from quaestor_actors.rpc.process_admin_pb2 import CancelRequest, CancelResponse
from quaestor_actors.rpc.process_admin_pb2_grpc import ProcessAdministrationGrpcServicer


class Cancellation:
    """The cancellation token of one running request. All methods are thread-safe."""

    def __init__(self) -> None:
        self.requested = threading.Event()
        """An event that is set when the request should end. Check it between steps of the work, or wait for it."""
        self._lock = threading.Lock()
        self._listeners: list[Callable[[], object]] = []

    def when_requested(self, listener: Callable[[], object]) -> None:
        """Call a function when the request is cancelled, or now if it already is.

        The function runs on the thread that cancels. It must be quick and must not raise. On an asyncio server, for
        example: `cancellation.when_requested(partial(loop.call_soon_threadsafe, task.cancel))`.
        """
        with self._lock:
            if not self.requested.is_set():
                self._listeners.append(listener)
                return
        listener()

    def request(self) -> None:
        """Signal that the running request should end, and call the listeners. A second call has no effect."""
        with self._lock:
            self.requested.set()
            listeners, self._listeners = self._listeners, []
        for listener in listeners:
            listener()


class _RunningRequest:
    def __init__(self, *, user_name: str, environment: str, service_name: str) -> None:
        self.cancellation = Cancellation()
        self._user_and_environment = (user_name, environment)
        self._service_name = service_name

    def matches(self, request: CancelRequest) -> bool:
        is_of_service = not (self._service_name and request.service_name) or self._service_name == request.service_name
        return is_of_service and self._user_and_environment == (request.user_name, request.environment)


class CancellableRequests:
    """The running requests of a server that can be cancelled. All methods are thread-safe.

    Example:
        requests = CancellableRequests()
        with requests.register("ann", "production") as cancellation:
            while not cancellation.requested.is_set():
                ...  # the next step
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._running: set[_RunningRequest] = set()

    @contextmanager
    def register(self, user_name: str, environment: str, *, service_name: str = "") -> Iterator[Cancellation]:
        """Make a request cancellable while the block runs.

        Args:
            user_name: The user of the request; compared exactly.
            environment: The environment of the request, any name that the service chooses; compared exactly.
            service_name: The service that was called; empty: any service of this server.
        """
        running = _RunningRequest(user_name=user_name, environment=environment, service_name=service_name)
        with self._lock:
            self._running.add(running)
        try:
            yield running.cancellation
        finally:
            with self._lock:
                self._running.remove(running)

    def cancel(self, request: CancelRequest) -> bool:
        """Cancel all running requests that match, and return whether there were any.

        User name and environment must be equal, and also the service name if both sides have one.
        """
        with self._lock:
            cancellations = [each.cancellation for each in self._running if each.matches(request)]
        for cancellation in cancellations:
            cancellation.request()
        return bool(cancellations)


class CancelServicer(ProcessAdministrationGrpcServicer):
    """The gRPC service that cancels running requests, for a synchronous server.

    It ignores the protocol's password and writes it nowhere: every client that can reach the port can cancel requests.
    """

    def __init__(self, requests: CancellableRequests) -> None:
        self._requests = requests

    def Cancel(self, request: CancelRequest, _context: grpc.ServicerContext) -> CancelResponse:  # noqa: N802 - the protocol's
        return CancelResponse(success=self._requests.cancel(request))
