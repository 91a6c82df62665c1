"""The asyncio version of the client library `quaestor_actors.client`."""

from quaestor_actors.client.aio.balanced_channel import balanced_channel
from quaestor_actors.client.aio.balancers import Balancers
from quaestor_actors.client.routing import BACKGROUND

__all__ = ["BACKGROUND", "Balancers", "balanced_channel"]
