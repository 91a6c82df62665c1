"""Tries the private parts of gRPC that methods.py and streams.py use, and turns them off if they do not work."""

from __future__ import annotations

import logging
import os
from functools import cache
from typing import Any

import grpc

from quaestor_actors.adapters.balancing import methods
from quaestor_actors.adapters.balancing.methods import Handler, InlineExecutor, ThreadPerCallExecutor
from quaestor_actors.adapters.balancing.streams import Stream

TIMEOUT_S = 3.0

log = logging.getLogger(__name__)


@cache
def check_private_parts() -> None:
    """Call this before a process serves with them. It blocks for some milliseconds, or `TIMEOUT_S` if they fail."""
    if failure := _try_echoes():
        methods.GRPC_INTERNALS = None
        log.warning(
            "the balancer's quick way of serving does not work with grpcio %s (%s). It uses gRPC's public way, which "
            "is slower and takes two threads for each client of a queue. Upgrade quaestor, or install an older grpcio",
            grpc.__version__,
            failure,
        )


def _try_echoes() -> str:
    """Make a call of each kind at a server of its own, and return what has failed."""
    errors: list[Exception] = []

    def echo_stream(*call: Any) -> None:
        stream = Stream(*call, on_error=errors.append)
        stream.read(lambda request: stream.end(grpc.StatusCode.OK, "") if request is None else stream.send(request))

    echo = Handler(lambda request, _: request, InlineExecutor(lambda answer, *_: answer()))
    handlers: dict[str, grpc.RpcMethodHandler[Any, Any]] = {
        "One": grpc.unary_unary_rpc_method_handler(echo),
        "Many": grpc.stream_stream_rpc_method_handler(Handler(echo_stream, ThreadPerCallExecutor(), pushes=True)),
    }
    server, address = grpc.server(ThreadPerCallExecutor()), f"unix-abstract:quaestor-{os.urandom(16).hex()}"
    methods.add_rpc_handlers(server, "Echo", handlers)
    server.add_insecure_port(address)
    server.start()
    channel: Any = grpc.insecure_channel(address)
    try:
        echoes = [channel.unary_unary("/Echo/One")(b"1", timeout=TIMEOUT_S)]
        echoes += channel.stream_stream("/Echo/Many")(iter([b"2", b"3"]), timeout=TIMEOUT_S)
    except grpc.RpcError as error:
        return repr(errors[0]) if errors else str(error.details())
    finally:
        channel.close()
        # It does not wait, because the server's thread may have died.
        server.stop(0)
    return "" if echoes == [b"1", b"2", b"3"] else f"its echo was {echoes}"
