"""A client of the control plane that shows the messages as they are."""

from __future__ import annotations

import queue
from types import TracebackType
from typing import Any, Self

import grpc
from envoy.config.core.v3 import base_pb2
from envoy.config.endpoint.v3 import endpoint_pb2
from envoy.service.discovery.v3 import ads_pb2_grpc, discovery_pb2

from quaestor_actors.adapters.xds.catalog import TYPE_URLS
from quaestor_actors.core.xds.stream import ResourceKind

DEADLINE_S = 20.0


class AdsClient:
    """One stream with the state of the world."""

    def __init__(self, port: int, *, user_agent: str = "gRPC C-core", credentials: Any = None) -> None:
        address = f"localhost:{port}"
        self._channel = (
            grpc.insecure_channel(address) if credentials is None else grpc.secure_channel(address, credentials)
        )
        self._requests: queue.SimpleQueue[Any] = queue.SimpleQueue()
        stub = ads_pb2_grpc.AggregatedDiscoveryServiceStub(self._channel)
        self._stream = stub.StreamAggregatedResources(iter(self._requests.get, None), timeout=DEADLINE_S)
        self._node = base_pb2.Node(id="test", user_agent_name=user_agent, user_agent_version="1.0")
        self._names: dict[str, tuple[str, ...]] = {}

    def follow(self, kind: ResourceKind, *names: str, version: str = "") -> None:
        """Ask for these resources; none: all of them. `version` is the one from an earlier stream."""
        self._names[TYPE_URLS[kind]] = names
        self.send(
            discovery_pb2.DiscoveryRequest(
                type_url=TYPE_URLS[kind], resource_names=names, version_info=version, node=self._node
            )
        )

    def send(self, request: Any) -> None:
        """Send a request as it is."""
        self._requests.put(request)

    def receive(self, *, error: str = "") -> Any:
        """Wait for the next response, and accept or reject it."""
        response = next(self._stream)
        answer = discovery_pb2.DiscoveryRequest(
            type_url=response.type_url, resource_names=self._names[response.type_url], response_nonce=response.nonce
        )
        if error:
            answer.error_detail.message = error
        else:
            answer.version_info = response.version_info
        self.send(answer)
        return response

    def ports(self) -> dict[str, set[int]]:
        """Wait for the next response about endpoints, and return the ports of each service."""
        return {
            found.cluster_name: {
                member.endpoint.address.socket_address.port_value
                for locality in found.endpoints
                for member in locality.lb_endpoints
            }
            for resource in self.receive().resources
            for found in [endpoint_pb2.ClusterLoadAssignment.FromString(resource.value)]
        }

    def status(self) -> grpc.StatusCode:
        """Wait for the end of the stream, and return its status."""
        code: grpc.StatusCode = self._stream.code()
        return code

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._requests.put(None)
        self._stream.cancel()
        self._channel.close()
