"""The asyncio version of the client library `quaestor_actors.client`."""

from quaestor_actors.client.aio.balanced_channel import balanced_channel
from quaestor_actors.client.aio.balancers import Balancers

__all__ = ["Balancers", "balanced_channel"]
