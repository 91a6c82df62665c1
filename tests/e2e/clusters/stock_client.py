"""A client with nothing but grpcio, which calls without pause: `stock_client.py TARGET METHOD THREADS`.

It prints a line when all threads have had a response. When its input ends, it ends the calls, and prints how many there
were, and which failed: `{"calls": 2000, "failures": [[began, ended, text], ...]}`. The times are seconds of the
monotonic clock. Each call has the time at which it began in the metadata `began`.
"""

from __future__ import annotations

import json
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import grpc

TIMEOUT_S = 10.0


def main() -> None:
    """Call until the input ends."""
    target, method, threads = sys.argv[1:]
    is_over = threading.Event()
    have_begun = threading.Barrier(int(threads) + 1)
    failures: list[tuple[float, float, str]] = []
    with grpc.insecure_channel(target) as channel, ThreadPoolExecutor(int(threads)) as callers:
        call = channel.unary_unary(method)

        def call_without_pause() -> int:
            call(b"", timeout=TIMEOUT_S)
            have_begun.wait()
            count = 0
            while not is_over.is_set():
                count += 1
                began = time.monotonic()
                try:
                    call(b"", timeout=TIMEOUT_S, metadata=(("began", str(began)),))
                except grpc.RpcError as error:
                    failures.append((began, time.monotonic(), f"{error.code().name}: {error.details()}"))
            return count

        running = [callers.submit(call_without_pause) for _ in range(int(threads))]
        have_begun.wait()
        sys.stdout.write("all threads call\n")
        sys.stdout.flush()
        sys.stdin.read()
        is_over.set()
        json.dump({"calls": sum(each.result() for each in running), "failures": failures}, sys.stdout)


if __name__ == "__main__":
    main()
