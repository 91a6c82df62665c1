"""`quaestor version`: the versions of quaestor, Python and the libraries."""

from __future__ import annotations

import platform
from dataclasses import dataclass
from importlib import metadata

import click

from quaestor_actors.cli.drawing.listing import SCHEMA_VERSION, Column, ShownList
from quaestor_actors.cli.drawing.output import Output, output_options_of_constants

_PACKAGES = (
    ("quaestor", "quaestor-actors"),
    ("grpc", "grpcio"),
    ("protobuf", "protobuf"),
    ("thespian", "thespian"),
    ("etcd client", "etcd-sdk-python"),
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Part:
    """Quaestor, Python or a library."""

    name: str
    version: str | None
    """None: it is not installed."""


_COLUMNS: tuple[Column[Part], ...] = (
    Column(title="PART", text=lambda one: one.name),
    Column(title="VERSION", text=lambda one: one.version or "not installed", exact=lambda one: one.version or ""),
)


def _version(package: str) -> str | None:
    try:
        return metadata.version(package)
    except metadata.PackageNotFoundError:
        # The etcd client is an optional dependency.
        return None


def version_listing() -> ShownList[Part]:
    """Return the versions: first quaestor, then Python, then the libraries."""
    first, *others = (Part(name=name, version=_version(package)) for name, package in _PACKAGES)
    parts = (first, Part(name="python", version=platform.python_version()), *others)
    versions = {part.name.replace(" ", "_"): part.version for part in parts}
    return ShownList(columns=_COLUMNS, rows=parts, document={"schemaVersion": SCHEMA_VERSION, "versions": versions})


@click.command
@output_options_of_constants
def version(output: Output) -> None:
    """Show the versions of quaestor, Python and the libraries. Include them in bug reports.

    Example: quaestor version -o json
    """
    output.show(version_listing)
