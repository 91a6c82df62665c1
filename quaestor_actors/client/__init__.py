"""The client library for balanced services. It needs gRPC, and none of the project's other dependencies.

`quaestor_actors.client.aio` has `Balancers` and `balanced_channel` for asyncio.
"""

from quaestor_actors.client.balanced_channel import balanced_channel
from quaestor_actors.client.balancers import Balancers
from quaestor_actors.client.errors import (
    BalancerFailure,
    BalancersUnavailableError,
    ClientError,
    DiscoveryTimeoutError,
    NoLocationError,
    NotReadyError,
    OverrunError,
    QueueError,
)
from quaestor_actors.client.routing import BACKGROUND
from quaestor_actors.client.service_discovery import ServiceDiscovery
from quaestor_actors.client.service_location import ServiceLocation
from quaestor_actors.util.idempotency import IDEMPOTENT

__all__ = [
    "BACKGROUND",
    "IDEMPOTENT",
    "BalancerFailure",
    "Balancers",
    "BalancersUnavailableError",
    "ClientError",
    "DiscoveryTimeoutError",
    "NoLocationError",
    "NotReadyError",
    "OverrunError",
    "QueueError",
    "ServiceDiscovery",
    "ServiceLocation",
    "balanced_channel",
]
