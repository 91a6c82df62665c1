"""A running balancer with a real client, which records the balancer's notices, for tests."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Any

import grpc
from grpc_health.v1 import health_pb2, health_pb2_grpc
from support.grpc_servers import Heard
from testbed.waiting import wait_until

from quaestor_actors.adapters.balancing.balancer import BalancerServer, LocationStatus
from quaestor_actors.core.balancing.live_view import OfferStatus
from quaestor_actors.core.location import Registration
from quaestor_actors.core.spec import BalancerSpec
from quaestor_actors.rpc import service_discovery_pb2, service_discovery_pb2_grpc

DEADLINE_S = 10.0


class RunningBalancer:
    """A balancer, by default on a free port of 127.0.0.1; `close` checks that it has not crashed."""

    def __init__(
        self, *, directory: Path | None = None, queue_balancers: Sequence[str] = (), host: str = "", **spec: Any
    ) -> None:
        self.heard = Heard()
        self.balancer = BalancerServer(
            BalancerSpec(**{"host_name": "127.0.0.1", "port": 0, **spec}),
            directory=directory,
            on_notice=self.heard,
            on_crash=self.heard.crash,
            queue_balancers={address: f"a{number}" for number, address in enumerate(queue_balancers, 1)},
            host=host,
        )
        self.port = self.balancer.start()
        self._channel = grpc.insecure_channel(f"127.0.0.1:{self.port}")
        self._stub = service_discovery_pb2_grpc.ServiceDiscoveryGrpcStub(self._channel)

    def register(self, *registrations: Registration) -> None:
        """Replace all registered locations by these."""
        self.balancer.set_registrations(registrations)

    def all(self, service: str = "Worker", **request: Any) -> list[int]:
        """Return the ports in the answer of DiscoverServices."""
        message = service_discovery_pb2.DiscoverServicesRequest(service_name=service, **request)
        response = self._stub.DiscoverServices(message, timeout=DEADLINE_S)
        return [location.port for location in response.service_locations]

    def top(self, service: str = "Worker", **request: Any) -> list[int]:
        """Return the ports in the answer of DiscoverTopServices."""
        message = service_discovery_pb2.DiscoverServicesRequest(service_name=service, **request)
        response = self._stub.DiscoverTopServices(message, timeout=DEADLINE_S)
        return [location.port for location in response.service_locations]

    def health(self) -> int:
        """Return the balancer's own health status."""
        request = health_pb2.HealthCheckRequest(service="")
        return int(health_pb2_grpc.HealthStub(self._channel).Check(request, timeout=DEADLINE_S).status)

    def status_of(self, one: Registration) -> LocationStatus | None:
        """Return the balancer's status of a location; None if it is not registered."""
        locations = self.balancer.build_status().locations
        return next((each for each in locations if each.registration == one), None)

    def expect_offered(self, *registrations: Registration) -> None:
        """Wait until all these locations are offered."""
        for one in registrations:
            self._expect(one, OfferStatus.OFFERED)

    def expect_withheld(self, one: Registration) -> str:
        """Wait until the location is withheld, and return the reason."""
        return self._expect(one, OfferStatus.WITHHELD).reason

    def _expect(self, one: Registration, standing: OfferStatus) -> LocationStatus:
        def there() -> LocationStatus | None:
            status = self.status_of(one)
            return status if status is not None and status.status is standing else None

        what = f"{one} to be {standing}; is {self.status_of(one)}"
        status = wait_until(there, DEADLINE_S, what)
        assert status is not None
        return status

    def close(self) -> None:
        """Stop the balancer."""
        self._channel.close()
        self.balancer.stop()
        assert not self.heard.crashes, self.heard.crashes
