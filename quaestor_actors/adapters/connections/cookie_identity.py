"""Derives TLS certificates for connections between hosts from the cookie that they share.

The cookie alone makes them, so nobody has to issue any.

Each host derives the same CA from the cookie, and has it sign a certificate with a key of its own. Only an owner
of the cookie can make such a certificate. The CA's key is never written down.

`python -m quaestor_actors.adapters.connections.cookie_identity COOKIE_FILE ADDRESS...` prints an identity as JSON. The
peers daemon runs this, because `cryptography` would take 8 MB of its memory.
"""

from __future__ import annotations

import json
import os
import socket
import subprocess
import sys
from collections.abc import Iterable, Sequence
from datetime import UTC, datetime
from ipaddress import ip_address
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from quaestor_actors.adapters.records.cookie_file import read_accepted_cookies
from quaestor_actors.errors import OperationError
from quaestor_actors.util import running_code

if TYPE_CHECKING:
    from cryptography import x509
    from cryptography.hazmat.primitives.asymmetric import ec

CERTIFICATE_HOST_NAME = "quaestor"
"""The host name for which every cookie certificate is valid, whatever its host's address is."""
TIMEOUT_S = 20.0

_CURVE_ORDER = 0xFFFFFFFF00000000FFFFFFFFFFFFFFFFBCE6FAADA7179E84F3B9CAC2FC632551
"""The order of the elliptic curve P-256, which is the upper bound for a private key."""
_NOT_VALID_BEFORE = datetime(1970, 1, 1, tzinfo=UTC)
_NOT_VALID_AFTER = datetime(9999, 12, 31, 23, 59, 59, tzinfo=UTC)
"""Means "never expires" (RFC 5280, 4.1.2.5). So a host with a wrong clock still accepts the certificates."""
_HKDF_INFO = b"quaestor-actors authority between hosts 1"


class CookieIdentity(NamedTuple):
    """A host's TLS certificate and private key, with the certificate of the CA that has signed it, in PEM form."""

    authority: str
    certificate: str
    key: str


def make_identity_in_subprocess(cookie_file: str, addresses: Iterable[str]) -> CookieIdentity:
    """Raises `OperationError` if the cookie cannot be used."""
    command = [
        *running_code.build_module_command("quaestor_actors.adapters.connections.cookie_identity"),
        cookie_file,
        *addresses,
    ]
    try:
        done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=TIMEOUT_S)
    except (OSError, subprocess.TimeoutExpired) as error:
        raise OperationError(f"cannot make a certificate from {cookie_file}: {error}") from error
    if done.returncode:
        raise OperationError(done.stderr.strip().rpartition("\n")[2])
    return CookieIdentity(**json.loads(done.stdout))


def list_own_addresses() -> set[str]:
    """Return the IP addresses of this machine, for its certificate.

    etcd refuses a peer that connects from an address that its certificate lacks.
    """
    import psutil  # noqa: PLC0415 - as in `make_identity`

    found = (each for interface in psutil.net_if_addrs().values() for each in interface)
    return {each.address.partition("%")[0] for each in found if each.family in {socket.AF_INET, socket.AF_INET6}}


def make_identity_for_cookies(cookies: Sequence[bytes], addresses: Iterable[str]) -> CookieIdentity:
    """Return an identity from the first cookie that trusts the CAs of all, as a change of the cookie needs."""
    own = make_identity(cookies[0], addresses)
    return own._replace(authority=own.authority + "".join(make_identity(each, ()).authority for each in cookies[1:]))


def make_identity(cookie: bytes, addresses: Iterable[str]) -> CookieIdentity:
    """Return a new certificate and key for a host's names and addresses, signed by the cookie's CA."""
    # Imported here, so that the peers daemon can import this module.
    from cryptography import x509  # noqa: PLC0415
    from cryptography.hazmat.primitives.asymmetric import ec  # noqa: PLC0415
    from cryptography.hazmat.primitives.hashes import SHA256  # noqa: PLC0415
    from cryptography.hazmat.primitives.kdf.hkdf import HKDF  # noqa: PLC0415
    from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat  # noqa: PLC0415
    from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID  # noqa: PLC0415

    def build_name(name: str) -> x509.Name:
        return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])

    curve, issuer = ec.SECP256R1(), build_name("quaestor cookie")
    seed = int.from_bytes(HKDF(algorithm=SHA256(), length=48, salt=None, info=_HKDF_INFO).derive(cookie))
    ca_key = ec.derive_private_key(1 + seed % (_CURVE_ORDER - 1), curve)
    key = ec.generate_private_key(curve)
    key_id = x509.SubjectKeyIdentifier.from_public_key(ca_key.public_key())
    both_ways = x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH])
    ca_certificate = (
        _begin_certificate(issuer, issuer, ca_key.public_key(), is_ca=True)
        .add_extension(key_id, critical=False)
        .sign(ca_key, SHA256())
    )
    certificate = (
        _begin_certificate(issuer, build_name(CERTIFICATE_HOST_NAME), key.public_key(), is_ca=False)
        .add_extension(both_ways, critical=False)
        .add_extension(x509.SubjectAlternativeName(_build_names({CERTIFICATE_HOST_NAME, *addresses})), critical=False)
        .add_extension(x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(key_id), critical=False)
        .sign(ca_key, SHA256())
    )
    return CookieIdentity(
        ca_certificate.public_bytes(Encoding.PEM).decode(),
        certificate.public_bytes(Encoding.PEM).decode(),
        key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode(),
    )


def _begin_certificate(
    issuer: x509.Name, subject: x509.Name, key: ec.EllipticCurvePublicKey, *, is_ca: bool
) -> x509.CertificateBuilder:
    from cryptography import x509  # noqa: PLC0415

    usage = x509.KeyUsage(
        digital_signature=not is_ca,
        key_cert_sign=is_ca,
        crl_sign=is_ca,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )
    return (
        x509.CertificateBuilder()
        .issuer_name(issuer)
        .subject_name(subject)
        .public_key(key)
        .serial_number(int.from_bytes(os.urandom(16)) | 1)
        .not_valid_before(_NOT_VALID_BEFORE)
        .not_valid_after(_NOT_VALID_AFTER)
        .add_extension(x509.BasicConstraints(ca=is_ca, path_length=0 if is_ca else None), critical=True)
        .add_extension(usage, critical=True)
    )


def _build_names(addresses: Iterable[str]) -> list[x509.GeneralName]:
    from cryptography import x509  # noqa: PLC0415

    found: list[x509.GeneralName] = []
    for address in sorted(addresses):
        try:
            found.append(x509.IPAddress(ip_address(address)))
        except ValueError:
            found.append(x509.DNSName(address))
    return found


def main(cookie_file: str, *addresses: str) -> None:
    cookies = read_accepted_cookies(
        Path(cookie_file), remedy="write one with (umask 077; head -c 32 /dev/urandom > cookie)"
    )
    sys.stdout.write(json.dumps(make_identity_for_cookies(cookies, addresses)._asdict()))


if __name__ == "__main__":
    try:
        main(*sys.argv[1:])
    except OperationError as error:
        sys.exit(str(error))
