"""A gRPC service that joins a group and registers itself: joining_worker.py GROUP PORT [SERVICE...]."""

from __future__ import annotations

import sys

from quaestor_actors.cluster import Cluster
from quaestor_actors.worker import ServiceLoad, WorkerServer


def main() -> None:
    """Serve until SIGTERM."""
    group, port, *services = sys.argv[1:]
    server = WorkerServer(
        host_name="localhost",
        port=int(port),
        loads={name: ServiceLoad(request_capacity=1) for name in services or [""]},
    )
    server.start()
    with Cluster(group, port=server.port, serves=dict.fromkeys(services, server.port)):
        server.wait()


if __name__ == "__main__":
    main()
