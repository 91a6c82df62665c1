"""TLS credentials for gRPC from PEM files and the system's trusted roots. A named file must be usable.

Files may be replaced while they are in use. A server uses the new ones for the next connection that it accepts, a
client for the next one that it opens. Open connections go on.
"""

from __future__ import annotations

import logging
import os
import ssl
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import lru_cache
from pathlib import Path
from typing import TYPE_CHECKING, assert_never

from quaestor_actors.adapters.machine.file_watch import Signature, signature_of
from quaestor_actors.core.spec import BalancerSpec
from quaestor_actors.errors import ConfigError, ConfigFault, OperationError
from quaestor_actors.util import system_calls
from quaestor_actors.util.bounded import UnresponsiveError
from quaestor_actors.util.secret_file import PRIVATE_KEY, UNCHECKED, RefusedFileError, Rules, load_secret

if TYPE_CHECKING:
    import grpc
    from cryptography import x509

    from quaestor_actors.util.pem import PemFault

# `util.pem` is imported where files are read: it takes 3 MB, which clusters without TLS do not need. gRPC takes 8 MB,
# which servers of another protocol do not need.

LOOK_INTERVAL_S = 1.0
"""A server looks for new files at most this often, and only when a client connects."""

SETTLING_S = 0.5
"""The time in which a port accepts no new connection before its certificate is replaced.

A connection that has just begun needs microseconds. The rest is for an overloaded machine.
"""

_KEPT = 32
"""The number of different client credentials in the cache. Making one means parsing the trusted roots."""

_OWN_DESCRIPTORS = ("/dev/fd/", "/proc/self/fd/", "/dev/stdin")
_SERVER_KEYS = ("certificate", "privateKeyFile", "caCertificateFile")

_log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True, kw_only=True)
class _Files:
    """The files of one side of a connection.

    `key` is None without a certificate, or if the certificate file has the key.
    """

    certificate: str | None = None
    key: str | None = None
    roots: str | None = None
    """None: the roots that gRPC itself trusts."""

    def signature(self) -> tuple[Signature, ...]:
        """Return the signature of the files, which differs after each change."""
        return tuple(signature_of(Path(path)) for path in (self.certificate, self.key, self.roots) if path is not None)


class _UnusableError(Exception):
    """A file is unusable."""

    def __init__(self, file: str, message: str, *, at: int) -> None:
        """Take the file, the reason, and the file's index in `_SERVER_KEYS`."""
        super().__init__(f"{file} {message}")
        self.file = file
        self.message = message
        self.at = at


def server_certificate(
    spec: BalancerSpec, *, ca_certificate_file: str | None = None, clock: Callable[[], float] = time.monotonic
) -> ServerCertificate | None:
    """Return the balancer's certificate, or None for plain text if the specification names none.

    Args:
        spec: With `enforce_mutual_tls`, clients must present a trusted certificate.
        ca_certificate_file: The authorities of these clients; None: the system's roots.
        clock: Returns monotonic seconds.

    Raises:
        ConfigError: One of these: a file cannot be read, is not PEM, or is encrypted; the key does not belong to the
            certificate, or gRPC cannot use its kind; only one of the two is named; mutual TLS is required without a
            certificate.
        OperationError: Mutual TLS is required, and the system has no trusted roots.
    """
    if spec.certificate is None and spec.private_key_file is None:
        if spec.enforce_mutual_tls:
            raise _fault("", "enforceMutualTls", "needs certificate and privateKeyFile, and neither is given")
        return None
    if spec.certificate is None:
        raise _fault(str(spec.private_key_file), "privateKeyFile", "is given without certificate")
    if spec.private_key_file is None:
        raise _fault(spec.certificate, "certificate", "is given without privateKeyFile")
    roots = None
    if spec.enforce_mutual_tls:
        roots = ca_certificate_file or system_roots()
        if roots is None:
            raise OperationError("mutual TLS needs trusted root certificates: name a PEM file in caCertificateFile")
    return ServerCertificate(spec.certificate, spec.private_key_file, roots=roots, clock=clock)


