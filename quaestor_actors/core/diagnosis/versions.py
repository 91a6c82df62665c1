"""Warns of packages that are too old, and of the known bugs in a version of etcd."""

from __future__ import annotations

from collections.abc import Callable

from quaestor_actors.core.diagnosis.problems import Finding, Severity
from quaestor_actors.core.etcd import known_bugs
from quaestor_actors.core.etcd.advice import ETCD_RELEASES_URL

_ETCD_BUGS = (
    (
        "a leader whose disk has hung ends leases that are kept alive, so floating members may run twice for a moment",
        known_bugs.LEASE_EXPIRY_BUG,
    ),
    ("a single server that is killed may forget what it has just confirmed", known_bugs.EARLY_ACK_BUG),
    ("a server that is killed may forget a change, and then differs from the others", known_bugs.LOST_WRITE_BUG),
)


def check_package_version(
    package: str, *, installed: str | None, needed: tuple[int, ...], where: str, format_command: Callable[[str], str]
) -> Finding | None:
    """Return a finding if a package is missing or older than the generated code needs, else None.

    `format_command` returns the command line that installs a requirement.
    """
    wanted = ".".join(map(str, needed))
    if installed is not None and known_bugs.parse_version(installed) >= needed:
        return None
    there = "is not installed" if installed is None else f"{installed} is installed"
    return Finding(
        check="versions",
        severity=Severity.ERROR,
        what=f"{package} {there}, and the generated code needs {wanted} or newer",
        where=where,
        remedy=format_command(f"{package}>={wanted}"),
    )


def check_etcd_version(version: str, *, where: str) -> Finding | None:
    numbers = known_bugs.parse_version(version)
    fixed_in = {what: end for what, spans in _ETCD_BUGS for first, end in spans if first <= numbers < end}
    if not numbers or not fixed_in:
        return None
    wanted = ".".join(map(str, max(fixed_in.values())))
    return Finding(
        check="etcd",
        severity=Severity.WARNING,
        what=f"etcd {version} has known bugs: {'; '.join(fixed_in)}",
        where=where,
        remedy=f"run etcd {wanted} or later of the same minor version, from your distribution or {ETCD_RELEASES_URL}; "
        "a cluster takes its etcd from PATH, or from executablePath",
        is_advice=True,
    )


def describe_etcd_data_loss_risk(version: str, *, where: str) -> str:
    """Return a warning with a remedy if this version of etcd may lose data, or "" if it is safe."""
    if not known_bugs.has_bug(known_bugs.LOST_WRITE_BUG, known_bugs.parse_version(version)):
        return ""
    return (
        f"etcd {version} at {where} may lose data when a server is killed: run 3.5.3 or later, or accept that with "
        "state(..., unsafe=True)"
    )
