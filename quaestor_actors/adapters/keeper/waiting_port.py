"""Answers the other hosts of a cluster at etcd's port for peers, until etcd starts."""

from __future__ import annotations

import json
import socket
import threading
from contextlib import suppress
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler
from typing import Any

from quaestor_actors.adapters.keeper.hosts import KeptEtcd
from quaestor_actors.adapters.keeper.peer_port import ANSWER_S, MEMBERS_PATH
from quaestor_actors.core.etcd.exposure import Url
from quaestor_actors.core.etcd.founding import HostReport, to_document

MOST_CONNECTIONS = 32


def answer_at(url: Url, kept: KeptEtcd) -> None:
    """Listen, and report what this host has. That ends when this process becomes etcd.

    Raises:
        OSError: the port or a certificate cannot be used.
    """
    context = kept.tls.build_context(is_server=True) if url.use_tls else None
    family = socket.AF_INET6 if ":" in url.host else socket.AF_INET
    listener = socket.create_server((url.host, url.port), family=family)
    turns = threading.Semaphore(MOST_CONNECTIONS)

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            report = HostReport(disk=kept.files.state(), hosts=kept.addresses)
            body = json.dumps(to_document(report)).encode() if self.path == MEMBERS_PATH else b""
            # The etcds of other hosts ask here, too. They try again after this status, and would end after some others.
            self.send_response(HTTPStatus.SERVICE_UNAVAILABLE)
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, *_arguments: Any, **_names: Any) -> None:
            """Log nothing: each etcd asks ten times a second."""

    def answer(connection: socket.socket, address: Any) -> None:
        # The other side reports a failed connection.
        with suppress(OSError), connection:
            connection.settimeout(ANSWER_S)
            with connection if context is None else context.wrap_socket(connection, server_side=True) as stream:
                Handler(stream, address, None)  # type: ignore[arg-type]  # it does not use its server
        turns.release()

    def accept() -> None:
        while turns.acquire():
            threading.Thread(target=answer, args=listener.accept(), daemon=True).start()

    threading.Thread(target=accept, daemon=True).start()
