"""Tells the other hosts this host's state, at etcd's peer port, while etcd has not started yet."""

from __future__ import annotations

import socket
import threading
from contextlib import suppress
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler
from typing import Any

from quaestor_actors.adapters.keeper.hosts import LocalEtcd
from quaestor_actors.adapters.keeper.peer_port import MEMBERS_URL_PATH, PEER_PORT_TIMEOUT_S
from quaestor_actors.core.etcd.exposure import EtcdUrl
from quaestor_actors.core.etcd.founding import EtcdHostReport
from quaestor_actors.util import records

MAX_CONNECTIONS = 32


def serve_report(url: EtcdUrl, local_etcd: LocalEtcd) -> None:
    """Serve on background threads, until this process execs etcd.

    Raises:
        OSError: the port or a certificate cannot be used.
    """
    context = local_etcd.tls.build_context(is_server=True) if url.use_tls else None
    family = socket.AF_INET6 if ":" in url.host else socket.AF_INET
    listener = socket.create_server((url.host, url.port), family=family)
    slots = threading.Semaphore(MAX_CONNECTIONS)

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            report = EtcdHostReport(disk=local_etcd.files.read_state(), hosts=local_etcd.addresses)
            body = records.dumps(report).encode() if self.path == MEMBERS_URL_PATH else b""
            # The etcds of other hosts ask here, too. They try again after this status, and would end after some others.
            self.send_response(HTTPStatus.SERVICE_UNAVAILABLE)
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, *_arguments: Any, **_names: Any) -> None:
            """Log nothing. The etcd of each other host sends ten requests a second, which would flood the log."""

    def answer(connection: socket.socket, address: Any) -> None:
        # The other side reports a failed connection.
        with suppress(OSError), connection:
            connection.settimeout(PEER_PORT_TIMEOUT_S)
            with connection if context is None else context.wrap_socket(connection, server_side=True) as stream:
                Handler(stream, address, None)  # type: ignore[arg-type]  # it does not use its server
        slots.release()

    def accept() -> None:
        while slots.acquire():
            threading.Thread(target=answer, args=listener.accept(), daemon=True).start()

    threading.Thread(target=accept, daemon=True).start()
