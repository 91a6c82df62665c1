"""A service whose calls ask another member of its group, with OpenTelemetry: `traced_worker.py PORT GROUP FILE`.

`/Traced/Ask` sends its request to the other member, whose answer it returns. `/Traced/Wait` returns when its requests
end. The spans of the process go to the file, one a line.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from pathlib import Path

import grpc
from opentelemetry import trace
from opentelemetry.instrumentation.grpc import GrpcInstrumentorServer
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import ConsoleSpanExporter, SimpleSpanProcessor

from quaestor_actors.cluster import Cluster, Sender
from quaestor_actors.worker import CountRequests, ServiceLoad, WorkerServer


def main() -> None:
    """Serve until SIGTERM."""
    port, group, file = int(sys.argv[1]), sys.argv[2], Path(sys.argv[3])
    provider = TracerProvider()
    with file.open("w") as spans:
        exporter = ConsoleSpanExporter(out=spans, formatter=lambda span: f"{span.to_json(indent=None)}\n")
        provider.add_span_processor(SimpleSpanProcessor(exporter))
        trace.set_tracer_provider(provider)
        GrpcInstrumentorServer().instrument()
        with Cluster(group, str(port), on_message=answer) as cluster:
            serve(port, cluster)


def answer(message: str, _sender: Sender) -> str:
    """Answer another member."""
    with trace.get_tracer("traced").start_as_current_span("answer"):
        return message.upper()


def serve(port: int, cluster: Cluster) -> None:
    """Serve with a single thread for requests."""

    def ask(request: bytes, _context: grpc.ServicerContext) -> bytes:
        (other,) = (member.identifier for member in cluster.members() if member.identifier != cluster.identifier)
        found: str = cluster.ask(other, request.decode())
        return found.encode()

    def wait(requests: Iterator[bytes], _context: grpc.ServicerContext) -> bytes:
        return b"".join(requests)

    load = ServiceLoad(request_capacity=1)
    server = WorkerServer(port=port, loads={"Traced": load}, threads=1, interceptors=[CountRequests(load)])
    methods = {
        "Ask": grpc.unary_unary_rpc_method_handler(ask),
        "Wait": grpc.stream_unary_rpc_method_handler(wait),
    }
    server.grpc_server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler("Traced", methods),))
    server.start()
    server.wait()


if __name__ == "__main__":
    main()
