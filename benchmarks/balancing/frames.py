"""The bytes of a gRPC call over HTTP/2, for clients that have no gRPC."""

from __future__ import annotations

DATA, HEADERS, RESET, SETTINGS, PING, GOAWAY, WINDOW = 0, 1, 3, 4, 6, 7, 8
ACK = END_STREAM = 0x1
PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"

_END_HEADERS = 0x4
_STREAM = 1


def frame(kind: int, payload: bytes, *, flags: int = 0, stream: int = 0) -> bytes:
    """Return an HTTP/2 frame. Source: RFC 9113, section 4.1."""
    return len(payload).to_bytes(3) + bytes([kind, flags]) + stream.to_bytes(4) + payload


def headers(path: bytes) -> bytes:
    """Return the frame that begins the first call of a connection."""
    fields = {
        b":method": b"POST",
        b":scheme": b"http",
        b":path": path,
        b":authority": b"localhost",
        b"te": b"trailers",
        b"content-type": b"application/grpc",
    }
    return frame(HEADERS, b"".join(_field(*field) for field in fields.items()), flags=_END_HEADERS, stream=_STREAM)


def message(content: bytes, *, flags: int = 0) -> bytes:
    """Return the frame with a request of that call."""
    return frame(DATA, prefixed(content), flags=flags, stream=_STREAM)


def prefixed(content: bytes) -> bytes:
    """Return a message as gRPC sends it: not compressed, and after its length."""
    return b"\0" + len(content).to_bytes(4) + content


def _field(name: bytes, value: bytes) -> bytes:
    """Return a header field without compression. Source: RFC 7541, section 6.2.2."""
    return bytes([0, len(name)]) + name + bytes([len(value)]) + value
