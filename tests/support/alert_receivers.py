"""Real receivers of alerts on loopback: an HTTP server and an SMTP server, which keep what they get."""

from __future__ import annotations

import json
import ssl
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from email import message_from_bytes, policy
from email.message import EmailMessage
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread
from typing import Any

from aiosmtpd.controller import Controller
from aiosmtpd.smtp import SMTP, AuthResult, Envelope, LoginPassword, Session
from testbed.waiting import wait_until

PATIENCE_S = 60.0
"""Something is well after half a minute without trouble."""
USER, PASSWORD = "shop", "smtp-secret"


@dataclass
class Webhook:
    """An HTTP server, and the requests that it has got."""

    url: str = ""
    documents: list[Any] = field(default_factory=list)
    headers: list[dict[str, str]] = field(default_factory=list)
    answers: list[tuple[int, dict[str, str], str]] = field(default_factory=list)
    """The next answers: status, headers and body; without any, 200."""


@contextmanager
def webhook(context: ssl.SSLContext | None = None, *, port: int = 0) -> Iterator[Webhook]:
    """Run an HTTP server, with TLS if there is a context."""
    found = Webhook()

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            found.headers.append(dict(self.headers))
            found.documents.append(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
            status, headers, body = found.answers.pop(0) if found.answers else (200, {}, "ok")
            self.send_response(status)
            for name, value in {**headers, "Content-Length": str(len(body))}.items():
                self.send_header(name, value.replace("PATH", self.path))
            self.end_headers()
            self.wfile.write(body.encode())

        def log_message(self, *_: Any) -> None:
            """Say nothing."""

    with ThreadingHTTPServer(("127.0.0.1", port), Handler) as server:
        if context is not None:
            server.socket = context.wrap_socket(server.socket, server_side=True)
        found.url = (
            f"http{'s' if context else ''}://{'localhost' if context else '127.0.0.1'}:{server.server_port}/hook"
        )
        thread = Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield found
        finally:
            server.shutdown()
            thread.join()


@dataclass
class Mailbox:
    """An SMTP server, and the mails that it has got."""

    port: int = 0
    mails: list[EmailMessage] = field(default_factory=list)
    refused: dict[str, str] = field(default_factory=dict)
    """Answers to recipients that the server refuses."""
    farewell: str = "221 Bye"

    async def handle_QUIT(self, *_: Any) -> str:
        """Answer the end of a session."""
        return self.farewell

    async def handle_RCPT(self, _server: SMTP, _session: Session, envelope: Envelope, address: str, _: Any) -> str:
        """Take a recipient, or refuse it."""
        if address in self.refused:
            return self.refused[address]
        envelope.rcpt_tos.append(address)
        return "250 OK"

    async def handle_DATA(self, _server: SMTP, _session: Session, envelope: Envelope) -> str:
        """Keep a mail."""
        assert isinstance(envelope.content, bytes)
        mail = message_from_bytes(envelope.content, policy=policy.default)
        self.mails.append(mail)  # type: ignore[arg-type]  # the policy makes it one
        return "250 OK"


def _authenticate(_server: SMTP, _session: Session, _envelope: Envelope, _mechanism: str, data: Any) -> AuthResult:
    assert isinstance(data, LoginPassword)
    is_right = (data.login.decode(), data.password.decode()) == (USER, PASSWORD)
    return AuthResult(success=is_right, handled=False)


@contextmanager
def mailbox(
    port: int,
    *,
    has_login: bool = False,
    context: ssl.SSLContext | None = None,
    is_tls_port: bool = False,
    **options: Any,
) -> Iterator[Mailbox]:
    """Run an SMTP server on loopback, with STARTTLS if there is a context, or with TLS from the start."""
    found = Mailbox(port=port)
    options |= {"ssl_context" if is_tls_port else "tls_context": context}
    if has_login:
        options |= {"authenticator": _authenticate, "auth_require_tls": False}
    controller = Controller(found, hostname="127.0.0.1", port=port, **options)
    controller.start()
    try:
        yield found
    finally:
        controller.stop()


def told(server: Webhook, kind: str, action: str = "trigger") -> dict[str, Any]:
    """Return the one message of this kind, as soon as it has arrived."""

    def found() -> list[dict[str, Any]]:
        return [each for each in server.documents if (each["kind"], each["action"]) == (kind, action)]

    wait_until(found, PATIENCE_S, f"{action} {kind}")
    (message,) = found()
    return message
