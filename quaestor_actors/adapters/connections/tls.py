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

TLS_FILE_CHECK_INTERVAL_S = 1.0
"""The minimum seconds between two checks for changed certificate files.

A server checks only when a client connects.
"""

CERTIFICATE_SWAP_DELAY_S = 0.5
"""The seconds for which a port holds back new connections before it switches to a new certificate.

gRPC crashes if it frees the old certificate while a connection is starting with it. Such a start needs microseconds;

the rest of the delay is for an overloaded machine.
"""

_CREDENTIALS_CACHE_SIZE = 32
"""The number of different client credentials that are cached.

Making one means parsing the trusted roots.
"""

_FILE_DESCRIPTOR_PATH_PREFIXES = ("/dev/fd/", "/proc/self/fd/", "/dev/stdin")
_SERVER_TLS_CONFIG_KEYS = ("certificate", "privateKeyFile", "caCertificateFile")

_log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True, kw_only=True)
class _TlsFiles:
    """The paths of the certificate, the private key and the trusted roots of a TLS client or server.

    `key` is None without a certificate, or if the certificate file has the key.
    """

    certificate: str | None = None
    key: str | None = None
    ca_file: str | None = None
    """The file with the trusted root certificates, or None for the roots that gRPC itself trusts."""

    def read_change_fingerprint(self) -> tuple[FileSignature, ...]:
        """Return a fingerprint of the TLS files that differs after each change to them."""
        return tuple(
            read_file_signature(Path(path)) for path in (self.certificate, self.key, self.ca_file) if path is not None
        )


class _UnusableTlsFileError(Exception):
    """A certificate, key or CA file cannot be used."""

    def __init__(self, file: str, message: str, *, setting_index: int) -> None:
        """Store the file, the reason, and the file's index in `_SERVER_TLS_CONFIG_KEYS`."""
        super().__init__(f"{file} {message}")
        self.file = file
        self.message = message
        self.config_key_index = setting_index


