"""Checks certificates, private keys and trusted authorities before the cluster uses them.

An expired certificate is only a warning: clocks differ, and the peer's clock decides.
"""

from __future__ import annotations

from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, TypeVar, assert_never

from quaestor_actors.config.checks.private_file import Need, read_private_file
from quaestor_actors.config.checks.windows import is_in_certificate_store, name_on_linux
from quaestor_actors.config.keys.models import Keys
from quaestor_actors.config.yaml.report import one_line
from quaestor_actors.core.location import ClientTls
from quaestor_actors.util.paths import absolute, seems_to_exist
from quaestor_actors.util.pem import USABLE_KINDS, PemFault, UnusablePemError, authorities_of, identity_of, may_sign
from quaestor_actors.util.secret_file import PRIVATE_KEY, UNCHECKED

if TYPE_CHECKING:
    from cryptography import x509

    from quaestor_actors.config.keys.agents import AgentSection
    from quaestor_actors.config.keys.models import ApiKeys, LoadBalancerKeys
    from quaestor_actors.config.keys.sections import Section
    from quaestor_actors.config.yaml.report import Place, Report

KeysT = TypeVar("KeysT", bound=Keys)

MAX_BYTES: Final = 4 * 1024 * 1024
"""Twenty times the size of a system's trusted roots. A larger file is probably the wrong one."""


def check_certificate(
    section: Section[LoadBalancerKeys] | Section[ApiKeys], *, folder: Path, report: Report
) -> tuple[str | None, str | None]:
    """Return the absolute paths of the server's certificate and key; None for both: there is no usable pair.

    Args:
        section: `loadBalancerConfig`, or `api`.
        folder: the folder in which relative paths start.
        report: takes the faults and warnings.
    """
    given = {key for key in ("certificate", "privateKeyFile") if key in section.entries}
    if not given or given & section.broken or _is_in_store(section, "certificate", folder, report):
        return None, None
    if len(given) == 1:
        (one,) = given
        other = "privateKeyFile" if one == "certificate" else "certificate"
        report.fault(section.place_of(one), f"{other} is missing; TLS needs both")
        return None, None
    certificate = _absolute(folder, section.keys.certificate or "")
    key = _absolute(folder, section.keys.private_key_file or "")
    places = section.place_of("certificate"), section.place_of("privateKeyFile")
    _check_pair(certificate, key, places=places, report=report)
    return certificate, key


def check_client_certificate(
    section: Section[KeysT], certificate: str | None, key: str | None, *, folder: Path, report: Report
) -> tuple[str | None, str | None]:
    """Return the absolute paths of the client's certificate and its key; None for a file that is not given.

    Args:
        section: the keys with `clientCertificate` and `clientPrivateKeyFile`.
        certificate: the value of `clientCertificate`. Its file may hold the private key, too.
        key: the value of `clientPrivateKeyFile`.
        folder: the folder in which relative paths start.
        report: takes the faults and warnings.
    """
    if section.broken & {"clientCertificate", "clientPrivateKeyFile"}:
        return None, None
    if certificate is None:
        if key is not None:
            place = section.place_of("clientPrivateKeyFile")
            report.fault(place, "clientCertificate is missing; a key is useless without its certificate")
        return None, None
    if _is_in_store(section, "clientCertificate", folder, report):
        return None, None
    certificate = _absolute(folder, certificate)
    key = None if key is None else _absolute(folder, key)
    place = section.place_of("clientCertificate")
    places = place, place if key is None else section.place_of("clientPrivateKeyFile")
    _check_pair(certificate, key, places=places, report=report)
    return certificate, key


def check_authorities(section: Section[KeysT], file: str | None, *, folder: Path, report: Report) -> str | None:
    """Return the absolute path of the trusted certificates; None: none are named.

    Args:
        section: the keys with `caCertificateFile`.
        file: the value of `caCertificateFile`.
        folder: the folder in which relative paths start.
        report: takes the faults, and a warning when all certificates have expired.
    """
    if file is None:
        return None
    path, place = _absolute(folder, file), section.place_of("caCertificateFile")
    content = _content(path, place=place, report=report)
    if content is None:
        return path
    try:
        ends = authorities_of(content).ends
    except ValueError:
        report.fault(place, f"{path} holds no certificate in PEM form")
        return path
    if ends and max(ends) < datetime.now(UTC):
        _warn(report, place, f"every certificate in {path} has expired, the last one on {max(ends):%Y-%m-%d}; renew it")
    return path


