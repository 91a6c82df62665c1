"""Reads certificate chains, private keys and trusted CAs from PEM files, checks them and writes them anew.

Real files have byte-order marks, indentation, comments, or blocks without a line end between them. The parsers of gRPC,
Python and cryptography each refuse other parts of that. So this module alone reads such files, leniently, and clients
and servers get the checked contents in the standard's form.
"""

from __future__ import annotations

import base64
import binascii
import codecs
import re
import ssl
from collections.abc import Iterator, Sequence
from dataclasses import field
from datetime import UTC, datetime
from enum import StrEnum
from typing import Final

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.asymmetric.types import PrivateKeyTypes
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    load_der_private_key,
)
from cryptography.x509.oid import PublicKeyAlgorithmOID

from quaestor_actors.util.data_classes import dataclass

SUPPORTED_KEY_TYPES = "RSA keys and the elliptic curves P-256 and P-384"
"""The key types that gRPC supports in certificates, as text for messages.

With others gRPC cannot listen or connect, and does not say why.
"""

_SUPPORTED_CURVES = (ec.SECP256R1, ec.SECP384R1)

_CERTIFICATE_LABELS: Final = ("CERTIFICATE", "X509 CERTIFICATE", "TRUSTED CERTIFICATE")
_KEY_LABELS: Final = ("PRIVATE KEY", "RSA PRIVATE KEY", "EC PRIVATE KEY")

_BEGIN: Final = "-----BEGIN "
_BOUNDARY_LINE: Final = re.compile(rb"-----(BEGIN|END) [A-Z0-9 ]+-----[ \t\r]*")
_INVISIBLE: Final = re.compile("[\\s\ufeff\u200b]+")

_DER_SEQUENCE_TAG: Final = b"\x30"
"""The first byte of binary certificates and keys (DER)."""


class PemProblem(StrEnum):
    NO_CERTIFICATE = "no_certificate"
    """The chain has no valid certificate in PEM form."""
    UNUSABLE_KIND = "unusable_kind"
    """The certificate has a key type that is not among `SUPPORTED_KEY_TYPES`."""
    NOT_FOR_SIGNING = "not_for_signing"
    """The certificate's `keyUsage` has no `digitalSignature`, which gRPC requires with an elliptic curve."""
    NO_KEY = "no_key"
    """There is no private key in PEM form without a password."""
    OTHER_KEY = "other_key"
    """The private key belongs to no certificate in the chain."""


class UnusablePemError(ValueError):
    """A certificate and its key cannot be used. Neither this error nor its cause contains a part of the key."""

    def __init__(self, problem: PemProblem) -> None:
        super().__init__(str(problem))
        self.problem = problem


@dataclass(frozen=True, slots=True, kw_only=True)
class CertificateWithKey:
    """A certificate with its chain and private key, in standard PEM that every parser accepts."""

    certificate: x509.Certificate
    chain: bytes
    """It begins with the certificate itself."""
    key: bytes = field(repr=False)


@dataclass(frozen=True, slots=True, kw_only=True)
class CaBundle:
    """Trusted CA certificates, in standard PEM that every parser accepts."""

    pem: bytes
    expiry_times: tuple[datetime, ...]
    """Of those certificates that may sign others."""


def parse_certificate_with_key(chain: bytes, key: bytes) -> CertificateWithKey:
    """Return the certificate to which a key belongs, with the rest of its chain.

    Only certificates count in `chain`, so it may be the same as `key`.

    Raises:
        UnusablePemError: one of them cannot be used, or they do not belong together.
    """
    try:
        certificates = [x509.load_der_x509_certificate(der) for der in _read_blocks(chain, _CERTIFICATE_LABELS)]
    except (ValueError, x509.InvalidVersion) as error:
        raise UnusablePemError(PemProblem.NO_CERTIFICATE) from error
    if not certificates:
        raise UnusablePemError(PemProblem.NO_CERTIFICATE)
    try:
        keys = [load_der_private_key(der, password=None) for der in _read_blocks(key, _KEY_LABELS)]
    except ValueError, TypeError, UnsupportedAlgorithm:
        # The cause is dropped, because it may show a part of the key.
        keys = []
    own = next(((leaf, secret) for leaf in certificates for secret in keys if _matches_key(leaf, secret)), None)
    leaf = certificates[0] if own is None else own[0]
    if not _is_supported(leaf):
        raise UnusablePemError(PemProblem.UNUSABLE_KIND)
    if not allows_digital_signature(leaf) and leaf.public_key_algorithm_oid == PublicKeyAlgorithmOID.EC_PUBLIC_KEY:
        raise UnusablePemError(PemProblem.NOT_FOR_SIGNING)
    if own is None:
        raise UnusablePemError(PemProblem.OTHER_KEY if keys else PemProblem.NO_KEY)
    return CertificateWithKey(
        certificate=leaf,
        chain=b"".join(each.public_bytes(Encoding.PEM) for each in _order_chain(leaf, certificates)),
        key=own[1].private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()),
    )