def channel_credentials(
    *,
    ca_certificate_file: str | None = None,
    client_certificate: str | None = None,
    client_private_key_file: str | None = None,
) -> grpc.ChannelCredentials:
    """Return credentials from the present files. Call this for each new connection.

    It checks whether the files have changed, and reads them only then.

    Args:
        ca_certificate_file: The authorities of the servers; None: the system's roots, or gRPC's own if it has none.
        client_certificate: PEM file with the client's chain, and with its private key unless that has its own file.
        client_private_key_file: PEM file with the private key.

    Raises:
        OperationError: A file is missing or unusable, or there is a key without a certificate.
    """
    files = _client_files(ca_certificate_file, client_certificate, client_private_key_file)
    return _channel_credentials(files, files.signature())


def client_context(
    *,
    ca_certificate_file: str | None = None,
    client_certificate: str | None = None,
    client_private_key_file: str | None = None,
) -> ssl.SSLContext:
    """Return the same as `channel_credentials`, for connections without gRPC.

    Raises:
        OperationError: As in `channel_credentials`.
    """
    files = _client_files(ca_certificate_file, client_certificate, client_private_key_file)
    return _client_context(files, files.signature())


def server_context(certificate: str, key: str) -> ssl.SSLContext:
    """Return the context of a server without gRPC. A new connection gets the certificate that the files have then.

    Args:
        certificate: PEM file with the chain.
        key: PEM file with the private key.

    Raises:
        OperationError: A file is missing or unusable.
    """
    files = _Files(certificate=certificate, key=key)
    context = _server_context(files, files.signature())

    def renew(connection: ssl.SSLObject, _name: str | None, _context: ssl.SSLContext) -> None:
        try:
            connection.context = _server_context(files, files.signature())
        except OperationError as error:
            _log.error("the previous certificate stays in use: %s", error)

    # It is called at the beginning of each connection, also if the client names no server.
    context.sni_callback = renew
    return context


class ServerCertificate:
    """The certificate of a server. It reads changed files without a restart.

    If the new files are unusable, it logs that once and keeps the previous ones. It works for `grpc.aio.server` and
    `grpc.server`.
    """

    def __init__(self, certificate: str, key: str, *, roots: str | None, clock: Callable[[], float]) -> None:
        """Read the files.

        Args:
            certificate: PEM file with the chain.
            key: PEM file with the private key.
            roots: PEM file with the authorities of the clients, which must then present a certificate.
            clock: Returns monotonic seconds.

        Raises:
            ConfigError: A file is unusable.
        """
        self._certificate = certificate
        self._files = _Files(certificate=certificate, key=key, roots=roots)
        self._clock = clock
        self._lock = threading.Lock()
        self._looked_at = clock()
        # Taken before the files are read, so that the next look finds a change in between.
        self._signature = self._files.signature()
        try:
            self._current = self._load()
        except _UnusableError as error:
            raise _fault(error.file, _SERVER_KEYS[error.at], error.message) from error

    def __str__(self) -> str:
        """Name the files, for users."""
        return f"the certificate in {self._certificate} with the key in {self._files.key}"

    def port_credentials(self) -> grpc.ServerCredentials:
        """Return credentials for one port.

        Each port needs its own, because gRPC must get each change once for each port.
        """
        import grpc  # noqa: PLC0415

        port = _PortCertificate(self)
        return grpc.dynamic_ssl_server_credentials(
            port.given,
            port,  # type: ignore[arg-type] # gRPC accepts None for "unchanged"; its types do not
            self._files.roots is not None,
        )

    def latest(self) -> grpc.ServerCertificateConfiguration:
        """Return the configuration from the last look at the files; it is a new object after a change.

        Thread-safe; does not raise.
        """
        with self._lock:
            now = self._clock()
            if now - self._looked_at >= LOOK_INTERVAL_S:
                self._looked_at = now
                self._look()
            return self._current

    def _look(self) -> None:
        signature = self._files.signature()
        if signature == self._signature:
            return
        self._signature = signature
        try:
            self._current = self._load()
        except _UnusableError as error:
            _log.error("the previous certificate stays in use: %s", error)
            if isinstance(error.__cause__, UnresponsiveError):
                # The same files may be usable at the next look.
                self._signature = ()
        else:
            _log.info("new connections get the new certificate in %s", self._certificate)

    def _load(self) -> grpc.ServerCertificateConfiguration:
        import grpc  # noqa: PLC0415

        pair = _read_pair(self._certificate, self._files.key)
        roots = None if self._files.roots is None else _read_roots(self._files.roots)
        return grpc.ssl_server_certificate_configuration([pair], root_certificates=roots)


