"""A process with servers whose ports other processes may share, as a test starts it, and as a script.

`sharing_server.py HEALTH CERTIFICATE KEY PORT...` has a server of each KIND, in this order. With HEALTH `ill` all
of them say that they do not serve.
"""

from __future__ import annotations

import asyncio
import signal
import ssl
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from enum import IntEnum, auto
from pathlib import Path

import grpc
from grpc_health.v1 import health, health_pb2, health_pb2_grpc

from quaestor_actors.adapters.machine import proc_stat
from quaestor_actors.core.process_id import ProcessId


class Kind(IntEnum):
    """The servers of the process."""

    GRPC = 0
    GRPC_WITH_TLS = auto()
    GRPC_AIO = auto()
    HTTP = auto()
    HTTPS = auto()


class SharingProcess:
    """The script in a session of its own, like a member."""

    def __init__(self, ports: list[int], *, is_well: bool, certificate: tuple[str, str]) -> None:
        arguments = ["well" if is_well else "ill", *certificate, *map(str, ports)]
        self._process = subprocess.Popen(
            [sys.executable, __file__, *arguments], stdout=subprocess.PIPE, text=True, start_new_session=True
        )

    def id_when_ready(self) -> ProcessId:
        """Wait until all servers listen, and return the identity of the process."""
        assert self._process.stdout is not None
        assert self._process.stdout.readline() == "ready\n"
        return process_id(self._process.pid)

    def send(self, number: signal.Signals) -> None:
        """Send a signal."""
        self._process.send_signal(number)

    def kill(self) -> None:
        """Kill the process, and wait for its end."""
        self._process.kill()
        self._process.communicate(timeout=10)


def process_id(pid: int) -> ProcessId:
    """Return the identity of a live process."""
    ticks = proc_stat.read_start_ticks(pid)
    assert ticks is not None
    return ProcessId(pid=pid, start_ticks=ticks)


def _main(state: str, certificate: str, key: str, *numbers: str) -> None:
    ports = dict(zip(Kind, map(int, numbers), strict=True))
    status = health_pb2.HealthCheckResponse.SERVING if state == "well" else health_pb2.HealthCheckResponse.NOT_SERVING
    servicer = health.HealthServicer()
    servicer.set("", status)
    server = grpc.server(ThreadPoolExecutor(16))
    health_pb2_grpc.add_HealthServicer_to_server(servicer, server)
    server.add_insecure_port(f"localhost:{ports[Kind.GRPC]}")
    credentials = grpc.ssl_server_credentials([(Path(key).read_bytes(), Path(certificate).read_bytes())])
    server.add_secure_port(f"localhost:{ports[Kind.GRPC_WITH_TLS]}", credentials)
    server.start()
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain(certificate, key)
    asyncio.run(_serve(status, ports, tls))


async def _serve(status: int, ports: dict[Kind, int], tls: ssl.SSLContext) -> None:
    servicer = health.aio.HealthServicer()
    await servicer.set("", status)
    server = grpc.aio.server()
    health_pb2_grpc.add_HealthServicer_to_server(servicer, server)
    server.add_insecure_port(f"[::]:{ports[Kind.GRPC_AIO]}")
    await server.start()
    code = 200 if status == health_pb2.HealthCheckResponse.SERVING else 503

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readline()
        writer.write(f"HTTP/1.1 {code} Whatever\r\n\r\n".encode())
        writer.close()

    await asyncio.start_server(answer, "127.0.0.1", ports[Kind.HTTP], reuse_port=True)
    await asyncio.start_server(answer, "127.0.0.1", ports[Kind.HTTPS], reuse_port=True, ssl=tls)
    sys.stdout.write("ready\n")
    sys.stdout.flush()
    await server.wait_for_termination()


if __name__ == "__main__":
    _main(*sys.argv[1:])
