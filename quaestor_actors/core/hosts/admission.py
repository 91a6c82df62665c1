"""Defines the token with which a new host joins, and decides whether it is still valid."""

from __future__ import annotations

import base64
import hmac
import struct
import zlib
from dataclasses import field
from ipaddress import IPv4Address
from typing import Final

from quaestor_actors.util.data_classes import dataclass

_PREFIX: Final = "qj1-"
_SECRET_BYTES: Final = 21
_FIELDS: Final = struct.Struct(f"!4sH4s{_SECRET_BYTES}s")
TOKEN_ID_BYTES: Final = 16
JOIN_LISTENER_NAME: Final = "join"
"""The name under which a launcher receives the connections of new hosts."""


@dataclass(frozen=True, slots=True, kw_only=True)
class JoinToken:
    """What a new host needs to find the admitting host, and to prove itself to it."""

    admitting_host: tuple[str, int]
    """The address and the `adminPort` of the host that has issued the token."""
    address: str
    """The address of the new host."""
    secret: bytes = field(repr=False)

    def format(self) -> str:
        """Return the token as one word, with a checksum."""
        address, port = self.admitting_host
        data = _FIELDS.pack(IPv4Address(address).packed, port, IPv4Address(self.address).packed, self.secret)
        return _PREFIX + base64.b32encode(data + zlib.crc32(data).to_bytes(4)).decode().lower()

    @classmethod
    def parse(cls, text: str) -> JoinToken | None:
        """Return the token in a text, or None if it is incomplete or has a wrong character."""
        text = "".join(text.split()).lower()
        try:
            address, port, own, secret = _FIELDS.unpack_from(base64.b32decode(text.removeprefix(_PREFIX).upper()))
        except ValueError, struct.error:
            return None
        token = cls(admitting_host=(str(IPv4Address(address)), port), address=str(IPv4Address(own)), secret=secret)
        return token if token.format() == text else None


def derive_token_id(secret: bytes) -> bytes:
    """Return the public name of a token, which reveals nothing of its secret."""
    return hmac.digest(secret, b"quaestor join token id", "sha256")[:TOKEN_ID_BYTES]


@dataclass(frozen=True, slots=True, kw_only=True)
class Admission:
    """The admitting host's record of a token. It holds no secret."""

    host: str
    address: str
    nonce: str
    expires_at: float
    """The seconds since the epoch, by the clock of the admitting host."""

    def derive_secret(self, cookie: bytes) -> bytes:
        """Return the token's secret. It changes with the cookie, and with each field of this record."""
        text = f"quaestor join token {self.host} {self.address} {self.nonce} {self.expires_at}"
        return hmac.digest(cookie, text.encode(), "sha256")[:_SECRET_BYTES]

    def explain_refusal(self, source: str, *, is_allowed_network: bool, now: float) -> str:
        """Return why the token is not valid for a connection from an address, or "" if it is valid."""
        if now >= self.expires_at:
            return "the token has expired"
        if source != self.address and not is_allowed_network:
            return f"the token is for {self.host} at {self.address}, but this connection comes from {source}"
        return ""