def check_client_tls(agent: AgentSection, *, authorities: str | None, folder: Path, report: Report) -> ClientTls:
    """Return the certificates for TLS connections to an agent's members; report unusable files and useless keys.

    Args:
        agent: the agent as the file gives it.
        authorities: absolute path of the trusted certificates for an agent that names none.
        folder: the folder in which relative paths start.
        report: takes the faults and warnings.
    """
    section, keys = agent.section, agent.section.keys
    certificate, key = check_client_certificate(
        section, keys.client_certificate, keys.client_private_key_file, folder=folder, report=report
    )
    own = check_authorities(section, keys.ca_certificate_file, folder=folder, report=report)
    if not keys.use_tls and "useTLS" not in section.broken:
        for name in ("clientCertificate", "clientPrivateKeyFile", "caCertificateFile"):
            if name in section.entries:
                report.warn(section.entries[name].key, "has no effect without useTLS: true")
    return ClientTls(
        ca_certificate_file=own or authorities, client_certificate=certificate, client_private_key_file=key
    )


def _is_in_store(section: Section[Any], key: str, folder: Path, report: Report) -> bool:
    """Report a certificate in the store of Windows; tell whether it is one."""
    name = section.entries[key].node.value if key in section.entries else ""
    if not is_in_certificate_store(name) or seems_to_exist(folder / name):
        return False
    report.fault(section.place_of(key), "names a certificate in the store of Windows; write the path of a PEM file")
    return True


def _absolute(folder: Path, name: str) -> str:
    """Return the absolute path of a file, whose name may have the form of Windows."""
    paths = [absolute(folder / path) for path in (name, name_on_linux(name))]
    return next((path for path in paths if seems_to_exist(path)), paths[0])


def _content(file: str, *, place: Place, report: Report, is_secret: bool = False) -> bytes | None:
    rules = PRIVATE_KEY if is_secret else UNCHECKED
    read = read_private_file(file, rules, Need.MAY_BE_UNREACHABLE, place=place, report=report, max_bytes=MAX_BYTES + 1)
    if read is None:
        return None
    if len(read.content) > MAX_BYTES:
        report.fault(place, f"{file} is larger than {MAX_BYTES >> 20} MiB; name a file of certificates or keys")
        return None
    return read.content


def _check_pair(certificate: str, key: str | None, *, places: tuple[Place, Place], report: Report) -> None:
    """Report the faults of a certificate and its key. Without a key file, the certificate's file holds the key."""
    place, key_place = places
    chain = _content(certificate, place=place, report=report, is_secret=key is None)
    secret = chain if key is None else _content(key, place=key_place, report=report, is_secret=True)
    if chain is None or secret is None:
        return
    try:
        leaf = identity_of(chain, secret).certificate
    except UnusablePemError as error:
        is_keys = error.fault in {PemFault.NO_KEY, PemFault.OTHER_KEY}
        report.fault(key_place if is_keys else place, _fault_message(error.fault, certificate, key))
        return
    if not may_sign(leaf):
        what = "peers with gRPC's own library refuse it, because its keyUsage lacks digitalSignature"
        _warn(report, place, f"{certificate}: {what}; reissue it with that")
    _warn_of_time(certificate, leaf, place=place, report=report)


def _fault_message(fault: PemFault, certificate: str, key: str | None) -> str:
    match fault:
        case PemFault.NO_CERTIFICATE:
            return f"{certificate} is not a certificate chain in PEM form"
        case PemFault.UNUSABLE_KIND:
            return f"gRPC cannot use {certificate}; it supports {USABLE_KINDS}"
        case PemFault.NOT_FOR_SIGNING:
            return f"gRPC cannot use {certificate}: its keyUsage lacks digitalSignature; reissue it with that"
        case PemFault.NO_KEY if key is None:
            remedy = "add one without a password, or name its file in clientPrivateKeyFile"
            return f"{certificate} holds no private key, or only one with a password; {remedy}"
        case PemFault.NO_KEY:
            return f"{key} holds no private key in PEM form, or only one with a password"
        case PemFault.OTHER_KEY if key is None:
            return f"the private key in {certificate} does not belong to its first certificate; put that one first"
        case PemFault.OTHER_KEY:
            return f"{key} does not belong to {certificate}"
        case _:
            assert_never(fault)


def _warn_of_time(file: str, leaf: x509.Certificate, *, place: Place, report: Report) -> None:
    now = datetime.now(UTC)
    if now > leaf.not_valid_after_utc:
        _warn(report, place, f"{file} has expired on {leaf.not_valid_after_utc:%Y-%m-%d}; renew it")
    elif now < leaf.not_valid_before_utc:
        _warn(report, place, f"{file} is not valid before {leaf.not_valid_before_utc:%Y-%m-%d}")


def _warn(report: Report, place: Place, message: str) -> None:
    report.warn(place, one_line(message))
