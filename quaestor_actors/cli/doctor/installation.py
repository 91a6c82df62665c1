"""The checks of `quaestor doctor` for the installed package and its libraries."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from importlib import metadata
from pathlib import Path

import quaestor_actors
from quaestor_actors.core.diagnosis.problems import Finding, Severity
from quaestor_actors.core.diagnosis.versions import check_package_version
from quaestor_actors.operations.queries.restart_due import (
    CODE_REPLACED_MESSAGE,
    describe_how_to_restart,
    needs_restart_after_upgrade,
)
from quaestor_actors.transport.running_clusters import list_running_clusters
from quaestor_actors.util.installation import format_install_command

_REQUIRED_VERSION_PATTERNS = (
    ("grpcio", r"GRPC_GENERATED_VERSION = '(\d+)\.(\d+)\.(\d+)"),
    ("protobuf", r"Domain\.PUBLIC,\s+(\d+),\s+(\d+),\s+(\d+),"),
)
"""Pairs of a library and the pattern that finds its minimum version in the generated gRPC code."""


def check_installation() -> Iterator[Finding]:
    """Yield a finding for each library that is too old for the generated gRPC code.

    That code would refuse to be imported.
    """
    rpc = Path(quaestor_actors.__file__).parent / "rpc"
    for package, pattern in _REQUIRED_VERSION_PATTERNS:
        for file in sorted(rpc.glob("*_pb2*.py")):
            if (needed := re.search(pattern, file.read_text(encoding="utf-8"))) is None:
                continue
            try:
                installed = metadata.version(package)
            except metadata.PackageNotFoundError:
                installed = None
            numbers = tuple(map(int, needed.groups()))
            found = check_package_version(
                package, installed=installed, needed=numbers, where=str(rpc), format_command=format_install_command
            )
            if found is not None:
                yield found
                break


def check_running_code(base: Path) -> Iterator[Finding]:
    """Yield a finding for each cluster in `base` whose package was replaced while it runs."""
    # `check_clusters` reports a directory that cannot be read.
    for directory in list_running_clusters(base) if os.access(base, os.R_OK | os.X_OK) else ():
        if needs_restart_after_upgrade(directory):
            yield Finding(
                check="restart",
                severity=Severity.WARNING,
                what=f"a restart of {directory.name} is due: {CODE_REPLACED_MESSAGE}",
                where=str(directory),
                remedy=describe_how_to_restart(directory),
            )
