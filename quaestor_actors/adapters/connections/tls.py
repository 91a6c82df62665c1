"""Loads TLS credentials from PEM files and the system's trusted root certificates.

A file that is named must be usable.

Files may be replaced while they are in use. A server uses the new ones for the next connection that it accepts, a
client for the next one that it opens. Open connections continue.
"""

from __future__ import annotations

import logging
import os
import ssl
import threading
import time
from collections.abc import Callable
from datetime import UTC, datetime
from functools import lru_cache
from pathlib import Path
from typing import TYPE_CHECKING, assert_never

from quaestor_actors.adapters.machine.file_watch import FileSignature, read_file_signature
from quaestor_actors.core.spec import BalancerSpec
from quaestor_actors.errors import ConfigError, ConfigFault, OperationError
from quaestor_actors.util import system_calls
from quaestor_actors.util.bounded import UnresponsiveError
from quaestor_actors.util.data_classes import dataclass
from quaestor_actors.util.secret_file import (
    ALLOW_ALL_FLAWS_RULES,
    PRIVATE_KEY_FILE_RULES,
    RefusedFileError,
    SecretFileRules,
    load_secret,
)

if TYPE_CHECKING:
    import grpc
    from cryptography import x509

    from quaestor_actors.util.pem import PemProblem

# `util.pem` is imported where files are read: it takes 3 MB, which clusters without TLS do not need. gRPC takes 8 MB,
# which servers of another protocol do not need.

CHECK_INTERVAL_S = 1.0
"""A server looks for changed files at most this often, and only when a client connects."""

SWAP_DELAY_S = 0.5
"""How long a port holds back new connections before it switches to a new certificate.

gRPC crashes if it frees the old certificate while a connection is starting with it. Such a start needs microseconds;
the rest of the delay is for an overloaded machine.
"""

_CACHE_SIZE = 32
"""Making credentials means parsing the trusted roots."""

_DESCRIPTOR_PATHS = ("/dev/fd/", "/proc/self/fd/", "/dev/stdin")

_log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True, kw_only=True)
class _TlsFiles:
    certificate: str | None = None
    key: str | None = None
    """None without a certificate, or if the certificate's file has the key."""
    ca_file: str | None = None
    """None for the roots that gRPC itself trusts."""

    def read_signature(self) -> tuple[FileSignature, ...]:
        return tuple(
            read_file_signature(Path(path)) for path in (self.certificate, self.key, self.ca_file) if path is not None
        )


class _UnusableError(Exception):
    """A file cannot be used. `key` is the one that names it in the balancer's configuration."""

    def __init__(self, file: str, message: str, key: str) -> None:
        super().__init__(f"{file} {message}")
        self.file = file
        self.message = message
        self.key = key


def load_server_certificate(
    spec: BalancerSpec, *, ca_certificate_file: str | None = None, clock: Callable[[], float] = time.monotonic
) -> ServerCertificate | None:
    """Return the balancer's certificate, or None for plain text if the configuration names none.

    With `enforce_mutual_tls`, clients must present a certificate of a CA in the file, or else of the system's roots.

    Raises:
        ConfigError: One of these: a file cannot be read, is not PEM, or is encrypted; the key does not belong to the
            certificate, or gRPC cannot use its kind; only one of the two is named; mutual TLS is required without a
            certificate.
        OperationError: Mutual TLS is required, and the system has no trusted roots.
    """
    if spec.certificate is None and spec.private_key_file is None:
        if spec.enforce_mutual_tls:
            raise _build_config_error(
                "", "enforceMutualTls", "needs certificate and privateKeyFile, and neither is given"
            )
        return None
    if spec.certificate is None:
        raise _build_config_error(str(spec.private_key_file), "privateKeyFile", "is given without certificate")
    if spec.private_key_file is None:
        raise _build_config_error(spec.certificate, "certificate", "is given without privateKeyFile")
    roots = None
    if spec.enforce_mutual_tls:
        roots = ca_certificate_file or find_system_roots()
        if roots is None:
            raise OperationError("mutual TLS needs trusted root certificates: name a PEM file in caCertificateFile")
    return ServerCertificate(spec.certificate, spec.private_key_file, roots=roots, clock=clock)


