"""`quaestor version`: the versions of quaestor, Python, the libraries and etcd."""

from __future__ import annotations

import os
import platform
from importlib import metadata
from typing import TYPE_CHECKING, cast

import click

from quaestor_actors.cli.terminal.output_options import OutputOptions, add_static_output_options
from quaestor_actors.operations.views.listing import SCHEMA_VERSION, Column, OutputListing
from quaestor_actors.util.data_classes import dataclass

if TYPE_CHECKING:
    from quaestor_actors.operations.views.command_documents import Versions, VersionsDocument

_PACKAGES = (
    ("quaestor", "quaestor-actors"),
    ("grpc", "grpcio"),
    ("protobuf", "protobuf"),
    ("thespian", "thespian"),
    ("etcd client", "etcd-sdk-python"),
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Part:
    name: str
    version: str | None
    """None if it is not installed."""


_COLUMNS: tuple[Column[Part], ...] = (
    Column(title="PART", text=lambda one: one.name),
    Column(title="VERSION", text=lambda one: one.version or "not installed", tsv=lambda one: one.version or ""),
)


def _read_version(package: str) -> str | None:
    try:
        return metadata.version(package)
    except metadata.PackageNotFoundError:
        # The etcd client is an optional dependency.
        return None


def _find_etcd_version() -> str | None:
    """Return the version of the etcd that a new cluster or group would get."""
    from quaestor_actors.adapters.etcd.program import select_etcd_program
    from quaestor_actors.core.etcd.choice import EtcdDataDirectory, NoSuitableEtcdError, format_version

    try:
        program = select_etcd_program(EtcdDataDirectory(directory=""), search_path=os.environ.get("PATH", os.defpath))
    except NoSuitableEtcdError:
        return None
    return format_version(program.version) or "unknown"


def build_version_listing() -> OutputListing[Part]:
    first, *others = (Part(name=name, version=_read_version(package)) for name, package in _PACKAGES)
    python = Part(name="python", version=platform.python_version())
    parts = (first, python, *others, Part(name="etcd", version=_find_etcd_version()))
    versions = {part.name.replace(" ", "_"): part.version for part in parts}
    document: VersionsDocument = {"schemaVersion": SCHEMA_VERSION, "versions": cast("Versions", versions)}
    return OutputListing(columns=_COLUMNS, rows=parts, document=document)


@click.command
@add_static_output_options
def version(output: OutputOptions) -> None:
    """Show the versions of quaestor, Python, the libraries and etcd. Include them in bug reports.

    Example: quaestor version -o json
    """
    output.show(build_version_listing)
