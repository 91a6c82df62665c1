"""What the blocking and the asyncio channel share: their arguments, and the start of a call's tries."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from typing import Any, ClassVar, Generic, TypeVar

import grpc

from quaestor_actors.client.choice import UsualDuration
from quaestor_actors.client.connections import ChannelPool, open_channel
from quaestor_actors.client.messages import Codec
from quaestor_actors.client.paths import mark_sockets
from quaestor_actors.client.retries import CallTries
from quaestor_actors.client.routing import AskBalancer, Router, read_metadata
from quaestor_actors.client.service_location import ServiceLocation
from quaestor_actors.client.status import name_member
from quaestor_actors.util.idempotency import IDEMPOTENT

GrpcChannelOptions = Iterable[tuple[str, Any]]
ChannelT = TypeVar("ChannelT", bound="BaseChannel")

_IDEMPOTENT_KEYS = IDEMPOTENT[0], IDEMPOTENT[0].encode()


class BaseChannel:
    def __init__(  # noqa: PLR0913 - those of `balanced_channel`
        self,
        service: str,
        balancers: Any,
        credentials: grpc.ChannelCredentials | None,
        options: GrpcChannelOptions,
        compression: grpc.Compression | None,
        *,
        max_tries: int,
        stick_s: float,
        idle_s: float,
        xds: bool,
        background: bool,
        idempotent: bool | None,
    ) -> None:
        if not hasattr(balancers, "watches"):
            raise TypeError(f"balancers must be an object such as Balancers(['host:port']), got {balancers!r}")
        if max_tries < 1:
            raise ValueError(f"max_tries must be at least 1, got {max_tries!r}")
        api, options = grpc.aio if isinstance(self, grpc.aio.Channel) else grpc, tuple(options)

        def connect(at: ServiceLocation) -> Any:
            return open_channel(api, at.address, credentials, mark_sockets(at, name_member(at, options)), compression)

        connections = ChannelPool[ServiceLocation, Any](connect, idle_s=idle_s)
        self.router = Router(
            service, balancers.watches, connections, stick_s=stick_s, may_skip_balancer=xds, is_background=background
        )
        self._balancers, self.max_tries, self.is_idempotent = balancers, max_tries, idempotent
        # By method, because a program may make a stub for each call.
        self.durations: defaultdict[str, UsualDuration] = defaultdict(UsualDuration)

    def _ask(self, step: AskBalancer) -> Any:
        return self._balancers.pick(self.router.service, avoid=step.avoid, timeout_s=step.timeout_s)


class BaseMethod(Generic[ChannelT]):
    """Stands in for one of gRPC's multi-callables."""

    kind: ClassVar[str]
    """The channel's method that makes it, such as `unary_stream`."""

    def __init__(
        self,
        channel: ChannelT,
        method: str,
        request_serializer: Codec = None,
        response_deserializer: Codec = None,
        _registered_method: bool = False,  # noqa: FBT001, FBT002 - gRPC's signature
    ) -> None:
        self.channel, self.name = channel, method
        self.serializer, self.deserializer = request_serializer, response_deserializer
        self.streams_requests = self.kind.startswith("stream")

    def begin(self, name: str, timeout_s: float | None, metadata: Any, *, waits: bool | None, tries: int) -> CallTries:
        """`waits` is `wait_for_ready`. With it, gRPC itself would wait for one member while others are ready."""
        mark = read_metadata(metadata := tuple(map(tuple, metadata or ())), IDEMPOTENT[0])
        if mark is not None:
            # A server may pass its metadata on to a call of which nothing is declared.
            metadata = tuple(each for each in metadata if each[0] not in _IDEMPOTENT_KEYS)
        return CallTries(
            self.channel.router.budget,
            max_tries=1 if self.streams_requests else tries,
            timeout_s=timeout_s,
            method=name,
            metadata=metadata,
            wait_for_ready=waits,
            usual_duration=self.channel.durations[name] if self.kind == "unary_unary" else None,
            streams_requests=self.streams_requests,
            streams_responses=self.kind.endswith("_stream"),
            is_idempotent=self.channel.is_idempotent if mark is None else mark == b"1",
        )
