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
"""The maximum depth to which the objects and lists of a message may be nested."""
STUCK_READER_TIMEOUT_S = 5.0
"""The seconds after which a client process that reads no messages counts as hung."""


class ControlConnection(asyncio.Protocol):
    """The peers daemon's connection with one client, which is a service or a command."""

    _transport: asyncio.Transport

    def __init__(
        self,
        number: int,
        *,
        refusal: str,
        on_message: Callable[[ControlConnection, JsonObject], None],
        on_closed: Callable[[ControlConnection], None],
    ) -> None:
        """Store the connection's number and callbacks.

        Args:
            number: that of the connection.
            refusal: why the daemon takes no further connection; empty: it does.
            on_message: gets the messages.
            on_closed: called at the end.
        """
        self.connection_id = number
        self.opened_at = read_boot_clock()
        self.client_process: ProcessId | None = None
        """The client process at the other end of the connection."""
        self._refusal_reason = refusal
        self._on_message = on_message
        self._on_closed = on_closed
        self._partial_line = b""
        self._pending_lines: deque[bytes] = deque()
        self._is_paused = False
        self._write_blocked_since: float | None = None
        self._writable_event = asyncio.Event()
        """The event that is set while more can be sent, or once the connection has ended.

        More can be sent while the client has read most of what was sent.
        """
        self._writable_event.set()

    @property
    def is_closing(self) -> bool:
        """Whether the connection has ended, or is about to."""
        return self._transport.is_closing()

    @property
    def unread_bytes(self) -> int:
        """The number of bytes in the write buffer that the client has yet to read."""
        return self._transport.get_write_buffer_size()

    @property
    def is_writable(self) -> bool:
        """Whether more can be sent, because the client has read most of what was sent."""
        return self._writable_event.is_set()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Identify the client process, and refuse it unless it belongs to this user or to root."""
        assert isinstance(transport, asyncio.Transport)  # noqa: S101 - that of a stream socket
        self._transport = transport
        connected: socket.socket = transport.get_extra_info("socket")
        pid, uid, _ = read_peer_credentials(connected)
        if uid not in {0, os.geteuid()}:
            self.refuse("input", "this peers daemon belongs to another user")
            return
        if self._refusal_reason:
            self.refuse("input", self._refusal_reason)
            return
        ticks = read_start_ticks(pid) if pid else None
        if ticks is None:
            self.refuse("input", "the peers daemon cannot see this process: it runs in another container")
            return
        self.client_process = ProcessId(pid=pid, start_ticks=ticks)

    def data_received(self, data: bytes) -> None:
        """Buffer the received bytes, and handle each complete line as a message."""
        *lines, self._partial_line = (self._partial_line + data).split(b"\n")
        self._pending_lines += lines
        self._handle_lines()
        if len(self._partial_line) > MAX_LINE_BYTES:
            self.refuse("input", f"a message is longer than {MAX_LINE_BYTES:,} bytes")

    def pause_messages(self) -> None:
        """Stop handling the client's messages until `resume_messages` is called."""
        self._is_paused = True
        self._transport.pause_reading()

    def resume_messages(self) -> None:
        """Continue to handle the client's messages after `pause_messages`."""
        self._is_paused = False
        self._transport.resume_reading()
        self._handle_lines()

    def _handle_lines(self) -> None:
        while self._pending_lines and not self._is_paused and not self.is_closing:
            try:
                message = _parse_message(self._pending_lines.popleft())
            except (ValueError, RecursionError) as error:
                self.refuse("input", f"each line must be a JSON object: {str(error)[:200]}")
                return
            self._on_message(self, message)

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002 - asyncio's signature
        """Wake waiting writers, and report that the connection has ended."""
        self._writable_event.set()
        self._on_closed(self)

    def pause_writing(self) -> None:
        """Record that the write buffer is full, because the client does not read."""
        self._write_blocked_since = asyncio.get_running_loop().time()
        self._writable_event.clear()

    def resume_writing(self) -> None:
        """Record that the write buffer has drained, because the client reads again."""
        self._write_blocked_since = None
        self._writable_event.set()

    async def wait_until_writable(self) -> None:
        """Wait until the client has read most of what was sent."""
        await self._writable_event.wait()

    def send(self, message: MessageFromDaemon) -> None:
        """Send a message to the client as one line of JSON."""
        self.send_line(encode_line(message))

    def send_line(self, line: bytes) -> None:
        """Send a message that is already encoded as a line."""
        if self.is_closing:
            return
        if (
            self._write_blocked_since is not None
            and asyncio.get_running_loop().time() > self._write_blocked_since + STUCK_READER_TIMEOUT_S
        ):
            # When the process runs again, it joins anew, and gets the current state.
            self._transport.abort()
            return
        self._transport.write(line)

    def refuse(self, kind: RefusalKind, reason: str) -> None:
        """Tell the client why the daemon refuses it, and close the connection."""
        self.send({"refused": {"kind": kind, "reason": reason}})
        self.close()

    def close(self) -> None:
        """Close the connection when everything is sent."""
        self._transport.close()
        if self._transport.get_write_buffer_size():
            # The process may never read it.
            asyncio.get_running_loop().call_later(STUCK_READER_TIMEOUT_S, self._transport.abort)


def _parse_message(line: bytes) -> JsonObject:
    """Parse one line from a client as a JSON object.

    Raises:
        ValueError: it has none, or one that could not be passed on as JSON, in UTF-8.
        RecursionError: it is nested too deeply.
    """
    text = line.decode()
    message = _JSON_DECODER.decode(text)
    if not isinstance(message, dict):
        raise ValueError("it is none")  # noqa: TRY004 - like a line that is no JSON
    if "\\ud" in text.lower():
        # Halves of UTF-16 pairs are no characters.
        json.dumps(message, ensure_ascii=False).encode()
    _check_nesting_depth(message)
    return message


def _check_nesting_depth(message: JsonObject) -> None:
    level: list[Json] = [message]
    for _ in range(MAX_NESTING_DEPTH):
        inner = (each.values() if isinstance(each, dict) else each for each in level if isinstance(each, dict | list))
        level = [value for values in inner for value in values]
        if not level:
            return
    raise ValueError(f"it is nested more than {MAX_NESTING_DEPTH} times")


def _reject_json_constant(name: str) -> NoReturn:
    raise ValueError(f"{name} is no JSON")


def _parse_finite_float(text: str) -> float:
    if math.isinf(found := float(text)):
        raise ValueError(f"{text} is too large")
    return found


_JSON_DECODER = json.JSONDecoder(parse_constant=_reject_json_constant, parse_float=_parse_finite_float)
