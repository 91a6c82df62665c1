"""Checks the certificates that etcd reads itself, because its parser is stricter than ours."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Final

from quaestor_actors.config.checks.certificate import MAX_PEM_BYTES
from quaestor_actors.core.etcd.agent import read_etcd_flags
from quaestor_actors.util.directory_names import find_current_directory
from quaestor_actors.util.pem import (
    PemProblem,
    UnusablePemError,
    is_strict_pem,
    parse_ca_bundle,
    parse_certificate_with_key,
)
from quaestor_actors.util.secret_file import ALLOW_ALL_FLAWS_RULES, load_secret

if TYPE_CHECKING:
    from collections.abc import Iterator

    from quaestor_actors.config.yaml.report import ConfigReport, PlaceInFile
    from quaestor_actors.core.spec import AgentSpec

_PAIRED_FLAGS: Final = (("cert-file", "key-file"), ("peer-cert-file", "peer-key-file"))
_CA_FLAGS: Final = ("trusted-ca-file", "peer-trusted-ca-file")

_MESSAGES: Final = {
    PemProblem.NO_CERTIFICATE: "holds no certificate in PEM form",
    PemProblem.NO_KEY: "holds no private key in PEM form without a password",
    PemProblem.OTHER_KEY: "does not belong to the certificate beside it",
}
"""Only these problems matter to etcd, which supports more kinds of keys than gRPC."""


def check_etcd_certificates(spec: AgentSpec, place: PlaceInFile, report: ConfigReport) -> None:
    """Report the certificate and key files in etcd's arguments that would keep it from starting."""
    flags = read_etcd_flags(spec)
    directory = report.follow_links(spec.working_directory or str(find_current_directory()))
    real = {flag: report.follow_links(value) for flag, value in flags.items()}
    for flag, problem in _find_unusable(real, directory=directory):
        report.add_lack(place, f"{flags[flag]} of --{flag} {problem}")


def _find_unusable(flags: dict[str, str], *, directory: str) -> Iterator[tuple[str, str]]:
    """Yield each etcd flag that names an unusable certificate or key file, with the reason."""
    contents = {}
    for flag in (*_CA_FLAGS, *(flag for pair in _PAIRED_FLAGS for flag in pair)):
        content = _read_pem(Path(directory, flags[flag])) if flag in flags else None
        if content is not None and is_strict_pem(content):
            contents[flag] = content
        elif content is not None:
            yield flag, "cannot be read by etcd; save it as UTF-8, with nothing before -----BEGIN and -----END"
    for certificate, key in _PAIRED_FLAGS:
        if certificate in contents and key in contents:
            try:
                parse_certificate_with_key(contents[certificate], contents[key])
            except UnusablePemError as error:
                if error.problem in _MESSAGES:
                    yield certificate if error.problem is PemProblem.NO_CERTIFICATE else key, _MESSAGES[error.problem]
    for flag in contents.keys() & set(_CA_FLAGS):
        try:
            parse_ca_bundle(contents[flag])
        except ValueError:
            yield flag, _MESSAGES[PemProblem.NO_CERTIFICATE]


def _read_pem(file: Path) -> bytes | None:
    """Return None if the file is missing, or only etcd's user may read it."""
    try:
        return load_secret(file, ALLOW_ALL_FLAWS_RULES, max_bytes=MAX_PEM_BYTES)
    except OSError:
        return None
