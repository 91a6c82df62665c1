"""Real servers without gRPC for tests, and plain probes that check them.

One server is a process that can hang. The other gives answers that the test sets.
"""

from __future__ import annotations

import re
import signal
import socket
import ssl
import subprocess
import sys
import threading
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from types import TracebackType
from typing import Any, Self

from support.grpc_servers import Heard
from testbed.waiting import wait_until

from quaestor_actors.adapters.connections.event_loop import LoopThread
from quaestor_actors.adapters.health.grpc_health import HealthReport
from quaestor_actors.adapters.health.plain_probes import PlainProbes, PlainTarget
from quaestor_actors.core.member.state import Health
from quaestor_actors.core.probe import ProbeKind, ProbeSpec

PATIENT_S = 30.0
NEVER_S = 600.0
"""Longer than a test."""

OFTEN_S = 0.02

CLOSE = b""
"""In place of an answer: close the connection without one."""


def http_answer(status: int, *headers: str, body: bytes = b"") -> bytes:
    """Return a complete HTTP answer."""
    lines = (f"HTTP/1.1 {status} Whatever", f"Content-Length: {len(body)}", *headers, "", "")
    return "\r\n".join(lines).encode() + body


class HttpProcess:
    """Python's file server as a process, on a free port."""

    def __init__(self, folder: Path) -> None:
        command = [sys.executable, "-u", "-m", "http.server", "--bind", "127.0.0.1", "--directory", str(folder), "0"]
        self.process = subprocess.Popen(
            command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
        )
        assert self.process.stdout is not None
        found = re.search(r"port (\d+)", self.process.stdout.readline())
        assert found is not None
        self.port = int(found[1])

    def send(self, number: signal.Signals) -> None:
        """Send the process a signal."""
        self.process.send_signal(number)

    def kill(self) -> str:
        """Kill the process, and return its log; empty if it was already killed."""
        if self.process.returncode is not None:
            return ""
        self.process.kill()
        return self.process.communicate(timeout=10)[1]

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.kill()


class AnswerServer:
    """Answers every request with the same bytes. Each connection has its own thread, and is closed after the answer."""

    def __init__(
        self,
        answer: bytes = CLOSE,
        *,
        port: int = 0,
        family: socket.AddressFamily = socket.AF_INET,
        awaits_request: bool = True,
        stays_open: bool = False,
        tls: ssl.SSLContext | None = None,
    ) -> None:
        """Listen on a loopback port.

        Args:
            answer: Sent after the empty line at the end of a request. A test may change it at any time.
            port: The port, instead of a free one.
            family: The address family.
            awaits_request: If False, the answer is sent as soon as the client is connected.
            stays_open: Keep the connection until the client ends it.
            tls: Use TLS with this certificate.
        """
        self.answer = answer
        self.answers: dict[str, bytes] = {}
        """For the paths that get another."""
        self.requests: list[bytes] = []
        self.may_answer = threading.Event()
        """While this is cleared, all requests wait."""
        self.may_answer.set()
        self.most_unanswered = 0
        """The greatest number of requests that waited for their answers at the same time."""
        self._unanswered = 0
        self._awaits_request = awaits_request
        self._stays_open = stays_open
        self._tls = tls
        self._lock = threading.Lock()
        loopback = "::1" if family is socket.AF_INET6 else "127.0.0.1"
        self._listener = socket.create_server((loopback, port), family=family, backlog=128)
        self.port = int(self._listener.getsockname()[1])
        self._acceptor = threading.Thread(target=self._accept, daemon=True)
        self._acceptor.start()

    def stop(self) -> None:
        """Refuse connections from now on."""
        self.may_answer.set()
        # Unlike `close`, this wakes the thread in `accept`.
        with suppress(OSError):
            self._listener.shutdown(socket.SHUT_RDWR)
        self._acceptor.join(10)
        self._listener.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.stop()

    def _accept(self) -> None:
        while True:
            try:
                client, _ = self._listener.accept()
            except OSError:
                return
            threading.Thread(target=self._serve, args=(client,), daemon=True).start()

    def _serve(self, client: socket.socket) -> None:
        # A client may disconnect at any time, or refuse the certificate.
        with suppress(OSError):
            connected = client if self._tls is None else self._tls.wrap_socket(client, server_side=True)
            with connected:
                self._talk(connected)
        client.close()

    def _talk(self, client: socket.socket) -> None:
        request = b""
        while self._awaits_request and not request.endswith(b"\r\n\r\n"):
            piece = client.recv(4096)
            if not piece:
                return
            request += piece
        self.requests.append(request)
        with self._lock:
            self._unanswered += 1
            self.most_unanswered = max(self.most_unanswered, self._unanswered)
        self.may_answer.wait(60)
        # Before the answer, because the client may send its next request as soon as it has this answer.
        with self._lock:
            self._unanswered -= 1
        client.sendall(self.answers.get(b"".join(request.split()[1:2]).decode("latin-1"), self.answer))
        if self._stays_open:
            client.recv(1)


def tcp(port: int, **keys: Any) -> PlainTarget:
    """Return a target for the TCP probe; `keys` are fields of PlainTarget."""
    return plain_target(ProbeSpec(kind=ProbeKind.TCP), port=port, **keys)


def http(port: int, path: str = "/", **keys: Any) -> PlainTarget:
    """Return a target for the HTTP probe."""
    return plain_target(ProbeSpec(kind=ProbeKind.HTTP, path=path), port=port, **keys)


def command(line: str, **keys: Any) -> PlainTarget:
    """Return a target for the command probe."""
    return plain_target(ProbeSpec(kind=ProbeKind.EXEC, command=line), **keys)


def plain_target(spec: ProbeSpec, **keys: Any) -> PlainTarget:
    """Return a target on this machine, with a long timeout. After it has served, it is not checked again."""
    defaults = {"host_name": "localhost", "interval_s": NEVER_S, "timeout_s": PATIENT_S}
    return PlainTarget(probe_spec=spec, **{**defaults, **keys})


class Probing:
    """Plain probes on their own thread, which the test controls."""

    def __init__(self, on_report: Callable[[HealthReport[str]], None] | None = None) -> None:
        self.heard = Heard()
        self.loop = LoopThread(name="test", on_crash=self.heard.crash)
        self.loop.start()
        self.probes: PlainProbes[str] = PlainProbes(loop=self.loop, on_report=on_report or self.heard)

    def add(self, target: PlainTarget, key: str = "one") -> None:
        """Start checking a target."""
        self.loop.post(lambda: self.probes.add(key, target))

    def remove(self, key: str = "one") -> None:
        """Stop checking the target."""
        self.loop.post(lambda: self.probes.remove(key))

    def expect(self, health: Health, key: str = "one") -> str:
        """Wait until the last report about the target has this health, and return its reason."""

        def last() -> HealthReport[str] | None:
            of_key = [report for report in self.heard.items if report.key == key]
            return of_key[-1] if of_key and of_key[-1].health is health else None

        report = wait_until(last, 10, f"{key} to be {health}, heard {self.heard.items}")
        assert report is not None
        assert report.services == ()
        assert report.detail.isprintable()
        return report.detail

    def close_probes(self) -> None:
        """Stop all checks, and wait until everything has ended."""
        self.loop.call(self.probes.close()).result(10)

    def close(self) -> None:
        """End the loop, and check that it had no errors."""
        self.close_probes()
        self.loop.stop()
        assert self.heard.crashes == []