def load_channel_credentials(
    *,
    ca_certificate_file: str | None = None,
    client_certificate: str | None = None,
    client_private_key_file: str | None = None,
) -> grpc.ChannelCredentials:
    """Return gRPC client credentials for one new connection. The files are read again only if they have changed.

    Args:
        ca_certificate_file: The CAs of the servers; None: the system's roots, or gRPC's own if it has none.
        client_certificate: PEM file with the client's chain, and with its private key unless that has its own file.
        client_private_key_file: PEM file with the private key.

    Raises:
        OperationError: A file is missing or unusable, or there is a key without a certificate.
    """
    files = _collect_client_files(ca_certificate_file, client_certificate, client_private_key_file)
    return _build_channel_credentials(files, files.read_signature())


def load_client_context(
    *,
    ca_certificate_file: str | None = None,
    client_certificate: str | None = None,
    client_private_key_file: str | None = None,
) -> ssl.SSLContext:
    """Like `load_channel_credentials`, for a client without gRPC."""
    files = _collect_client_files(ca_certificate_file, client_certificate, client_private_key_file)
    return _build_client_context(files, files.read_signature())


def load_server_context(certificate: str, key: str) -> ssl.SSLContext:
    """Return a context for a server without gRPC. A new connection gets the certificate that the files have then.

    Raises `OperationError` if a file is missing or unusable.
    """
    files = _TlsFiles(certificate=certificate, key=key)
    context = _build_server_context(files, files.read_signature())

    def renew(connection: ssl.SSLObject, _name: str | None, _context: ssl.SSLContext) -> None:
        try:
            connection.context = _build_server_context(files, files.read_signature())
        except OperationError as error:
            _log.error("the previous certificate stays in use: %s", error)

    # It is called at the beginning of each connection, also if the client names no server.
    context.sni_callback = renew
    return context


class ServerCertificate:
    """A gRPC server's TLS certificate, which is reloaded without a restart when its files change.

    If the new files are unusable, it logs that once and keeps the previous ones. It works for `grpc.aio.server` and
    `grpc.server`.
    """

    def __init__(self, certificate: str, key: str, *, roots: str | None, clock: Callable[[], float]) -> None:
        """With `roots`, clients must present a certificate. Raises `ConfigError` if a file is unusable."""
        self._certificate = certificate
        self._files = _TlsFiles(certificate=certificate, key=key, ca_file=roots)
        self._clock = clock
        self._lock = threading.Lock()
        self._checked_at = clock()
        # Taken before the files are read, so that the next check finds a change in between.
        self._signature = self._files.read_signature()
        try:
            self._current = self._load()
        except _UnusableError as error:
            raise _build_config_error(error.file, error.key, error.message) from error

    def __str__(self) -> str:
        return f"the certificate in {self._certificate} with the key in {self._files.key}"

    def create_credentials(self) -> grpc.ServerCredentials:
        """Each port needs credentials of its own, because gRPC must get each change once for each port."""
        import grpc  # noqa: PLC0415

        port = _Fetcher(self)
        return grpc.dynamic_ssl_server_credentials(
            port.in_use,
            port,  # type: ignore[arg-type] # gRPC accepts None for "unchanged"; its types do not
            self._files.ca_file is not None,
        )

    def latest(self) -> grpc.ServerCertificateConfiguration:
        """Return the configuration, which is a new object after the files change. Thread-safe; does not raise."""
        with self._lock:
            now = self._clock()
            if now - self._checked_at >= CHECK_INTERVAL_S:
                self._checked_at = now
                self._reload_if_changed()
            return self._current

    def _reload_if_changed(self) -> None:
        signature = self._files.read_signature()
        if signature == self._signature:
            return
        self._signature = signature
        try:
            self._current = self._load()
        except _UnusableError as error:
            _log.error("the previous certificate stays in use: %s", error)
            if isinstance(error.__cause__, UnresponsiveError):
                # The same files may be usable at the next check.
                self._signature = ()
        else:
            _log.info("new connections get the new certificate in %s", self._certificate)

    def _load(self) -> grpc.ServerCertificateConfiguration:
        import grpc  # noqa: PLC0415

        pair = _read_pair(self._certificate, self._files.key)
        roots = None if self._files.ca_file is None else _read_roots(self._files.ca_file)
        return grpc.ssl_server_certificate_configuration([pair], root_certificates=roots)


