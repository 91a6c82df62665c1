"""A service that is busy without clients: shop_worker.py SERVICES PORT REQUESTS_A_SECOND [GROUP].

SERVICES has commas between the names. With a group, the service joins it.
"""

from __future__ import annotations

import os
import random
import sys
import threading
import time
from contextlib import ExitStack

from quaestor_actors.cluster import Cluster
from quaestor_actors.worker import ServiceLoad, WorkerServer

CAPACITY = 16
STEP_S = 0.25
LINE_EVERY_S = 2.0


def work(loads: list[ServiceLoad], rate: float) -> None:
    """Begin and end requests for ever, and write a line now and then."""
    chance, running, written_at = random.Random(os.getpid()), 0, 0.0
    usual = chance.randint(3, 9)
    while True:
        begun, left = round(rate * STEP_S * chance.uniform(0.9, 1.1)), usual + chance.randint(-1, 1)
        ended = max(0, running + begun - left)
        for load in loads:
            for _ in range(begun):
                load.start_request()
            for _ in range(ended):
                load.add_answer()
                load.end_request()
        running += begun - ended
        if time.monotonic() - written_at > LINE_EVERY_S:
            written_at = time.monotonic()
            sys.stdout.write(f"INFO answered {round(rate * LINE_EVERY_S)} requests, p95 {chance.randint(18, 60)} ms\n")
            sys.stdout.flush()
        time.sleep(STEP_S)


def main() -> None:
    """Serve until SIGTERM."""
    services, port, rate, *groups = sys.argv[1:]
    loads = {name: ServiceLoad(request_capacity=CAPACITY) for name in services.split(",")}
    for load in loads.values():
        # As `CountRequests` does, so that the balancer learns of the answers.
        load.reports_orca = True
    working = threading.Thread(target=work, args=(list(loads.values()), float(rate)), daemon=True)
    server = WorkerServer(port=int(port), host_name=os.environ["ADDRESS"], loads=loads)
    with ExitStack() as joined:
        for group in groups:
            joined.enter_context(Cluster(group, etcd=os.environ["SHOP_ETCD"]))
        server.start()
        working.start()
        server.wait()


if __name__ == "__main__":
    main()