def allows_digital_signature(leaf: x509.Certificate) -> bool:
    """Return whether a certificate's `keyUsage` allows digital signatures, which modern TLS handshakes need."""
    try:
        return leaf.extensions.get_extension_for_class(x509.KeyUsage).value.digital_signature
    except x509.ExtensionNotFound, x509.DuplicateExtension, ValueError:
        return True


def parse_ca_bundle(content: bytes) -> CaBundle:
    """Raise a ValueError if there is no certificate, or a damaged one."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    found = tuple(dict.fromkeys(_read_blocks(content, _CERTIFICATE_LABELS)))
    try:
        for der in found:
            # Python's own parser, because cryptography refuses some roots that systems have.
            context.load_verify_locations(cadata=der)
    except ssl.SSLError as error:
        raise ValueError("a certificate is damaged") from error
    if not found:
        raise ValueError("no certificates")
    ends = (ssl.cert_time_to_seconds(str(each["notAfter"])) for each in context.get_ca_certs())
    return CaBundle(
        pem="".join(map(ssl.DER_cert_to_PEM_cert, found)).encode(),
        expiry_times=tuple(datetime.fromtimestamp(end, UTC) for end in ends),
    )


def is_strict_pem(content: bytes) -> bool:
    """Return whether each BEGIN and END marker of a PEM file is on a line of its own.

    Strict parsers such as Go's require that.
    """
    boundary_lines = [line for line in content.split(b"\n") if b"-----BEGIN " in line or b"-----END " in line]
    return bool(boundary_lines) and all(_BOUNDARY_LINE.fullmatch(line) for line in boundary_lines)


def _read_blocks(content: bytes, labels: Sequence[str]) -> Iterator[bytes]:
    """Yield the DER of each block with one of these labels that is not encrypted. Damage raises a ValueError."""
    _, *blocks = _decode_text(content).split(_BEGIN)
    if not blocks and content[:1] == _DER_SEQUENCE_TAG:
        yield content
    for block in blocks:
        label, _, rest = block.partition("-----")
        body, end, _ = rest.partition(f"-----END {label}-----")
        if not end:
            # The file may be half written.
            raise ValueError("a block without an end")
        # Only blocks with a password have lines like `Name: value`.
        if label in labels and ":" not in body:
            try:
                der = base64.b64decode(_INVISIBLE.sub("", body), validate=True)
            except binascii.Error:
                raise ValueError("a block that is not base64") from None
            yield _strip_trust(der) if label == "TRUSTED CERTIFICATE" else der


def _decode_text(content: bytes) -> str:
    """Decode the bytes of a PEM file, which may be in UTF-8 or UTF-16.

    Characters beyond ASCII are only around the blocks, so errors in them do not matter.
    """
    if content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        return content.decode("utf-16", "replace")
    if "-----".encode("utf-16-le") in content:
        return content.replace(b"\0", b"").decode("latin-1")
    return content.decode("utf-8", "replace")


def _strip_trust(der: bytes) -> bytes:
    """Return a DER certificate without the trust settings that OpenSSL appends to a trusted one."""
    # The second byte gives the number of length bytes. Only shorter contents than a certificate have the length there.
    head = 2 + (int.from_bytes(der[1:2], "big") & 0x7F)
    return der[: head + int.from_bytes(der[2:head], "big")]


def _matches_key(certificate: x509.Certificate, key: PrivateKeyTypes) -> bool:
    try:
        return certificate.public_key() == key.public_key()
    except ValueError, UnsupportedAlgorithm:
        return False


def _order_chain(leaf: x509.Certificate, certificates: Sequence[x509.Certificate]) -> Iterator[x509.Certificate]:
    """Yield the leaf certificate, then its issuers in order as far as the chain has them, then the rest."""
    left = [each for each in dict.fromkeys(certificates) if each != leaf]
    last = leaf
    yield last
    while left:
        last = next((each for each in left if each.subject == last.issuer), left[0])
        left.remove(last)
        yield last


def _is_supported(leaf: x509.Certificate) -> bool:
    if leaf.public_key_algorithm_oid == PublicKeyAlgorithmOID.RSAES_PKCS1_v1_5:
        return True
    if leaf.public_key_algorithm_oid != PublicKeyAlgorithmOID.EC_PUBLIC_KEY:
        return False
    try:
        key = leaf.public_key()
    except ValueError, UnsupportedAlgorithm:
        return False
    return isinstance(key, ec.EllipticCurvePublicKey) and isinstance(key.curve, _SUPPORTED_CURVES)
