"""A worker with gRPC's own settings, and with children, on either kind of server.

ordinary_worker.py PORT sync|aio

`Hold` runs until the client's stream ends. `Thread` answers with the name of its thread. `Child` ends a child of the
kind in the request at once, and answers with its exit code.
"""

from __future__ import annotations

import asyncio
import multiprocessing
import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import grpc

from quaestor_actors.worker import CountRequests, ServiceLoad, WorkerServer, aio

LIMIT = 2
LONG_S = 5


class Load(ServiceLoad):
    """Prints a line for each failure."""

    def add_failure(self) -> None:
        super().add_failure()
        print("failed", flush=True)  # noqa: T201 - the test waits for it


def hold(words: Iterator[bytes], _context: object) -> Iterator[bytes]:
    yield b"running"
    yield from words


def end_child(kind: bytes, _context: object) -> bytes:
    if kind == b"subprocess":
        with subprocess.Popen(["sleep", str(LONG_S)], preexec_fn=os.getpid) as program:  # noqa: PLW1509 - it forks
            program.terminate()
        return b"%d" % program.returncode
    if kind == b"os.fork":
        if (pid := os.fork()) == 0:
            time.sleep(LONG_S)
            os._exit(0)
        os.kill(pid, signal.SIGTERM)
        return b"%d" % os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
    if kind == b"Pool":
        # Its process is at work until the pool terminates it.
        with multiprocessing.get_context("fork").Pool(1, time.sleep, (LONG_S,)):
            (child,) = multiprocessing.active_children()
    else:
        context: Any = multiprocessing.get_context(kind.decode())
        child = context.Process(target=time.sleep, args=(LONG_S,))
        child.start()
        child.terminate()
    child.join()
    return b"%d" % (child.exitcode or 0)


def settings(port: int, load: ServiceLoad) -> dict[str, Any]:
    methods: dict[str, grpc.RpcMethodHandler[Any, Any]] = {
        "Hold": grpc.stream_stream_rpc_method_handler(hold),
        "Thread": grpc.unary_unary_rpc_method_handler(lambda *_: threading.current_thread().name.encode()),
        "Zeros": grpc.unary_unary_rpc_method_handler(lambda *_: bytes(100_000)),
        "Child": grpc.unary_unary_rpc_method_handler(end_child),
    }
    return {
        "port": port,
        "host_name": "127.0.0.1",
        "loads": {"Worker": load},
        "handlers": [grpc.method_handlers_generic_handler("Test", methods)],
        "options": [("grpc.max_receive_message_length", 8_000_000), ("grpc.so_reuseport", 1)],
        "maximum_concurrent_rpcs": LIMIT,
        "compression": grpc.Compression.Gzip,
    }


async def serve_aio(port: int, load: ServiceLoad, pool: ThreadPoolExecutor) -> None:
    server = aio.WorkerServer(
        **settings(port, load), interceptors=[aio.CountRequests(load)], migration_thread_pool=pool
    )
    await server.start()
    print("serves", flush=True)  # noqa: T201 - the test waits for it
    await server.wait()


def main() -> None:
    """Serve until SIGTERM."""
    port, load = int(sys.argv[1]), Load(request_capacity=LIMIT)
    pool = ThreadPoolExecutor(LIMIT, thread_name_prefix="given")
    if sys.argv[2] == "aio":
        asyncio.run(serve_aio(port, load, pool))
        return
    server = WorkerServer(**settings(port, load), interceptors=[CountRequests(load)], thread_pool=pool)
    server.start()
    print("serves", flush=True)  # noqa: T201 - the test waits for it
    server.wait()


if __name__ == "__main__":
    main()
