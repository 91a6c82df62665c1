"""Writes the certificates with which the hosts of a cluster use the etcd of `clusterConfig.etcd`."""

from __future__ import annotations

import hashlib
import os
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from quaestor_actors.adapters.connections.cookie_identity import list_own_addresses, make_identity_for_cookies
from quaestor_actors.adapters.records.cookie_file import COOKIE_BYTES, read_accepted_cookies
from quaestor_actors.core.etcd.flags import CA_CERTIFICATE_FILE, HOST_CERTIFICATE_FILE
from quaestor_actors.util.atomic_file import write_atomically

_LOOPBACK_ADDRESSES = ("localhost", "127.0.0.1")
_LOADED_CAS_FILE = Path(CA_CERTIFICATE_FILE).with_name("loaded")


def write_certificates(directory: Path, *, host_name: str, cookie_file: Path | None) -> None:
    """Write this host's certificates into etcd's data directory, unless they are for these cookies and addresses.

    `host_name` is this host's address for others. Without `cookie_file` the cluster has one host, whose cookie lasts
    only for one run, so a random one is used.

    Raises:
        OperationError: the cookie cannot be used.
        OSError: the directory cannot be written.
    """
    cookies = () if cookie_file is None else read_accepted_cookies(cookie_file, remedy="start the cluster again")
    addresses = {host_name, *_LOOPBACK_ADDRESSES, *(list_own_addresses() if cookies else ())}
    ca_file, host = directory / CA_CERTIFICATE_FILE, directory / HOST_CERTIFICATE_FILE
    stamp = ca_file.with_name("stamp")
    with suppress(FileNotFoundError):
        if stamp.read_bytes() == _digest(cookies, addresses, (ca_file.read_bytes(), host.read_bytes())):
            return
    identity = make_identity_for_cookies(cookies or [os.urandom(COOKIE_BYTES)], addresses)
    # etcd reads its certificate and key for each connection. In one file they always belong together.
    contents = identity.authority.encode(), (identity.certificate + identity.key).encode()
    for each in (directory, ca_file.parent):
        each.mkdir(mode=0o700, parents=True, exist_ok=True)
    for file, content in zip((ca_file, host), contents, strict=True):
        write_atomically(file, content)
    write_atomically(stamp, _digest(cookies, addresses, contents))


def record_loaded_cas(directory: Path) -> None:
    """Record the CAs in a data directory as those that etcd trusts. It reads them only at its start, which follows."""
    if not are_cas_loaded(directory):
        write_atomically(directory / _LOADED_CAS_FILE, _read_key_ids(directory))


def are_cas_loaded(directory: Path) -> bool:
    """Return whether etcd's last start was with the CAs that its data directory has now."""
    try:
        return (directory / _LOADED_CAS_FILE).read_bytes() == _read_key_ids(directory)
    except FileNotFoundError:
        return False


def _read_key_ids(directory: Path) -> bytes:
    from cryptography import x509  # noqa: PLC0415 - a launcher whose certificates are up to date does not need it

    found = x509.load_pem_x509_certificates((directory / CA_CERTIFICATE_FILE).read_bytes())
    return b"".join(sorted(x509.SubjectKeyIdentifier.from_public_key(each.public_key()).digest for each in found))


def _digest(cookies: Iterable[bytes], addresses: Iterable[str], contents: Iterable[bytes]) -> bytes:
    """It shows whether the certificates are up to date. It also differs if a power cut has left a file incomplete."""
    return hashlib.sha256(repr((b"".join(cookies), sorted(addresses), *contents)).encode()).hexdigest().encode()
