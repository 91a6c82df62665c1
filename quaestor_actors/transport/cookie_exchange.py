"""Encrypts a new cookie for one launcher, so that recorded traffic and the old cookie do not reveal it.

Both sides use an X25519 key only once, and never store it. The sealed transport authenticates the public keys.
"""

from __future__ import annotations

from functools import cached_property

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey, X25519PublicKey
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from quaestor_actors.errors import OperationError

_KEY_BYTES = 32
_NONCE = bytes(12)
"""It can be constant, because each key encrypts one message."""


class CookieReceiver:
    """The launcher's side of the exchange."""

    @cached_property
    def _key(self) -> X25519PrivateKey:
        # Most launchers never need one, and the first key loads a megabyte of the library.
        return X25519PrivateKey.generate()

    @property
    def public_key(self) -> bytes:
        """The key for which the next cookie is to be encrypted."""
        return self._key.public_key().public_bytes_raw()

    def decrypt(self, message: bytes) -> bytes:
        """Return the cookie in a result of `encrypt_cookie`, and replace the key.

        Raises:
            OperationError: it was encrypted for another key.
        """
        sender, encrypted = message[:_KEY_BYTES], message[_KEY_BYTES:]
        try:
            cookie = _derive_cipher(self._key, sender).decrypt(_NONCE, encrypted, sender + self.public_key)
        except (InvalidTag, ValueError) as error:
            raise OperationError("the new cookie was encrypted for a key that its launcher does not have") from error
        del self._key
        return cookie


def encrypt_cookie(cookie: bytes, receiver: bytes) -> bytes:
    """Return a message from which only the `CookieReceiver` with this public key gets the cookie."""
    key = X25519PrivateKey.generate()
    sender = key.public_key().public_bytes_raw()
    return sender + _derive_cipher(key, receiver).encrypt(_NONCE, cookie, sender + receiver)


def _derive_cipher(own: X25519PrivateKey, other: bytes) -> AESGCM:
    shared = own.exchange(X25519PublicKey.from_public_bytes(other))
    return AESGCM(HKDF(SHA256(), _KEY_BYTES, salt=None, info=b"quaestor-actors new cookie 1").derive(shared))
