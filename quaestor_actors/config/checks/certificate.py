"""Checks certificates, private keys and trusted CAs before the cluster uses them.

An expired certificate is only a warning: clocks differ, and the peer's clock decides.
"""

# ruff: noqa: PLC0415 - `util.pem` takes a tenth of a reading's time to load, and most clusters have no certificates

from __future__ import annotations

from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, TypeVar, assert_never

from quaestor_actors.config.checks.private_file import FileNeed, read_private_file
from quaestor_actors.config.checks.windows import is_store_name, to_linux_path
from quaestor_actors.config.yaml.report import escape_unprintable
from quaestor_actors.core.keys.declaration import SectionKeys
from quaestor_actors.core.location import ClientTls
from quaestor_actors.util.paths import exists_or_is_unresponsive, make_absolute
from quaestor_actors.util.secret_file import ALLOW_ALL_FLAWS_RULES, PRIVATE_KEY_FILE_RULES

if TYPE_CHECKING:
    from cryptography import x509

    from quaestor_actors.config.keys.agents import AgentSection
    from quaestor_actors.config.keys.sections import ConfigSection
    from quaestor_actors.config.yaml.report import ConfigReport, PlaceInFile
    from quaestor_actors.core.keys.balancer import LoadBalancerKeys
    from quaestor_actors.core.keys.cluster import ApiKeys
    from quaestor_actors.core.spec import BalancerSpec
    from quaestor_actors.util.pem import PemProblem

KeysT = TypeVar("KeysT", bound=SectionKeys)

MAX_PEM_BYTES: Final = 4 * 1024 * 1024
"""Twenty times the size of a system's trusted roots. A larger file is probably the wrong one."""

_OUT_OF_DATE_CODES: Final = 9, 10
"""OpenSSL's codes for a certificate that is not valid yet, or no longer."""


def check_server_tls(
    section: ConfigSection[LoadBalancerKeys] | ConfigSection[ApiKeys], *, directory: Path, report: ConfigReport
) -> tuple[str | None, str | None]:
    """Return the absolute paths of a server's certificate and key. Both are None if there is no usable pair."""
    given = {key for key in ("certificate", "privateKeyFile") if key in section.entries}
    if not given or given & section.invalid_keys or _reject_store_name(section, "certificate", directory, report):
        return None, None
    if len(given) == 1:
        (one,) = given
        other = "privateKeyFile" if one == "certificate" else "certificate"
        report.add_error(section.locate_key(one), f"{other} is missing; TLS needs both")
        return None, None
    certificate = _resolve_path(directory, section.keys.certificate or "", report)
    key = _resolve_path(directory, section.keys.private_key_file or "", report)
    places = section.locate_key("certificate"), section.locate_key("privateKeyFile")
    _check_pair(certificate, key, places=places, report=report)
    return certificate, key


def check_client_certificate(
    section: ConfigSection[KeysT], certificate: str | None, key: str | None, *, directory: Path, report: ConfigReport
) -> tuple[str | None, str | None]:
    """Return the absolute paths of a client's certificate and key. The certificate's file may hold the key, too."""
    if section.invalid_keys & {"clientCertificate", "clientPrivateKeyFile"}:
        return None, None
    if certificate is None:
        if key is not None:
            place = section.locate_key("clientPrivateKeyFile")
            report.add_error(place, "clientCertificate is missing; a key is useless without its certificate")
        return None, None
    if _reject_store_name(section, "clientCertificate", directory, report):
        return None, None
    certificate = _resolve_path(directory, certificate, report)
    key = None if key is None else _resolve_path(directory, key, report)
    place = section.locate_key("clientCertificate")
    places = place, place if key is None else section.locate_key("clientPrivateKeyFile")
    _check_pair(certificate, key, places=places, report=report)
    return certificate, key


def check_ca_file(
    section: ConfigSection[KeysT], file: str | None, *, directory: Path, report: ConfigReport
) -> str | None:
    """Check the file of `caCertificateFile`, and return its absolute path."""
    if file is None:
        return None
    path, place = _resolve_path(directory, file, report), section.locate_key("caCertificateFile")
    content = _read_pem(path, place=place, report=report)
    if content is None:
        return path
    from quaestor_actors.util.pem import parse_ca_bundle

    try:
        ends = parse_ca_bundle(content).expiry_times
    except ValueError:
        report.add_error(place, f"{path} holds no certificate in PEM form")
        return path
    if ends and max(ends) < datetime.now(UTC):
        _warn(report, place, f"every certificate in {path} has expired, the last one on {max(ends):%Y-%m-%d}; renew it")
    return path


def check_client_tls(
    agent: AgentSection, *, default_ca_file: str | None, directory: Path, report: ConfigReport
) -> ClientTls:
    """Check and return the files for TLS connections to an agent's members."""
    section, keys = agent.section, agent.keys
    certificate, key = check_client_certificate(
        section, keys.client_certificate, keys.client_private_key_file, directory=directory, report=report
    )
    own = check_ca_file(section, keys.ca_certificate_file, directory=directory, report=report)
    if not keys.use_tls and "useTLS" not in section.invalid_keys:
        for name in ("clientCertificate", "clientPrivateKeyFile", "caCertificateFile"):
            if name in section.entries:
                report.warn(section.entries[name].key_place, "has no effect without useTLS: true")
    return ClientTls(
        ca_certificate_file=own or default_ca_file, client_certificate=certificate, client_private_key_file=key
    )


