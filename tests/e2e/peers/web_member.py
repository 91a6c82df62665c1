"""A member whose web server answers /orders only on the leader: `python -m e2e.peers.web_member NAME PORT`."""

from __future__ import annotations

import sys
from collections.abc import Callable
from typing import Any
from wsgiref.simple_server import make_server

from quaestor_actors.cluster import Cluster, LeaderOnly


def main(name: str, port: str) -> None:
    """Join, and serve until the process is ended."""

    def shop(environ: dict[str, Any], start_response: Callable[..., Any]) -> list[bytes]:
        body = environ["wsgi.input"].read(int(environ.get("CONTENT_LENGTH") or 0))
        start_response("200 OK", [("Content-Type", "text/plain")])
        return [f"{name} got {environ['REQUEST_METHOD']} {environ['PATH_INFO']} {len(body)}".encode()]

    cluster = Cluster("shop", name, metadata={"http": f"localhost:{port}"})
    server = make_server("localhost", int(port), LeaderOnly(shop, cluster, paths=["/orders"]))
    sys.stdout.write("it serves\n")
    sys.stdout.flush()
    server.serve_forever()


if __name__ == "__main__":
    main(*sys.argv[1:])
