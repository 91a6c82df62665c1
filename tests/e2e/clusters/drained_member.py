"""A gRPC server with load reports: drained_member.py SERVICE HOST PORT [GROUP].

`/Calls/Where` answers with HOST. If the request names a file, it creates that file, and answers when it is gone. In a
group, the member also registers the service `Joined` itself.
"""

from __future__ import annotations

import sys
import time
from contextlib import nullcontext
from pathlib import Path

import grpc

from quaestor_actors.cluster import Cluster
from quaestor_actors.worker import CountRequests, ServiceLoad, WorkerServer


def main(service: str, host: str, port: str, group: str = "") -> None:
    """Serve until SIGTERM."""

    def answer(request: bytes, _: grpc.ServicerContext) -> bytes:
        if request:
            (file := Path(request.decode())).touch()
            while file.exists():
                time.sleep(0.05)
        return host.encode()

    with Cluster(group, serves={"Joined": int(port)}, lease_s=30, timeout_s=120) if group else nullcontext():
        load = ServiceLoad(request_capacity=16)
        loads = {service: load, "Joined": load}
        server = WorkerServer(port=int(port), host_name=host, loads=loads, interceptors=[CountRequests(load)])
        handler = grpc.method_handlers_generic_handler("Calls", {"Where": grpc.unary_unary_rpc_method_handler(answer)})
        server.grpc_server.add_generic_rpc_handlers((handler,))
        server.start()
        server.wait()


if __name__ == "__main__":
    main(*sys.argv[1:])
