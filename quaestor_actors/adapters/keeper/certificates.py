"""Writes the certificates with which the hosts of a cluster use the etcd of `clusterConfig.etcd`."""

from __future__ import annotations

import hashlib
import os
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from quaestor_actors.adapters.connections.cookie_identity import list_own_addresses, make_identity
from quaestor_actors.adapters.records.cookie_file import COOKIE_BYTES, read_cookie
from quaestor_actors.core.etcd.flags import CA_CERTIFICATE_FILE, HOST_CERTIFICATE_FILE
from quaestor_actors.util.atomic_file import write_atomically

_LOOPBACK_ADDRESSES = ("localhost", "127.0.0.1")


def write_certificates(directory: Path, *, host_name: str, cookie_file: Path | None) -> None:
    """Write this host's TLS certificates into etcd's data directory, unless they are up to date.

    They are up to date if they were made for this cookie and these addresses.

    Args:
        directory: the data directory.
        host_name: the address of this host for others.
        cookie_file: None: the cluster has one host. Its cookie lasts only for one run, so a random one is used.

    Raises:
        OperationError: the cookie cannot be used.
        OSError: the directory cannot be written.
    """
    cookie = b"" if cookie_file is None else read_cookie(cookie_file, remedy="start the cluster again")
    addresses = {host_name, *_LOOPBACK_ADDRESSES, *(list_own_addresses() if cookie else ())}
    ca_file, host = directory / CA_CERTIFICATE_FILE, directory / HOST_CERTIFICATE_FILE
    stamp = ca_file.with_name("stamp")
    with suppress(FileNotFoundError):
        if stamp.read_bytes() == _compute_certificates_digest(
            cookie, addresses, (ca_file.read_bytes(), host.read_bytes())
        ):
            return
    identity = make_identity(cookie or os.urandom(COOKIE_BYTES), addresses)
    # etcd reads its certificate and key for each connection. In one file they always belong together.
    contents = identity.authority.encode(), (identity.certificate + identity.key).encode()
    for each in (directory, ca_file.parent):
        each.mkdir(mode=0o700, parents=True, exist_ok=True)
    for file, content in zip((ca_file, host), contents, strict=True):
        write_atomically(file, content)
    write_atomically(stamp, _compute_certificates_digest(cookie, addresses, contents))


def _compute_certificates_digest(cookie: bytes, addresses: Iterable[str], contents: Iterable[bytes]) -> bytes:
    """Return a digest of the certificate files, the cookie and the addresses.

    The digest shows whether the certificates are up to date. It also differs if a power cut has left a file incomplete.
    """
    return hashlib.sha256(repr((cookie, sorted(addresses), *contents)).encode()).hexdigest().encode()
