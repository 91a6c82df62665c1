"""Encrypts one request of a new host and its answer, and proves that both sides have the token.

The new host sends the token's id and a new X25519 key, and the admitting host answers with a new key of its own. HKDF
derives an AES-GCM key for each direction from the shared value, both public keys and the token's secret. So a recording
stays unreadable even for somebody who finds the token later.
"""

from __future__ import annotations

import json
import socket
from itertools import count
from typing import Any, Final, TypedDict

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey, X25519PublicKey
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

KNOWN_TOKEN: Final = b"+"
UNKNOWN_TOKEN: Final = b"-"
"""The admitting host's two answers to a token's id."""

_KEY_BYTES: Final = 32
_NONCE_BYTES: Final = 12
_MAX_MESSAGE_BYTES: Final = 8 << 20
_NO_PROOF: Final = "it does not prove that it has the token"


class JoinRequestJson(TypedDict):
    join_id: str
    """A random value that stays the same when a join is continued."""
    tries_ports: bool
    """Whether the admitting host is to try the new host's ports."""


class JoinAnswerJson(TypedDict, total=False):
    """The admitting host's answer, with either `refusal` or all other keys."""

    refusal: str
    cluster: str
    host: str
    admitting_host: str
    files: dict[str, str]
    """The files in hexadecimal, by their path in the configuration's directory, the main one first."""
    external_files: list[str]
    """The included files that are not in that directory, and are not sent."""
    digest: str
    release: str
    cookie: str
    retired: list[str]
    """The digests of earlier cookies, which a release may still have."""
    port_errors: list[tuple[int, str]]
    """Each port of the new host that was tried, with its error or an empty string."""


def receive_exactly(connection: socket.socket, size: int) -> bytes:
    """Return the next bytes of a connection, or raise `OSError`."""
    data = bytearray()
    while len(data) < size:
        if not (part := connection.recv(min(size - len(data), 1 << 16))):
            raise ConnectionResetError("it closes the connection")
        data += part
    return bytes(data)


class JoinChannel:
    """An encrypted connection for JSON documents. The methods raise `OSError`."""

    def __init__(self, connection: socket.socket, secret: bytes, *, is_new_host: bool) -> None:
        """Agree on the keys. The first message from the other side proves that it has the secret."""
        private = X25519PrivateKey.generate()
        own = private.public_key().public_bytes(Encoding.Raw, PublicFormat.Raw)
        connection.sendall(own)
        other = receive_exactly(connection, _KEY_BYTES)
        try:
            shared = private.exchange(X25519PublicKey.from_public_bytes(other))
        except ValueError:
            raise ConnectionError(_NO_PROOF) from None
        info = b"quaestor join 1" + (own + other if is_new_host else other + own)
        keys = HKDF(algorithm=SHA256(), length=2 * _KEY_BYTES, salt=secret, info=info).derive(shared)
        first, second = AESGCM(keys[:_KEY_BYTES]), AESGCM(keys[_KEY_BYTES:])
        self._send_key, self._receive_key = (first, second) if is_new_host else (second, first)
        self._connection, self._sent, self._received = connection, count(), count()

    def send(self, document: JoinRequestJson | JoinAnswerJson) -> None:
        sealed = self._send_key.encrypt(next(self._sent).to_bytes(_NONCE_BYTES), json.dumps(document).encode(), None)
        self._connection.sendall(len(sealed).to_bytes(4) + sealed)

    def receive(self) -> Any:
        size = int.from_bytes(receive_exactly(self._connection, 4))
        if size > _MAX_MESSAGE_BYTES:
            raise ConnectionError(_NO_PROOF)
        sealed = receive_exactly(self._connection, size)
        try:
            return json.loads(self._receive_key.decrypt(next(self._received).to_bytes(_NONCE_BYTES), sealed, None))
        except InvalidTag:
            raise ConnectionError(_NO_PROOF) from None
