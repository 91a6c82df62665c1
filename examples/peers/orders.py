"""A web shop whose followers redirect to the leader: `python orders.py 8001`, then 8002 and 8003 in other terminals.

Order at any of them: `curl -L -d 'two apples' localhost:8002/orders`. After Ctrl+C at the leader, another one goes on.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterable
from threading import Thread
from typing import Any
from wsgiref.simple_server import make_server

from quaestor_actors.cluster import Cluster, JoinError, LeaderOnly, NotLeaderError


class Shop:
    """A WSGI application, like those of Flask and Django. It numbers the orders."""

    def __init__(self, cluster: Cluster) -> None:
        """Keep the number of the last order among the values of the group, where the next leader finds it."""
        self._cluster = cluster

    def __call__(self, environ: dict[str, Any], start_response: Callable[..., Any]) -> Iterable[bytes]:
        """Answer any request."""
        answer = "this shop takes orders by POST"
        if environ["REQUEST_METHOD"] == "POST":
            item = environ["wsgi.input"].read(int(environ["CONTENT_LENGTH"])).decode()
            answer = f"order {self._number_order()} is {item}"
        start_response("200 OK", [("Content-Type", "text/plain; charset=utf-8")])
        return [f"{answer}, says {self._cluster.identifier}\n".encode()]

    def _number_order(self) -> int:
        term = self._cluster.term
        if term is None:
            raise NotLeaderError("another member leads since a moment ago")
        number = int(self._cluster.read("last order") or 0) + 1
        # This raises NotLeaderError, too, if the term has ended meanwhile. So no number is given twice.
        term.write("last order", str(number))
        return number


def main(port: int) -> None:
    """Serve until Ctrl+C."""
    # The followers redirect to the address that the leader has in its metadata.
    with Cluster("orders", f"shop-{port}", metadata={"http": f"localhost:{port}"}) as cluster:
        app = LeaderOnly(Shop(cluster), cluster, paths=["/orders"])
        # In the main thread, wsgiref would swallow a Ctrl+C that comes during a request.
        server = Thread(target=make_server("localhost", port, app).serve_forever, daemon=True)
        server.start()
        print(f"shop-{port} is at http://localhost:{port}/orders", flush=True)
        server.join()


if __name__ == "__main__":
    if not sys.argv[1:]:
        sys.exit(__doc__)
    try:
        main(int(sys.argv[1]))
    except JoinError as error:
        sys.exit(str(error))
    except KeyboardInterrupt:
        sys.exit(0)
