"""A process with many clients of a control plane, each with a connection and an ADS stream of its own.

They do as little as a client can: they subscribe to all resources of one service, acknowledge each response, and use
none. gRPC's own client would take as much of the processor as the control plane.

Question `{"connect": PORT, "streams": 100}`: answered with true when each has the endpoints of the service.
Question `{"watch": true}`: from now on the next response with endpoints counts. Answer: true.
Question `{"seen": SECONDS}`: answered with the times at which the streams had that response, in seconds of the
monotonic clock; those that had none in this time are missing.
"""

from __future__ import annotations

import asyncio
import time
from typing import Any

from envoy.service.discovery.v3.discovery_pb2 import DiscoveryRequest, DiscoveryResponse

from balancing import frames
from balancing.children import answer, questions
from balancing.deployed_balancer import HOST_NAME, SERVICE_NAME

_PATH = b"/envoy.service.discovery.v3.AggregatedDiscoveryService/StreamAggregatedResources"
_TYPE = "type.googleapis.com/envoy.config."
ENDPOINTS = f"{_TYPE}endpoint.v3.ClusterLoadAssignment"
_TYPES = (
    f"{_TYPE}listener.v3.Listener",
    f"{_TYPE}cluster.v3.Cluster",
    ENDPOINTS,
)
_TOGETHER = 50
"""So many clients connect at the same moment."""

_FRAME_HEAD, _MESSAGE_HEAD = 9, 5
_WINDOW_SIZE = (2**31 - 1 - 65_535).to_bytes(4)


def _message(request: Any) -> bytes:
    return frames.message(request.SerializeToString())


def _opening(node: str) -> bytes:
    requests = [DiscoveryRequest(type_url=url, resource_names=[SERVICE_NAME]) for url in _TYPES]
    requests[0].node.id = node
    requests[0].node.user_agent_name = "benchmark"
    return (
        frames.PREFACE
        # The windows of the stream and of the connection are as large as they can be, so nobody has to enlarge them.
        + frames.frame(frames.SETTINGS, b"\0\4" + (2**31 - 1).to_bytes(4))
        + frames.frame(frames.WINDOW, _WINDOW_SIZE)
        + frames.headers(_PATH)
        + b"".join(map(_message, requests))
    )


class _Client(asyncio.Protocol):
    """One client."""

    def __init__(self, number: int) -> None:
        self._opening = _opening(f"client-{number}")
        self._received = bytearray()
        """Frames that are not complete."""
        self._content = bytearray()
        """Messages that are not complete."""
        self._transport: Any = None
        self.has_endpoints = asyncio.get_running_loop().create_future()

    def connection_made(self, transport: Any) -> None:
        self._transport = transport
        transport.write(self._opening)

    def connection_lost(self, exc: Exception | None) -> None:
        raise ConnectionError("the control plane has closed a connection") from exc

    def watch(self) -> None:
        self.has_endpoints = asyncio.get_running_loop().create_future()

    def data_received(self, data: bytes) -> None:
        now = time.monotonic()
        received = self._received
        received += data
        while len(received) >= _FRAME_HEAD and len(received) >= (end := _FRAME_HEAD + int.from_bytes(received[:3])):
            kind, flags, payload = received[3], received[4], bytes(received[_FRAME_HEAD:end])
            del received[:end]
            if kind == frames.DATA:
                self._content += payload
            elif kind in {frames.SETTINGS, frames.PING} and not flags & frames.ACK:
                self._transport.write(frames.frame(kind, payload if kind == frames.PING else b"", flags=frames.ACK))
            elif kind in {frames.RESET, frames.GOAWAY}:
                raise ConnectionError(f"the control plane has ended a stream: {payload!r}")
        while len(self._content) >= _MESSAGE_HEAD and len(self._content) >= (
            end := _MESSAGE_HEAD + int.from_bytes(self._content[1:_MESSAGE_HEAD])
        ):
            response = DiscoveryResponse.FromString(bytes(self._content[_MESSAGE_HEAD:end]))
            del self._content[:end]
            self._take(response, now)

    def _take(self, response: Any, now: float) -> None:
        if response.type_url == ENDPOINTS and not self.has_endpoints.done():
            self.has_endpoints.set_result(now)
        acknowledgement = DiscoveryRequest(
            version_info=response.version_info,
            response_nonce=response.nonce,
            type_url=response.type_url,
            resource_names=[SERVICE_NAME],
        )
        self._transport.write(_message(acknowledgement))


async def _connected(port: int, streams: int) -> list[_Client]:
    clients: list[_Client] = []
    loop = asyncio.get_running_loop()
    while len(clients) < streams:
        several = [_Client(len(clients) + number) for number in range(min(_TOGETHER, streams - len(clients)))]
        for client in several:
            await loop.create_connection(lambda client=client: client, HOST_NAME, port)
        await asyncio.gather(*(client.has_endpoints for client in several))
        clients += several
    return clients


async def _serve() -> None:
    clients: list[_Client] = []
    async for question in questions():
        if "connect" in question:
            clients += await _connected(question["connect"], question["streams"])
            answer(True)  # noqa: FBT003 - as JSON
        elif "watch" in question:
            for client in clients:
                client.watch()
            answer(True)  # noqa: FBT003 - as JSON
        else:
            done, _ = await asyncio.wait([client.has_endpoints for client in clients], timeout=question["seen"])
            answer([one.result() for one in done])


if __name__ == "__main__":
    asyncio.run(_serve())
