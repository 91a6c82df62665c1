"""`loading_worker.py PORT SOCKET SECONDS` serves from so long after its process began, one call at a time.

A request is the seconds to sleep. On the Unix socket, it says when it began and when it served. The kernel closes that
connection when the process ends.
"""

from __future__ import annotations

import os
import socket
import sys
import time
from pathlib import Path

import grpc

from quaestor_actors.worker import CountRequests, ServiceLoad, WorkerServer

_START_TICKS_FIELD = 19


def _work(seconds: bytes, _context: object) -> bytes:
    time.sleep(float(seconds))
    return b""


def _main(port: str, path: str, load_s: str) -> None:
    ticks = Path("/proc/self/stat").read_text(encoding="utf-8").rpartition(")")[2].split()[_START_TICKS_FIELD]
    began_at = int(ticks) / os.sysconf("SC_CLK_TCK")
    load = ServiceLoad(request_capacity=1)
    handler = grpc.method_handlers_generic_handler("W", {"Do": grpc.unary_unary_rpc_method_handler(_work)})
    server = WorkerServer(port=int(port), loads={"W": load}, interceptors=[CountRequests(load)], handlers=[handler])
    observer = socket.socket(socket.AF_UNIX)
    observer.connect(path)
    time.sleep(max(0.0, began_at + float(load_s) - time.clock_gettime(time.CLOCK_BOOTTIME)))
    server.start()
    observer.sendall(f"{began_at} {time.clock_gettime(time.CLOCK_BOOTTIME)}\n".encode())
    observer.detach()
    server.wait()


if __name__ == "__main__":
    _main(*sys.argv[1:])