class _Fetcher:
    """The callback through which gRPC fetches a renewed certificate for one port.

    gRPC calls it on its own threads, one at a time, for each new connection.

    When gRPC gets a new certificate, it frees the previous one, even if another of its threads is about to begin a
    connection with it. Then the process crashes (https://github.com/grpc/grpc/issues/36693). So gRPC gets each
    certificate once, after a delay in which such connections can begin.
    """

    def __init__(self, certificate: ServerCertificate) -> None:
        self._certificate = certificate
        self.in_use = certificate.latest()

    def __call__(self) -> grpc.ServerCertificateConfiguration | None:
        """Return the configuration if it has changed since the last call, else None. This does not raise."""
        latest = self._certificate.latest()
        if latest is self.in_use:
            return None
        # gRPC starts no other call of this object meanwhile, so no new connection begins during the delay.
        time.sleep(SWAP_DELAY_S)
        self.in_use = latest
        return latest


@lru_cache(maxsize=_CACHE_SIZE)
def _build_channel_credentials(files: _TlsFiles, _signature: tuple[FileSignature, ...]) -> grpc.ChannelCredentials:
    import grpc  # noqa: PLC0415

    key = chain = roots = None
    try:
        if files.certificate is not None:
            key, chain = _read_pair(files.certificate, files.key)
        if files.ca_file is not None:
            roots = _read_roots(files.ca_file)
    except _UnusableError as error:
        raise OperationError(str(error)) from error
    return grpc.ssl_channel_credentials(root_certificates=roots, private_key=key, certificate_chain=chain)


@lru_cache(maxsize=_CACHE_SIZE)
def _build_server_context(files: _TlsFiles, _signature: tuple[FileSignature, ...]) -> ssl.SSLContext:
    try:
        pair = _read_pair(files.certificate or "", files.key)
    except _UnusableError as error:
        raise OperationError(str(error)) from error
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    _load_into(b"".join(pair), context)
    return context


@lru_cache(maxsize=_CACHE_SIZE)
def _build_client_context(files: _TlsFiles, _signature: tuple[FileSignature, ...]) -> ssl.SSLContext:
    try:
        roots = None if files.ca_file is None else _read_roots(files.ca_file).decode("ascii")
        context = ssl.create_default_context(cadata=roots)
        # This flag refuses certificates of private CAs that gRPC, curl and browsers accept.
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        if files.certificate is not None:
            _load_into(b"".join(_read_pair(files.certificate, files.key)), context)
    except (_UnusableError, OSError) as error:
        raise OperationError(str(error)) from error
    return context


def _load_into(identity: bytes, context: ssl.SSLContext) -> None:
    """Load a PEM certificate and key. A context reads only files, so this uses a file in memory."""
    descriptor = system_calls.memfd_create("identity")
    try:
        with open(descriptor, "wb", closefd=False) as stream:
            stream.write(identity)
        context.load_cert_chain(f"/proc/self/fd/{descriptor}")
    finally:
        os.close(descriptor)


def _collect_client_files(ca: str | None, certificate: str | None, key: str | None) -> _TlsFiles:
    if certificate is None and key is not None:
        raise OperationError(f"{key} is given without a client certificate")
    return _TlsFiles(certificate=certificate, key=key, ca_file=ca or find_system_roots())