def load_server_certificate(
    spec: BalancerSpec, *, ca_certificate_file: str | None = None, clock: Callable[[], float] = time.monotonic
) -> ServerCertificate | None:
    """Return the balancer's certificate, or None for plain text if the configuration names none.

    Args:
        spec: With `enforce_mutual_tls`, clients must present a trusted certificate.
        ca_certificate_file: The CAs of these clients; None: the system's roots.
        clock: Returns monotonic seconds.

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
    """Return gRPC client credentials from the current content of the TLS files.

    Call this for each new connection.

    It checks whether the files have changed, and reads them only then.

    Args:
        ca_certificate_file: The CAs of the servers; None: the system's roots, or gRPC's own if it has none.
        client_certificate: PEM file with the client's chain, and with its private key unless that has its own file.
        client_private_key_file: PEM file with the private key.

    Raises:
        OperationError: A file is missing or unusable, or there is a key without a certificate.
    """
    files = _collect_client_files(ca_certificate_file, client_certificate, client_private_key_file)
    return _build_channel_credentials(files, files.read_change_fingerprint())


def load_client_context(
    *,
    ca_certificate_file: str | None = None,
    client_certificate: str | None = None,
    client_private_key_file: str | None = None,
) -> ssl.SSLContext:
    """Return an `SSLContext` for a client without gRPC, from the current content of the TLS files.

    The arguments are those of `load_channel_credentials`.

    Raises:
        OperationError: As in `load_channel_credentials`.
    """
    files = _collect_client_files(ca_certificate_file, client_certificate, client_private_key_file)
    return _build_client_context(files, files.read_change_fingerprint())


def load_server_context(certificate: str, key: str) -> ssl.SSLContext:
    """Return an `SSLContext` for a server without gRPC, which reloads its certificate when the files change.

    A new connection gets the certificate that the files have then.

    Args:
        certificate: PEM file with the chain.
        key: PEM file with the private key.

    Raises:
        OperationError: A file is missing or unusable.
    """
    files = _TlsFiles(certificate=certificate, key=key)
    context = _build_server_context(files, files.read_change_fingerprint())

    def renew(connection: ssl.SSLObject, _name: str | None, _context: ssl.SSLContext) -> None:
        try:
            connection.context = _build_server_context(files, files.read_change_fingerprint())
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
        """Read the certificate, key and CA files.

        Args:
            certificate: PEM file with the chain.
            key: PEM file with the private key.
            roots: PEM file with the CAs of the clients, which must then present a certificate.
            clock: Returns monotonic seconds.

        Raises:
            ConfigError: A file is unusable.
        """
        self._certificate = certificate
        self._tls_file_paths = _TlsFiles(certificate=certificate, key=key, ca_file=roots)
        self._clock = clock
        self._lock = threading.Lock()
        self._checked_at = clock()
        # Taken before the files are read, so that the next check finds a change in between.
        self._file_signature = self._tls_file_paths.read_change_fingerprint()
        try:
            self._current_configuration = self._load_configuration()
        except _UnusableTlsFileError as error:
            raise _build_config_error(
                error.file, _SERVER_TLS_CONFIG_KEYS[error.config_key_index], error.message
            ) from error

    def __str__(self) -> str:
        """Return a description of the certificate and key files for users."""
        return f"the certificate in {self._certificate} with the key in {self._tls_file_paths.key}"

    def create_port_credentials(self) -> grpc.ServerCredentials:
        """Return new gRPC server credentials for one listening port.

        Each port needs its own, because gRPC must get each change once for each port.
        """
        import grpc  # noqa: PLC0415

        port = _PortCertificateFetcher(self)
        return grpc.dynamic_ssl_server_credentials(
            port.certificate_config_in_use,
            port,  # type: ignore[arg-type] # gRPC accepts None for "unchanged"; its types do not
            self._tls_file_paths.ca_file is not None,
        )

    def get_latest_configuration(self) -> grpc.ServerCertificateConfiguration:
        """Return the current gRPC certificate configuration, which is a new object after the files change.

        Thread-safe; does not raise.
        """
        with self._lock:
            now = self._clock()
            if now - self._checked_at >= TLS_FILE_CHECK_INTERVAL_S:
                self._checked_at = now
                self._reload_if_changed()
            return self._current_configuration

    def _reload_if_changed(self) -> None:
        signature = self._tls_file_paths.read_change_fingerprint()
        if signature == self._file_signature:
            return
        self._file_signature = signature
        try:
            self._current_configuration = self._load_configuration()
        except _UnusableTlsFileError as error:
            _log.error("the previous certificate stays in use: %s", error)
            if isinstance(error.__cause__, UnresponsiveError):
                # The same files may be usable at the next check.
                self._file_signature = ()
        else:
            _log.info("new connections get the new certificate in %s", self._certificate)

    def _load_configuration(self) -> grpc.ServerCertificateConfiguration:
        import grpc  # noqa: PLC0415

        pair = _read_key_and_chain(self._certificate, self._tls_file_paths.key)
        roots = None if self._tls_file_paths.ca_file is None else _read_root_certificates(self._tls_file_paths.ca_file)
        return grpc.ssl_server_certificate_configuration([pair], root_certificates=roots)


class _PortCertificateFetcher:
    """The callback through which gRPC fetches a renewed certificate for one port.

    gRPC calls it on its own threads, one at a time, for each new connection.

    When gRPC gets a new certificate, it frees the previous one, even if another of its threads is about to begin a
    connection with it. Then the process crashes (https://github.com/grpc/grpc/issues/36693). So gRPC gets each
    certificate once, after a delay in which such connections can begin.
    """

    def __init__(self, certificate: ServerCertificate) -> None:
        self._certificate = certificate
        self.certificate_config_in_use = certificate.get_latest_configuration()

    def __call__(self) -> grpc.ServerCertificateConfiguration | None:
        """Return the certificate configuration if it has changed since the last call, else None.

        This does not raise.
        """
        latest = self._certificate.get_latest_configuration()
        if latest is self.certificate_config_in_use:
            return None
        # gRPC starts no other call of this object meanwhile, so no new connection begins during the delay.
        time.sleep(CERTIFICATE_SWAP_DELAY_S)
        self.certificate_config_in_use = latest
        return latest


@lru_cache(maxsize=_CREDENTIALS_CACHE_SIZE)
def _build_channel_credentials(files: _TlsFiles, _signature: tuple[FileSignature, ...]) -> grpc.ChannelCredentials:
    import grpc  # noqa: PLC0415

    key = chain = roots = None
    try:
        if files.certificate is not None:
            key, chain = _read_key_and_chain(files.certificate, files.key)
        if files.ca_file is not None:
            roots = _read_root_certificates(files.ca_file)
    except _UnusableTlsFileError as error:
        raise OperationError(str(error)) from error
    return grpc.ssl_channel_credentials(root_certificates=roots, private_key=key, certificate_chain=chain)


@lru_cache(maxsize=_CREDENTIALS_CACHE_SIZE)
def _build_server_context(files: _TlsFiles, _signature: tuple[FileSignature, ...]) -> ssl.SSLContext:
    try:
        pair = _read_key_and_chain(files.certificate or "", files.key)
    except _UnusableTlsFileError as error:
        raise OperationError(str(error)) from error
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    _add_certificate_to_context(b"".join(pair), context)
    return context


@lru_cache(maxsize=_CREDENTIALS_CACHE_SIZE)
def _build_client_context(files: _TlsFiles, _signature: tuple[FileSignature, ...]) -> ssl.SSLContext:
    try:
        roots = None if files.ca_file is None else _read_root_certificates(files.ca_file).decode("ascii")
        context = ssl.create_default_context(cadata=roots)
        # From Python 3.13 on, this flag refuses certificates of private CAs that gRPC, curl and browsers
        # accept.
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        if files.certificate is not None:
            _add_certificate_to_context(b"".join(_read_key_and_chain(files.certificate, files.key)), context)
    except (_UnusableTlsFileError, OSError) as error:
        raise OperationError(str(error)) from error
    return context


def _add_certificate_to_context(identity: bytes, context: ssl.SSLContext) -> None:
    """Load a PEM certificate and key into an `SSLContext`.

    The context reads only files, so this uses a file in memory.
    """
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


def _read_key_and_chain(file: str, key_file: str | None) -> tuple[bytes, bytes]:
    """Read a private key and its certificate chain, and return both in the form that gRPC needs.

    Raises:
        _UnusableTlsFileError: One of them is unusable, or they do not belong together.
    """
    from quaestor_actors.util.pem import UnusablePemError, parse_certificate_with_key  # noqa: PLC0415

    chain = _read_tls_file(file, PRIVATE_KEY_FILE_RULES if key_file is None else ALLOW_ALL_FLAWS_RULES, setting_index=0)
    key = chain if key_file is None else _read_tls_file(key_file, PRIVATE_KEY_FILE_RULES, setting_index=1)
    try:
        identity = parse_certificate_with_key(chain, key)
    except UnusablePemError as error:
        raise _translate_pem_error(error.problem, file, key_file or file) from error
    _warn_if_out_of_validity(file, identity.certificate)
    return identity.key, identity.chain


def _translate_pem_error(problem: PemProblem, file: str, key_file: str) -> _UnusableTlsFileError:
    from quaestor_actors.util.pem import SUPPORTED_KEY_TYPES, PemProblem  # noqa: PLC0415

    match problem:
        case PemProblem.NO_CERTIFICATE:
            return _UnusableTlsFileError(
                file, "is unusable: it is not a certificate chain in PEM form", setting_index=0
            )
        case PemProblem.UNUSABLE_KIND:
            return _UnusableTlsFileError(
                file, f"is unusable: gRPC takes certificates of {SUPPORTED_KEY_TYPES}", setting_index=0
            )
        case PemProblem.NOT_FOR_SIGNING:
            return _UnusableTlsFileError(file, "is unusable: its keyUsage lacks digitalSignature", setting_index=0)
        case PemProblem.NO_KEY:
            message = "is unusable: it holds no private key in PEM form without a password"
            return _UnusableTlsFileError(key_file, message, setting_index=1)
        case PemProblem.OTHER_KEY:
            message = f"is unusable: it is not the key of {file} (KEY_VALUES_MISMATCH)"
            return _UnusableTlsFileError(key_file, message, setting_index=1)
        case _:
            assert_never(problem)


def _warn_if_out_of_validity(file: str, leaf: x509.Certificate) -> None:
    # Not an error, because clocks differ, and only the peer's clock counts.
    now = datetime.now(UTC)
    if now > leaf.not_valid_after_utc:
        _log.warning("%s expired at %s", file, leaf.not_valid_after_utc.isoformat())
    elif now < leaf.not_valid_before_utc:
        _log.warning("%s is not valid before %s", file, leaf.not_valid_before_utc.isoformat())


def _read_root_certificates(file: str) -> bytes:
    from quaestor_actors.util.pem import parse_ca_bundle  # noqa: PLC0415

    try:
        return parse_ca_bundle(_read_tls_file(file, ALLOW_ALL_FLAWS_RULES, setting_index=2)).pem
    except ValueError as error:
        raise _UnusableTlsFileError(
            file, "is unusable: it holds no certificates in PEM form", setting_index=2
        ) from error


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


def _read_tls_file(path: str, rules: SecretFileRules, *, setting_index: int) -> bytes:
    try:
        # A shell hands a command the output of another one in this way: `--client-key <(...)`.
        return Path(path).read_bytes() if path.startswith(_FILE_DESCRIPTOR_PATH_PREFIXES) else load_secret(path, rules)
    except RefusedFileError as error:
        raise _UnusableTlsFileError(path, f"is unusable: {error}", setting_index=setting_index) from error
    except UnresponsiveError as error:
        raise _UnusableTlsFileError(path, "does not answer", setting_index=setting_index) from error
    except OSError as error:
        raise _UnusableTlsFileError(path, f"cannot be read: {error.strerror}", setting_index=setting_index) from error


def _build_config_error(file: str, key: str, message: str) -> ConfigError:
    path = f"loadBalancerConfig.{key}"
    return ConfigError((ConfigFault(file=file, line=0, column=0, path=path, message=message),))