class _PortCertificate:
    """The certificate of one port. gRPC calls it on its own threads, one at a time, for each new connection.

    When gRPC gets a new certificate, it frees the previous one, even if another of its threads is about to begin a
    connection with it. Then the process crashes (https://github.com/grpc/grpc/issues/36693). So gRPC gets each
    certificate once, after a pause in which such connections can begin.
    """

    def __init__(self, certificate: ServerCertificate) -> None:
        self._certificate = certificate
        self.given = certificate.latest()

    def __call__(self) -> grpc.ServerCertificateConfiguration | None:
        """Return a configuration that is new, or None if there is none. Does not raise."""
        latest = self._certificate.latest()
        if latest is self.given:
            return None
        # gRPC starts no other call of this object meanwhile, so no new connection begins during the pause.
        time.sleep(SETTLING_S)
        self.given = latest
        return latest


@lru_cache(maxsize=_KEPT)
def _channel_credentials(files: _Files, _signature: tuple[Signature, ...]) -> grpc.ChannelCredentials:
    import grpc  # noqa: PLC0415

    key = chain = roots = None
    try:
        if files.certificate is not None:
            key, chain = _read_pair(files.certificate, files.key)
        if files.roots is not None:
            roots = _read_roots(files.roots)
    except _UnusableError as error:
        raise OperationError(str(error)) from error
    return grpc.ssl_channel_credentials(root_certificates=roots, private_key=key, certificate_chain=chain)


@lru_cache(maxsize=_KEPT)
def _server_context(files: _Files, _signature: tuple[Signature, ...]) -> ssl.SSLContext:
    try:
        pair = _read_pair(files.certificate or "", files.key)
    except _UnusableError as error:
        raise OperationError(str(error)) from error
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    _present(b"".join(pair), context)
    return context


@lru_cache(maxsize=_KEPT)
def _client_context(files: _Files, _signature: tuple[Signature, ...]) -> ssl.SSLContext:
    try:
        roots = None if files.roots is None else _read_roots(files.roots).decode("ascii")
        context = ssl.create_default_context(cadata=roots)
        # From Python 3.13 on, this flag refuses certificates of private authorities that gRPC, curl and browsers
        # accept.
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        if files.certificate is not None:
            _present(b"".join(_read_pair(files.certificate, files.key)), context)
    except (_UnusableError, OSError) as error:
        raise OperationError(str(error)) from error
    return context


def _present(identity: bytes, context: ssl.SSLContext) -> None:
    """Add a certificate to a context. The context reads only files, so this uses a file in memory."""
    descriptor = system_calls.memfd_create("identity")
    try:
        with open(descriptor, "wb", closefd=False) as stream:
            stream.write(identity)
        context.load_cert_chain(f"/proc/self/fd/{descriptor}")
    finally:
        os.close(descriptor)


def _client_files(ca: str | None, certificate: str | None, key: str | None) -> _Files:
    if certificate is None and key is not None:
        raise OperationError(f"{key} is given without a client certificate")
    return _Files(certificate=certificate, key=key, roots=ca or system_roots())