def _read_pair(file: str, key_file: str | None) -> tuple[bytes, bytes]:
    """Return a private key and its certificate chain, in the form that gRPC needs."""
    from quaestor_actors.util.pem import UnusablePemError, parse_certificate_with_key  # noqa: PLC0415

    chain = _read(file, PRIVATE_KEY_FILE_RULES if key_file is None else ALLOW_ALL_FLAWS_RULES, "certificate")
    key = chain if key_file is None else _read(key_file, PRIVATE_KEY_FILE_RULES, "privateKeyFile")
    try:
        identity = parse_certificate_with_key(chain, key)
    except UnusablePemError as error:
        raise _explain(error.problem, file, key_file or file) from error
    _check_dates(file, identity.certificate)
    return identity.key, identity.chain


def _explain(problem: PemProblem, file: str, key_file: str) -> _UnusableError:
    from quaestor_actors.util.pem import SUPPORTED_KEY_TYPES, PemProblem  # noqa: PLC0415

    match problem:
        case PemProblem.NO_CERTIFICATE:
            return _UnusableError(file, "is unusable: it is not a certificate chain in PEM form", "certificate")
        case PemProblem.UNUSABLE_KIND:
            return _UnusableError(file, f"is unusable: gRPC takes certificates of {SUPPORTED_KEY_TYPES}", "certificate")
        case PemProblem.NOT_FOR_SIGNING:
            return _UnusableError(file, "is unusable: its keyUsage lacks digitalSignature", "certificate")
        case PemProblem.NO_KEY:
            message = "is unusable: it holds no private key in PEM form without a password"
            return _UnusableError(key_file, message, "privateKeyFile")
        case PemProblem.OTHER_KEY:
            message = f"is unusable: it is not the key of {file} (KEY_VALUES_MISMATCH)"
            return _UnusableError(key_file, message, "privateKeyFile")
        case _:
            assert_never(problem)


def _check_dates(file: str, leaf: x509.Certificate) -> None:
    # Not an error, because clocks differ, and only the peer's clock counts.
    now = datetime.now(UTC)
    if now > leaf.not_valid_after_utc:
        _log.warning("%s expired at %s", file, leaf.not_valid_after_utc.isoformat())
    elif now < leaf.not_valid_before_utc:
        _log.warning("%s is not valid before %s", file, leaf.not_valid_before_utc.isoformat())


def _read_roots(file: str) -> bytes:
    from quaestor_actors.util.pem import parse_ca_bundle  # noqa: PLC0415

    try:
        return parse_ca_bundle(_read(file, ALLOW_ALL_FLAWS_RULES, "caCertificateFile")).pem
    except ValueError as error:
        raise _UnusableError(file, "is unusable: it holds no certificates in PEM form", "caCertificateFile") from error


def find_system_roots() -> str | None:
    """Return the file of OpenSSL's trusted roots, or the one in the variable SSL_CERT_FILE.

    Raises:
        OperationError: The variable names a missing file. Trusting other roots instead would be unsafe.
    """
    if not (named := os.environ.get("SSL_CERT_FILE")):
        return ssl.get_default_verify_paths().cafile
    if read_file_signature(Path(named)) is None:
        raise OperationError(f"SSL_CERT_FILE names {named}, and there is no such file")
    return named


def _read(path: str, rules: SecretFileRules, key: str) -> bytes:
    try:
        # A shell hands a command the output of another one in this way: `--client-key <(...)`.
        return Path(path).read_bytes() if path.startswith(_DESCRIPTOR_PATHS) else load_secret(path, rules)
    except RefusedFileError as error:
        raise _UnusableError(path, f"is unusable: {error}", key) from error
    except UnresponsiveError as error:
        raise _UnusableError(path, "does not answer", key) from error
    except OSError as error:
        raise _UnusableError(path, f"cannot be read: {error.strerror}", key) from error


def _build_config_error(file: str, key: str, message: str) -> ConfigError:
    path = f"loadBalancerConfig.{key}"
    return ConfigError((ConfigFault(file=file, line=0, column=0, path=path, message=message),))
