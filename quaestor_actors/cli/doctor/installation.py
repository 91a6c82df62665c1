"""Problems with the installed package and its libraries."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from importlib import metadata
from pathlib import Path

import quaestor_actors
from quaestor_actors.core.diagnosis.problems import Finding, Severity, of_version
from quaestor_actors.operations.queries.restart_due import REPLACED, describe_restart, is_restart_due
from quaestor_actors.transport.running_clusters import running_in

_NEEDED = (
    ("grpcio", r"GRPC_GENERATED_VERSION = '(\d+)\.(\d+)\.(\d+)"),
    ("protobuf", r"Domain\.PUBLIC,\s+(\d+),\s+(\d+),\s+(\d+),"),
)
"""The package, and where the generated code names the version that it needs."""


def of_installation() -> Iterator[Finding]:
    """Yield the libraries that are too old for the generated code, which would refuse to be imported."""
    rpc = Path(quaestor_actors.__file__).parent / "rpc"
    for package, pattern in _NEEDED:
        for file in sorted(rpc.glob("*_pb2*.py")):
            if (needed := re.search(pattern, file.read_text(encoding="utf-8"))) is None:
                continue
            try:
                installed = metadata.version(package)
            except metadata.PackageNotFoundError:
                installed = None
            numbers = tuple(map(int, needed.groups()))
            if (found := of_version(package, installed=installed, needed=numbers, where=str(rpc))) is not None:
                yield found
                break


def of_running_code(base: Path) -> Iterator[Finding]:
    """Yield the clusters in `base` under which the package was replaced."""
    # `of_clusters` reports a directory that cannot be read.
    for directory in running_in(base) if os.access(base, os.R_OK | os.X_OK) else ():
        if is_restart_due(directory):
            yield Finding(
                check="restart",
                severity=Severity.WARNING,
                what=f"a restart of {directory.name} is due: {REPLACED}",
                where=str(directory),
                remedy=describe_restart(directory),
            )
