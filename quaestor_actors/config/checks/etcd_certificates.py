"""Checks the certificates that etcd reads itself, because its parser is stricter than ours."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Final

from quaestor_actors.config.checks.certificate import MAX_BYTES
from quaestor_actors.core.etcd.agent import read_flags
from quaestor_actors.util.directory_names import current_folder
from quaestor_actors.util.pem import PemFault, UnusablePemError, authorities_of, has_strict_form, identity_of
from quaestor_actors.util.secret_file import UNCHECKED, load_secret

if TYPE_CHECKING:
    from collections.abc import Iterator

    from quaestor_actors.config.yaml.report import Place, Report
    from quaestor_actors.core.spec import AgentSpec

_PAIRS: Final = (("cert-file", "key-file"), ("peer-cert-file", "peer-key-file"))
_AUTHORITIES: Final = ("trusted-ca-file", "peer-trusted-ca-file")

_PROBLEMS: Final = {
    PemFault.NO_CERTIFICATE: "holds no certificate in PEM form",
    PemFault.NO_KEY: "holds no private key in PEM form without a password",
    PemFault.OTHER_KEY: "does not belong to the certificate beside it",
}
"""The faults that matter to etcd, which supports more kinds of keys than gRPC."""


def check_etcd_certificates(spec: AgentSpec, place: Place, report: Report) -> None:
    """Report files among etcd's arguments that would keep it from starting.

    Args:
        spec: the specification of the agent, with its arguments and its environment.
        place: the place of the arguments in the file.
        report: takes the faults.
    """
    flags = read_flags(spec)
    for flag, problem in _problems(flags, folder=spec.working_directory or str(current_folder())):
        report.lack(place, f"{flags[flag]} of --{flag} {problem}")


def _problems(flags: dict[str, str], *, folder: str) -> Iterator[tuple[str, str]]:
    """Yield the flags whose files etcd cannot use, each with the reason."""
    contents = {}
    for flag in (*_AUTHORITIES, *(flag for pair in _PAIRS for flag in pair)):
        content = _content(Path(folder, flags[flag])) if flag in flags else None
        if content is not None and has_strict_form(content):
            contents[flag] = content
        elif content is not None:
            yield (
                flag,
                "cannot be read by etcd; save it as UTF-8, with nothing before -----BEGIN and -----END",
            )
    for certificate, key in _PAIRS:
        if certificate in contents and key in contents:
            try:
                identity_of(contents[certificate], contents[key])
            except UnusablePemError as error:
                if error.fault in _PROBLEMS:
                    yield certificate if error.fault is PemFault.NO_CERTIFICATE else key, _PROBLEMS[error.fault]
    for flag in contents.keys() & set(_AUTHORITIES):
        try:
            authorities_of(contents[flag])
        except ValueError:
            yield flag, _PROBLEMS[PemFault.NO_CERTIFICATE]


def _content(file: Path) -> bytes | None:
    """Return the contents of a file; None: it is missing, or only etcd's own user may read it."""
    try:
        return load_secret(file, UNCHECKED, max_bytes=MAX_BYTES)
    except OSError:
        return None
