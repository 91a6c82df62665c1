"""The stubs of a small service, like generated ones."""

from __future__ import annotations

from typing import Any

import greeter_pb2
import grpc

SERVICE = "greeter.Greeter"


class GreeterStub:
    """The client's side."""

    def __init__(self, channel: grpc.Channel) -> None:
        self.SayHello: Any = channel.unary_unary(
            f"/{SERVICE}/SayHello",
            request_serializer=greeter_pb2.HelloRequest.SerializeToString,
            response_deserializer=greeter_pb2.HelloReply.FromString,
        )


class GreeterServicer:
    """The base class of the service."""

    def SayHello(self, request: Any, context: Any) -> Any:
        """Greet somebody."""
        raise NotImplementedError


def add_GreeterServicer_to_server(servicer: GreeterServicer, server: Any) -> None:
    """Serve it."""
    say_hello: grpc.RpcMethodHandler[Any, Any] = grpc.unary_unary_rpc_method_handler(
        servicer.SayHello,
        request_deserializer=greeter_pb2.HelloRequest.FromString,
        response_serializer=greeter_pb2.HelloReply.SerializeToString,
    )
    handler = grpc.method_handlers_generic_handler(SERVICE, {"SayHello": say_hello})
    server.add_generic_rpc_handlers((handler,))
