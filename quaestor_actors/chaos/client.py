"""A client that sends discovery requests to the balancer continuously."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Mapping, Sequence

import grpc

from quaestor_actors.chaos.checks import DiscoveryAnswer
from quaestor_actors.core.location import join_address
from quaestor_actors.core.spec import BalancerSpec
from quaestor_actors.rpc import service_discovery_pb2, service_discovery_pb2_grpc

_REQUEST_INTERVAL_S = 0.05
_DISCOVERY_TIMEOUT_S = 5.0
_CHANNEL_OPTIONS = (("grpc.initial_reconnect_backoff_ms", 100), ("grpc.max_reconnect_backoff_ms", 100))
"""The gRPC channel options, which shorten the delay before a reconnect.

The default delay of a second would lengthen the measured gaps between answers.
"""


class DiscoveryClient:
    """A client that asks the balancer for one service after another, in a thread of its own."""

    def __init__(
        self, balancer: BalancerSpec, services: Sequence[str], on_answer: Callable[[DiscoveryAnswer], None]
    ) -> None:
        """Start the thread that sends discovery requests and calls `on_answer` with each answer."""
        self._services = services
        self._answer_callback = on_answer
        self._channel = grpc.insecure_channel(join_address(balancer.host_name, balancer.port), options=_CHANNEL_OPTIONS)
        self._stub = service_discovery_pb2_grpc.ServiceDiscoveryGrpcStub(self._channel)
        self._stop_event = threading.Event()
        self._lock = threading.Lock()
        self._last_answer_at = time.monotonic()
        self._longest_time_without_answer_s = 0.0
        self._latest_answers: dict[str, DiscoveryAnswer] = {}
        self.request_count = 0
        self.answer_count = 0
        self._thread = threading.Thread(target=self._run_discovery_request_loop, name="client")
        self._thread.start()

    def close(self) -> None:
        """Stop the thread, and close the channel."""
        self._stop_event.set()
        self._thread.join()
        self._channel.close()

    def reset_counters(self) -> None:
        """Reset the counters of requests and answers."""
        self.request_count = self.answer_count = 0

    def is_running(self) -> bool:
        """Return whether the client's thread is alive."""
        return self._thread.is_alive()

    def reset_longest_answer_gap(self) -> None:
        """Restart the measurement of the longest time without an answer."""
        with self._lock:
            self._last_answer_at = time.monotonic()
            self._longest_time_without_answer_s = 0.0

    def measure_longest_answer_gap_s(self) -> float:
        """Return the longest time without an answer since `reset_longest_answer_gap`."""
        with self._lock:
            return max(self._longest_time_without_answer_s, time.monotonic() - self._last_answer_at)

    def get_latest_ports(self, *, since: float) -> Mapping[str, frozenset[int]]:
        """Return the ports in each service's latest answer, ignoring requests before the monotonic time `since`."""
        with self._lock:
            return {name: answer.ports for name, answer in self._latest_answers.items() if answer.asked_at >= since}

    def _run_discovery_request_loop(self) -> None:
        while True:
            for service in self._services:
                if self._stop_event.wait(_REQUEST_INTERVAL_S):
                    return
                self._discover_service(service)

    def _discover_service(self, service: str) -> None:
        request = service_discovery_pb2.DiscoverServicesRequest(service_name=service)
        asked_at = time.monotonic()
        self.request_count += 1
        try:
            response = self._stub.DiscoverServices(request, timeout=_DISCOVERY_TIMEOUT_S)
        except grpc.RpcError:
            # The run checks whether clients may be without an answer now.
            return
        now = time.monotonic()
        self.answer_count += 1
        ports = frozenset(each.port for each in response.service_locations)
        answer = DiscoveryAnswer(asked_at=asked_at, answered_at=now, service=service, ports=ports)
        with self._lock:
            self._longest_time_without_answer_s = max(self._longest_time_without_answer_s, now - self._last_answer_at)
            self._last_answer_at = now
            self._latest_answers[service] = answer
        self._answer_callback(answer)
