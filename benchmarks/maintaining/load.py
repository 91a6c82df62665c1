"""The steady load: `load.py call FILE ADDRESS...`, `load.py write FILE`, and `load.py read`.

The first two append a line of JSON to FILE for each call or write. The last prints the keys of the shared state.
"""

from __future__ import annotations

import json
import sys
import time
import uuid
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from quaestor_actors.cluster import Cluster

BALANCER_PORT = 5150
CALL_EVERY_S = 0.1
WRITE_EVERY_S = 0.25
DEADLINE_S = 15.0
KEEPALIVE = (
    ("grpc.keepalive_time_ms", 2000),
    ("grpc.keepalive_timeout_ms", 2000),
    ("grpc.http2.ping_timeout_ms", 2000),
)
"""A machine without power closes no connection. Without pings, a call that it has taken waits for its deadline."""


def record(file: str, kind: str, action: Callable[[], object], key: str = "") -> None:
    """Perform one call or write, and record how it has ended."""
    began, failure = time.time(), ""
    try:
        action()
    except Exception as error:  # noqa: BLE001 - every failure counts
        failure = " ".join(repr(error).split())[:300]
    line = {"kind": kind, "at": began, "took_s": time.time() - began, "failure": failure, "key": key}
    with Path(file).open("a") as output:
        output.write(json.dumps(line) + "\n")


def call(file: str, *addresses: str) -> None:
    """Call the service with three clients until standard input ends. A slow call does not delay the next."""
    import grpc  # noqa: PLC0415 - a writer starts faster without these

    from quaestor_actors.client import Balancers, balanced_channel  # noqa: PLC0415

    balancers = Balancers([f"{address}:{BALANCER_PORT}" for address in addresses])
    channels = {
        "sdk": balanced_channel("Versions", balancers, options=KEEPALIVE, idempotent=True),
        "xds": grpc.insecure_channel("xds:///Versions", options=KEEPALIVE),
        "once": balanced_channel("Versions", balancers, options=KEEPALIVE),
    }
    methods = {kind: channel.unary_unary("/Versions/Which") for kind, channel in channels.items()}
    for method in methods.values():
        method(b"", timeout=60, wait_for_ready=True)
    print("calling", flush=True)
    with ThreadPoolExecutor(500) as pool:
        end = pool.submit(sys.stdin.read)
        while not end.done():
            for kind, method in methods.items():
                pool.submit(record, file, kind, partial(method, b"", timeout=DEADLINE_S))
            time.sleep(CALL_EVERY_S)


def write(file: str) -> None:
    """Write new keys for ever."""
    state = Cluster("writers").state("keys")
    while True:
        key = uuid.uuid4().hex
        record(file, "write", partial(state.write, key, 1), key)
        time.sleep(WRITE_EVERY_S)


def read() -> None:
    """Print all keys."""
    with Cluster("writers", "reader") as cluster:
        print("\n".join(cluster.state("keys")))


if __name__ == "__main__":
    {"call": call, "write": write, "read": read}[sys.argv[1]](*sys.argv[2:])
