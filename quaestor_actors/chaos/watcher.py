"""The two threads that watch the test cluster: a client that keeps asking the balancer, and the checks."""

from __future__ import annotations

import math
import threading
import time
from collections.abc import Callable, Mapping, Sequence

import grpc

from quaestor_actors.chaos.checks import DiscoveryAnswer, StaleAnswerChecker, describe_duplicates
from quaestor_actors.chaos.cluster import ChaosCluster
from quaestor_actors.chaos.processes import ProcessSnapshot
from quaestor_actors.core.location import join_address
from quaestor_actors.core.spec import BalancerSpec
from quaestor_actors.rpc import service_discovery_pb2, service_discovery_pb2_grpc

_POLL_INTERVAL_S = 0.1
_REQUEST_INTERVAL_S = 0.05
_DISCOVERY_TIMEOUT_S = 5.0
_CHANNEL_OPTIONS = (("grpc.initial_reconnect_backoff_ms", 100), ("grpc.max_reconnect_backoff_ms", 100))
"""The default delay of a second before a reconnect would lengthen the measured gaps between answers."""


class DiscoveryClient:
    """A client that asks the balancer for one service after another, in a thread of its own."""

    def __init__(
        self, balancer: BalancerSpec, services: Sequence[str], on_answer: Callable[[DiscoveryAnswer], None]
    ) -> None:
        self._services = services
        self._on_answer = on_answer
        self._channel = grpc.insecure_channel(join_address(balancer.host_name, balancer.port), options=_CHANNEL_OPTIONS)
        self._stub = service_discovery_pb2_grpc.ServiceDiscoveryGrpcStub(self._channel)
        self._stopping = threading.Event()
        self._lock = threading.Lock()
        self._last_answer_at = time.monotonic()
        self._longest_gap_s = 0.0
        self._latest: dict[str, DiscoveryAnswer] = {}
        self.request_count = 0
        self.answer_count = 0
        self._thread = threading.Thread(target=self._keep_asking, name="client")
        self._thread.start()

    def close(self) -> None:
        self._stopping.set()
        self._thread.join()
        self._channel.close()

    def reset_counters(self) -> None:
        self.request_count = self.answer_count = 0

    def is_running(self) -> bool:
        return self._thread.is_alive()

    def reset_gap(self) -> None:
        with self._lock:
            self._last_answer_at = time.monotonic()
            self._longest_gap_s = 0.0

    def longest_gap_s(self) -> float:
        """Return the longest time without an answer since `reset_gap`."""
        with self._lock:
            return max(self._longest_gap_s, time.monotonic() - self._last_answer_at)

    def latest_ports(self, *, since: float) -> Mapping[str, frozenset[int]]:
        """Return the ports in each service's latest answer, ignoring requests before the monotonic time `since`."""
        with self._lock:
            return {name: answer.ports for name, answer in self._latest.items() if answer.asked_at >= since}

    def _keep_asking(self) -> None:
        while True:
            for service in self._services:
                if self._stopping.wait(_REQUEST_INTERVAL_S):
                    return
                self._ask(service)

    def _ask(self, service: str) -> None:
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
            self._longest_gap_s = max(self._longest_gap_s, now - self._last_answer_at)
            self._last_answer_at = now
            self._latest[service] = answer
        self._on_answer(answer)


class InvariantWatcher:
    """A thread that checks for stale balancer answers and for members with several processes."""

    def __init__(self, cluster: ChaosCluster, *, response_timeout_s: float) -> None:
        self._cluster = cluster
        self._checker = StaleAnswerChecker(response_timeout_s=response_timeout_s)
        self._lock = threading.Lock()
        self._violations: list[str] = []
        self._previous: ProcessSnapshot | None = None
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._keep_checking, name="watcher")
        self._thread.start()

    def close(self) -> None:
        self._stopping.set()
        self._thread.join()

    def add_answer(self, answer: DiscoveryAnswer) -> None:
        with self._lock:
            self._checker.add_answer(answer)

    def pause(self) -> None:
        """Stop checking the balancer's answers, while wrong ones are expected. The processes are still checked."""
        with self._lock:
            self._checker.checked_since = math.inf

    def resume(self) -> None:
        """Check the answers again. For members that died during the pause, the grace period starts now."""
        with self._lock:
            if self._checker.checked_since == math.inf:
                self._checker.checked_since = time.monotonic()

    def list_violations(self) -> list[str]:
        crashed = [] if self._stopping.is_set() or self._thread.is_alive() else ["the checks have crashed, see above"]
        with self._lock:
            return [*self._violations, *crashed]

    def _keep_checking(self) -> None:
        while not self._stopping.wait(_POLL_INTERVAL_S):
            snapshot = self._cluster.scan_processes()
            with self._lock:
                found = self._checker.check(snapshot)
                if self._previous is not None:
                    found += describe_duplicates(self._previous, snapshot)
                self._violations += [each for each in found if each not in self._violations]
            self._previous = snapshot