def _read_pair(file: str, key_file: str | None) -> tuple[bytes, bytes]:
    """Return the private key and the chain in gRPC's form.

    Raises:
        _UnusableError: One of them is unusable, or they do not belong together.
    """
    from quaestor_actors.util.pem import UnusablePemError, identity_of  # noqa: PLC0415

    chain = _read(file, PRIVATE_KEY if key_file is None else UNCHECKED, at=0)
    key = chain if key_file is None else _read(key_file, PRIVATE_KEY, at=1)
    try:
        identity = identity_of(chain, key)
    except UnusablePemError as error:
        raise _unusable(error.fault, file, key_file or file) from error
    _warn_of_time(file, identity.certificate)
    return identity.key, identity.chain


def _unusable(fault: PemFault, file: str, key_file: str) -> _UnusableError:
    from quaestor_actors.util.pem import USABLE_KINDS, PemFault  # noqa: PLC0415

    match fault:
        case PemFault.NO_CERTIFICATE:
            return _UnusableError(file, "is unusable: it is not a certificate chain in PEM form", at=0)
        case PemFault.UNUSABLE_KIND:
            return _UnusableError(file, f"is unusable: gRPC takes certificates of {USABLE_KINDS}", at=0)
        case PemFault.NOT_FOR_SIGNING:
            return _UnusableError(file, "is unusable: its keyUsage lacks digitalSignature", at=0)
        case PemFault.NO_KEY:
            message = "is unusable: it holds no private key in PEM form without a password"
            return _UnusableError(key_file, message, at=1)
        case PemFault.OTHER_KEY:
            message = f"is unusable: it is not the key of {file} (KEY_VALUES_MISMATCH)"
            return _UnusableError(key_file, message, at=1)
        case _:
            assert_never(fault)


def _warn_of_time(file: str, leaf: x509.Certificate) -> None:
    # Not an error, because clocks differ, and only the peer's clock counts.
    now = datetime.now(UTC)
    if now > leaf.not_valid_after_utc:
        _log.warning("%s expired at %s", file, leaf.not_valid_after_utc.isoformat())
    elif now < leaf.not_valid_before_utc:
        _log.warning("%s is not valid before %s", file, leaf.not_valid_before_utc.isoformat())


def _read_roots(file: str) -> bytes:
    from quaestor_actors.util.pem import authorities_of  # noqa: PLC0415

    try:
        return authorities_of(_read(file, UNCHECKED, at=2)).pem
    except ValueError as error:
        raise _UnusableError(file, "is unusable: it holds no certificates in PEM form", at=2) from error


def system_roots() -> str | None:
    """Return the file of OpenSSL's trusted roots, or the one in the variable SSL_CERT_FILE.

    Raises:
        OperationError: The variable names a missing file. Trusting other roots instead would be unsafe.
    """
    if not (named := os.environ.get("SSL_CERT_FILE")):
        return ssl.get_default_verify_paths().cafile
    if signature_of(Path(named)) is None:
        raise OperationError(f"SSL_CERT_FILE names {named}, and there is no such file")
    return named


def _read(path: str, rules: Rules, *, at: int) -> bytes:
    try:
        # A shell hands a command the output of another one in this way: `--client-key <(...)`.
        return Path(path).read_bytes() if path.startswith(_OWN_DESCRIPTORS) else load_secret(path, rules)
    except RefusedFileError as error:
        raise _UnusableError(path, f"is unusable: {error}", at=at) from error
    except UnresponsiveError as error:
        raise _UnusableError(path, "does not answer", at=at) from error
    except OSError as error:
        raise _UnusableError(path, f"cannot be read: {error.strerror}", at=at) from error


def _fault(file: str, key: str, message: str) -> ConfigError:
    path = f"loadBalancerConfig.{key}"
    return ConfigError((ConfigFault(file=file, line=0, column=0, path=path, message=message),))
