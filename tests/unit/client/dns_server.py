"""A DNS server for the names of one test, so that a name can move while connections to it are open."""

from __future__ import annotations

import socket
import struct
import threading
from collections.abc import Iterator
from contextlib import contextmanager

_A_RECORD = 1
_HEADER_BYTES = 12


class DnsServer:
    """Answers every request for an IPv4 address with the present one. It has no other records."""

    def __init__(self, endpoint: socket.socket, address: str) -> None:
        self.address = address
        self._endpoint = endpoint

    def target(self, name: str, port: int) -> str:
        """Return a gRPC target whose name is resolved by this server."""
        return f"dns://127.0.0.1:{self._endpoint.getsockname()[1]}/{name}:{port}"

    def serve(self) -> None:
        """Answer requests until the socket is shut down."""
        while True:
            question, client = self._endpoint.recvfrom(512)
            if not question:
                return
            self._endpoint.sendto(self._answer(question), client)

    def _answer(self, question: bytes) -> bytes:
        # RFC 1035, section 4: the name ends with an empty label, followed by type and class with two bytes each.
        end = question.index(b"\0", _HEADER_BYTES) + 5
        (kind,) = struct.unpack("!H", question[end - 4 : end - 2])
        is_found = kind == _A_RECORD
        header = question[:2] + struct.pack("!5H", 0x8580, 1, int(is_found), 0, 0)
        record = struct.pack("!HHHIH4s", 0xC00C, kind, 1, 0, 4, socket.inet_aton(self.address)) if is_found else b""
        return header + question[_HEADER_BYTES:end] + record


@contextmanager
def dns_server(address: str) -> Iterator[DnsServer]:
    """Yield a server that answers with this address first."""
    with socket.socket(type=socket.SOCK_DGRAM) as endpoint:
        endpoint.bind(("127.0.0.1", 0))
        server = DnsServer(endpoint, address)
        thread = threading.Thread(target=server.serve)
        thread.start()
        yield server
        with socket.socket(type=socket.SOCK_DGRAM) as last:
            last.sendto(b"", endpoint.getsockname())
        thread.join(10)
