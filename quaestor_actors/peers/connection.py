"""The peers daemon's end of a client connection, which exchanges messages as lines of JSON."""

from __future__ import annotations

import asyncio
import json
import math
import os
import socket
from collections import deque
from collections.abc import Callable
from typing import TYPE_CHECKING, NoReturn

from quaestor_actors.adapters.machine.boot_clock import read_boot_clock
from quaestor_actors.adapters.machine.proc_stat import read_start_ticks
from quaestor_actors.cluster.control_socket import MAX_LINE_BYTES, encode_line
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.util.peer_credentials import read_peer_credentials

if TYPE_CHECKING:
    from quaestor_actors.cluster.protocol import MessageFromDaemon, RefusalKind
    from quaestor_actors.util.json_types import Json, JsonObject

MAX_NESTING_DEPTH = 50
STUCK_READER_TIMEOUT_S = 5.0
"""A client that reads nothing for this long counts as hung."""


class ControlConnection(asyncio.Protocol):
    _transport: asyncio.Transport

    def __init__(
        self,
        number: int,
        *,
        refusal: str,
        on_message: Callable[[ControlConnection, JsonObject], None],
        on_closed: Callable[[ControlConnection], None],
    ) -> None:
        """`refusal` says why the daemon takes no further connection, or is empty if it does."""
        self.connection_id = number
        self.opened_at = read_boot_clock()
        self.process: ProcessId | None = None
        self._refusal = refusal
        self._on_message = on_message
        self._on_closed = on_closed
        self._partial_line = b""
        self._lines: deque[bytes] = deque()
        self._is_paused = False
        self._blocked_since: float | None = None
        self._writable = asyncio.Event()
        """Set while the client has read most of what was sent, and once the connection has ended."""
        self._writable.set()

    @property
    def is_closing(self) -> bool:
        return self._transport.is_closing()

    @property
    def unread_bytes(self) -> int:
        return self._transport.get_write_buffer_size()

    @property
    def is_writable(self) -> bool:
        return self._writable.is_set()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Identify the client process, and refuse it unless it belongs to this user or to root."""
        assert isinstance(transport, asyncio.Transport)  # noqa: S101 - that of a stream socket
        self._transport = transport
        connected: socket.socket = transport.get_extra_info("socket")
        pid, uid, _ = read_peer_credentials(connected)
        if uid not in {0, os.geteuid()}:
            self.refuse("input", "this peers daemon belongs to another user")
            return
        if self._refusal:
            self.refuse("input", self._refusal)
            return
        ticks = read_start_ticks(pid) if pid else None
        if ticks is None:
            self.refuse("input", "the peers daemon cannot see this process: it runs in another container")
            return
        self.process = ProcessId(pid=pid, start_ticks=ticks)

    def data_received(self, data: bytes) -> None:
        *lines, self._partial_line = (self._partial_line + data).split(b"\n")
        self._lines += lines
        self._handle_lines()
        if len(self._partial_line) > MAX_LINE_BYTES:
            self.refuse("input", f"a message is longer than {MAX_LINE_BYTES:,} bytes")

    def pause_messages(self) -> None:
        self._is_paused = True
        self._transport.pause_reading()

    def resume_messages(self) -> None:
        self._is_paused = False
        self._transport.resume_reading()
        self._handle_lines()

    def _handle_lines(self) -> None:
        while self._lines and not self._is_paused and not self.is_closing:
            try:
                message = _parse(self._lines.popleft())
            except (ValueError, RecursionError) as error:
                self.refuse("input", f"each line must be a JSON object: {str(error)[:200]}")
                return
            self._on_message(self, message)

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002 - asyncio's signature
        self._writable.set()
        self._on_closed(self)

    def pause_writing(self) -> None:
        self._blocked_since = asyncio.get_running_loop().time()
        self._writable.clear()

    def resume_writing(self) -> None:
        self._blocked_since = None
        self._writable.set()

    async def wait_until_writable(self) -> None:
        await self._writable.wait()

    def send(self, message: MessageFromDaemon) -> None:
        self.send_line(encode_line(message))

    def send_line(self, line: bytes) -> None:
        if self.is_closing:
            return
        if (
            self._blocked_since is not None
            and asyncio.get_running_loop().time() > self._blocked_since + STUCK_READER_TIMEOUT_S
        ):
            # When the process runs again, it joins anew, and gets the current state.
            self._transport.abort()
            return
        self._transport.write(line)

    def refuse(self, kind: RefusalKind, reason: str) -> None:
        self.send({"refused": {"kind": kind, "reason": reason}})
        self.close()

    def close(self) -> None:
        """Close the connection when everything is sent."""
        self._transport.close()
        if self._transport.get_write_buffer_size():
            # The process may never read it.
            asyncio.get_running_loop().call_later(STUCK_READER_TIMEOUT_S, self._transport.abort)


def _parse(line: bytes) -> JsonObject:
    """Raise `ValueError` unless it is an object that can be passed on as JSON, in UTF-8."""
    text = line.decode()
    message = _DECODER.decode(text)
    if not isinstance(message, dict):
        raise ValueError("it is none")  # noqa: TRY004 - like a line that is no JSON
    if "\\ud" in text.lower():
        # Halves of UTF-16 pairs are no characters.
        json.dumps(message, ensure_ascii=False).encode()
    _check_depth(message)
    return message


def _check_depth(message: JsonObject) -> None:
    level: list[Json] = [message]
    for _ in range(MAX_NESTING_DEPTH):
        inner = (each.values() if isinstance(each, dict) else each for each in level if isinstance(each, dict | list))
        level = [value for values in inner for value in values]
        if not level:
            return
    raise ValueError(f"it is nested more than {MAX_NESTING_DEPTH} times")


def _reject_constant(name: str) -> NoReturn:
    raise ValueError(f"{name} is no JSON")


def _parse_float(text: str) -> float:
    if math.isinf(found := float(text)):
        raise ValueError(f"{text} is too large")
    return found


_DECODER = json.JSONDecoder(parse_constant=_reject_constant, parse_float=_parse_float)
