"""A gRPC service that only the leader answers: `python -m e2e.peers.order_member NAME PORT [aio] [refuse|lost]`.

The service `shop.Orders` has a method of each kind. An order for `nothing` fails. One for `patience`, with any
number behind it, lasts until the client has gone. With `refuse` it does not forward; with `lost` it looks for the
leader's address under a name that no member has.
"""

from __future__ import annotations

import asyncio
import json
import logging
import sys
import threading
from collections.abc import Iterator
from typing import Any

import grpc
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory

from quaestor_actors.cluster import Cluster
from quaestor_actors.cluster.aio.calls import LeaderOnlyCalls as AioLeaderOnlyCalls
from quaestor_actors.cluster.calls import LeaderOnlyCalls
from quaestor_actors.worker import CountRequests, ServiceLoad, WorkerServer
from quaestor_actors.worker.aio import CountRequests as AioCountRequests
from quaestor_actors.worker.aio import WorkerServer as AioWorkerServer

SERVICE = "shop.Orders"
KINDS = {
    "Place": (False, False),
    "Follow": (False, True),
    "Fill": (True, False),
    "Talk": (True, True),
}
"""The methods: whether the requests, and the responses, are a stream."""

_FIELD = descriptor_pb2.FieldDescriptorProto
_FILE = descriptor_pb2.FileDescriptorProto(name="shop.proto", package="shop", syntax="proto3")
_ORDER = _FILE.message_type.add(name="Order")
for _number, (_name, _type) in enumerate([("item", _FIELD.TYPE_STRING), ("sum", _FIELD.TYPE_INT32)], start=1):
    _ORDER.field.add(name=_name, number=_number, type=_type, label=_FIELD.LABEL_OPTIONAL)
_METHODS = _FILE.service.add(name="Orders")
for _name, (_requests, _responses) in KINDS.items():
    _METHODS.method.add(
        name=_name,
        input_type=".shop.Order",
        output_type=".shop.Order",
        client_streaming=_requests,
        server_streaming=_responses,
    )
# The default pool: reflection looks there.
descriptor_pool.Default().AddSerializedFile(_FILE.SerializeToString())
Order: Any = message_factory.GetMessageClass(descriptor_pool.Default().FindMessageTypeByName("shop.Order"))


def say(text: str) -> None:
    """Print a line at once."""
    sys.stdout.write(f"{text}\n")
    sys.stdout.flush()


class Orders:
    """The service."""

    def __init__(self, identifier: str) -> None:
        self._identifier = identifier

    def _take(self, order: Any, context: grpc.ServicerContext) -> Any:
        if order.item == "nothing":
            context.set_trailing_metadata((("shop-closes", "18:00"), ("grpc-status-details-bin", b"\x01\xff")))
            context.abort(grpc.StatusCode.FAILED_PRECONDITION, "sold öut")
        if order.item.startswith("patience"):
            gone = threading.Event()
            context.add_callback(gone.set)
            say(f"{order.item}: it waits")
            gone.wait()
            say(f"{order.item}: the client has gone")
        return Order(item=f"{order.item} from {self._identifier}", sum=1)

    def _greet(self, context: grpc.ServicerContext) -> None:
        seen = {key: str(value) for key, value in context.invocation_metadata()}
        left_s = context.time_remaining()
        context.send_initial_metadata((("shop-saw", json.dumps(seen)), ("shop-time", f"{left_s or 0:.3f}")))
        context.set_trailing_metadata((("shop-closes", "18:00"),))

    def place(self, order: Any, context: grpc.ServicerContext) -> Any:
        self._greet(context)
        return self._take(order, context)

    def follow(self, order: Any, context: grpc.ServicerContext) -> Iterator[Any]:
        self._greet(context)
        for _ in range(order.sum):
            yield Order(item="one moment")
        yield self._take(order, context)

    def fill(self, orders: Iterator[Any], context: grpc.ServicerContext) -> Any:
        self._greet(context)
        answers = [self._take(order, context) for order in orders]
        say(f"{len(answers)} orders are complete")
        return Order(item=answers[-1].item, sum=len(answers))

    def talk(self, orders: Iterator[Any], context: grpc.ServicerContext) -> Iterator[Any]:
        self._greet(context)
        for order in orders:
            yield self._take(order, context)

    def handler(self) -> grpc.GenericRpcHandler[Any, Any]:
        """Return the handler of all methods."""
        handlers = {}
        for name, (requests, responses) in KINDS.items():
            kind = f"{'stream' if requests else 'unary'}_{'stream' if responses else 'unary'}"
            handlers[name] = getattr(grpc, f"{kind}_rpc_method_handler")(
                getattr(self, name.lower()),
                request_deserializer=Order.FromString,
                response_serializer=Order.SerializeToString,
            )
        return grpc.method_handlers_generic_handler(SERVICE, handlers)


def main() -> None:
    """Join, and serve until SIGTERM."""
    # gRPC says there what a handler has not caught.
    logging.basicConfig()
    identifier, port, *options = sys.argv[1:]
    cluster = Cluster("shop", identifier, metadata={"grpc": f"localhost:{port}"})
    load = ServiceLoad(request_capacity=9)
    arguments: dict[str, Any] = {"port": int(port), "loads": {SERVICE: load}}
    arguments |= {"reflected": (SERVICE,), "grace_s": 0.2}
    rule: dict[str, Any] = {"forward": "refuse" not in options, "address": "lost" if "lost" in options else "grpc"}
    if "aio" in options:
        arguments["interceptors"] = [AioCountRequests(load), AioLeaderOnlyCalls(cluster, [SERVICE], **rule)]
        asyncio.run(_serve(identifier, arguments))
        return
    arguments["interceptors"] = [CountRequests(load), LeaderOnlyCalls(cluster, [SERVICE], **rule)]
    server = WorkerServer(**arguments)
    server.grpc_server.add_generic_rpc_handlers((Orders(identifier).handler(),))
    server.start()
    say("it serves")
    server.wait()


async def _serve(identifier: str, arguments: dict[str, Any]) -> None:
    server = AioWorkerServer(**arguments)
    server.grpc_server.add_generic_rpc_handlers((Orders(identifier).handler(),))
    await server.start()
    say("it serves")
    await server.wait()


if __name__ == "__main__":
    main()