def try_handshake(balancer: BalancerSpec, host: str, report: ConfigReport) -> str:
    """Try TLS in memory, between a balancer and a client with the same files. Return the problem with its remedy."""
    if balancer.certificate is None or balancer.private_key_file is None or report.errors:
        return ""
    import ssl

    certificate, key = report.follow_links(balancer.certificate), report.follow_links(balancer.private_key_file)
    client, server = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server.verify_mode = ssl.CERT_REQUIRED if balancer.enforce_mutual_tls else ssl.CERT_NONE
    try:
        for context in (client, server):
            context.load_cert_chain(certificate, key, password="")
            context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
            if balancer.ca_certificate_file is None:
                context.load_default_certs()
            else:
                context.load_verify_locations(report.follow_links(balancer.ca_certificate_file))
        up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
        for end in 2 * (client.wrap_bio(down, up, server_hostname=host), server.wrap_bio(up, down, server_side=True)):
            with suppress(ssl.SSLWantReadError):
                end.do_handshake()
    except ssl.SSLCertVerificationError as error:
        if error.verify_code not in _OUT_OF_DATE_CODES:
            use = ", allow clientAuth" if balancer.enforce_mutual_tls else ""
            remedy = f"it must name {host}{use}, and have its CA in caCertificateFile of loadBalancerConfig"
            return f"{balancer.certificate}: {error.verify_message.rstrip('.')}; {remedy}"
    except OSError:
        # The check of that file reports it.
        return ""
    return ""


def _reject_store_name(section: ConfigSection[Any], key: str, directory: Path, report: ConfigReport) -> bool:
    """Return whether a key names a certificate in the Windows certificate store, and report it if so."""
    name = section.entries[key].value_node.value if key in section.entries else ""
    if not is_store_name(name) or exists_or_is_unresponsive(report.follow_links(str(directory / name))):
        return False
    report.add_error(
        section.locate_key(key), "names a certificate in the store of Windows; write the path of a PEM file"
    )
    return True


def _resolve_path(directory: Path, name: str, report: ConfigReport) -> str:
    """The name may be a Windows path."""
    paths = [make_absolute(directory / path) for path in (name, to_linux_path(name))]
    return next((path for path in paths if exists_or_is_unresponsive(report.follow_links(path))), paths[0])


def _read_pem(file: str, *, place: PlaceInFile, report: ConfigReport, is_secret: bool = False) -> bytes | None:
    rules = PRIVATE_KEY_FILE_RULES if is_secret else ALLOW_ALL_FLAWS_RULES
    need = FileNeed.MAY_BE_UNREACHABLE
    read = read_private_file(file, rules, need, place=place, report=report, max_bytes=MAX_PEM_BYTES + 1)
    if read is None:
        return None
    if len(read.content) > MAX_PEM_BYTES:
        report.add_error(place, f"{file} is larger than {MAX_PEM_BYTES >> 20} MiB; name a file of certificates or keys")
        return None
    return read.content


def _check_pair(
    certificate: str, key: str | None, *, places: tuple[PlaceInFile, PlaceInFile], report: ConfigReport
) -> None:
    """Without a key file, the certificate's file holds the key."""
    place, key_place = places
    chain = _read_pem(certificate, place=place, report=report, is_secret=key is None)
    secret = chain if key is None else _read_pem(key, place=key_place, report=report, is_secret=True)
    if chain is None or secret is None:
        return
    from quaestor_actors.util.pem import (
        PemProblem,
        UnusablePemError,
        allows_digital_signature,
        parse_certificate_with_key,
    )

    try:
        leaf = parse_certificate_with_key(chain, secret).certificate
    except UnusablePemError as error:
        is_keys = error.problem in {PemProblem.NO_KEY, PemProblem.OTHER_KEY}
        report.add_error(key_place if is_keys else place, _describe_problem(error.problem, certificate, key))
        return
    if not allows_digital_signature(leaf):
        what = "peers with gRPC's own library refuse it, because its keyUsage lacks digitalSignature"
        _warn(report, place, f"{certificate}: {what}; reissue it with that")
    _check_dates(certificate, leaf, place=place, report=report)


def _describe_problem(problem: PemProblem, certificate: str, key: str | None) -> str:
    from quaestor_actors.util.pem import SUPPORTED_KEY_TYPES, PemProblem

    match problem:
        case PemProblem.NO_CERTIFICATE:
            return f"{certificate} is not a certificate chain in PEM form"
        case PemProblem.UNUSABLE_KIND:
            return f"gRPC cannot use {certificate}; it supports {SUPPORTED_KEY_TYPES}"
        case PemProblem.NOT_FOR_SIGNING:
            return f"gRPC cannot use {certificate}: its keyUsage lacks digitalSignature; reissue it with that"
        case PemProblem.NO_KEY if key is None:
            remedy = "add one without a password, or name its file in clientPrivateKeyFile"
            return f"{certificate} holds no private key, or only one with a password; {remedy}"
        case PemProblem.NO_KEY:
            return f"{key} holds no private key in PEM form, or only one with a password"
        case PemProblem.OTHER_KEY if key is None:
            return f"the private key in {certificate} does not belong to its first certificate; put that one first"
        case PemProblem.OTHER_KEY:
            return f"{key} does not belong to {certificate}"
        case _:
            assert_never(problem)


def _check_dates(file: str, leaf: x509.Certificate, *, place: PlaceInFile, report: ConfigReport) -> None:
    now = datetime.now(UTC)
    if now > leaf.not_valid_after_utc:
        _warn(report, place, f"{file} has expired on {leaf.not_valid_after_utc:%Y-%m-%d}; renew it")
    elif now < leaf.not_valid_before_utc:
        _warn(report, place, f"{file} is not valid before {leaf.not_valid_before_utc:%Y-%m-%d}")


def _warn(report: ConfigReport, place: PlaceInFile, message: str) -> None:
    report.warn(place, escape_unprintable(message))
