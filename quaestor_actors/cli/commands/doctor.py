"""`quaestor doctor`: problems with the clusters of this machine, with place and remedy."""

from __future__ import annotations

import os
import shlex
from collections.abc import Iterator
from dataclasses import asdict
from functools import partial
from pathlib import Path

import click

from quaestor_actors.adapters.machine import kernel
from quaestor_actors.adapters.records import runtime_directory
from quaestor_actors.cli.options import config_option, host_option
from quaestor_actors.cli.terminal.output_options import Output, output_options_of_constants
from quaestor_actors.core.diagnosis.problems import Finding, Severity
from quaestor_actors.errors import ConfigError
from quaestor_actors.operations.exit_codes import ExitCode
from quaestor_actors.operations.queries.configuration import Reader, Reading, as_launched, read_leading
from quaestor_actors.operations.views.listing import SCHEMA_VERSION, Colour, Column, Piece, ShownList

_MISSING = "not found in"
"""A part of the error if there is no configuration."""

_COLOURS = {Severity.ERROR: Colour.RED, Severity.WARNING: Colour.YELLOW}

_COLUMNS: tuple[Column[Finding], ...] = (
    Column(title="SEVERITY", text=lambda one: one.severity.value, colour=lambda one: _COLOURS[one.severity]),
    Column(title="CHECK", text=lambda one: one.check),
    Column(title="WHAT", text=lambda one: one.what, takes_rest=True),
    Column(title="WHERE", text=lambda one: one.where),
    Column(title="REMEDY", text=lambda one: one.remedy),
)


@click.command
@config_option
@host_option
@output_options_of_constants
def doctor(config_directory: Path | None, host: str | None, output: Output) -> int:
    """Find problems with the clusters on this machine. Change nothing.

    Each finding says what is wrong, where, and how to fix it. The command looks for leftovers of killed clusters,
    clusters that do not answer, outdated libraries, and problems in the groups that local services have joined. With a
    configuration it also checks ports, secrets, etcd, clocks and limits. It exits with 3 if it finds a problem.

    Example: quaestor doctor -c conf
    """
    shown = output.show(lambda: _look(config_directory, host))
    return ExitCode.NOT_HEALTHY if shown.rows else ExitCode.OK


def _look(directory: Path | None, host: str | None) -> ShownList[Finding]:
    # These two come first, because they fork: nothing here may have started a thread before.
    if (refusal := kernel.find_refused_call()) is not None:
        found = Finding(
            check="kernel", severity=Severity.ERROR, what=refusal, where="this machine", remedy=kernel.NEEDS
        )
        return doctor_listing([found], notes=("nothing else was checked",))
    reading, fault = _read(directory, host)
    from quaestor_actors.cli.doctor.clusters import of_clusters
    from quaestor_actors.cli.doctor.etcd_program import check_etcd_programs
    from quaestor_actors.cli.doctor.installation import of_installation, of_running_code
    from quaestor_actors.cli.doctor.peers import of_peers

    base = runtime_directory.base_directory(os.environ)
    # Clusters of a login, and those that cron or `su` have started, are in different folders.
    others = [
        each for each in runtime_directory.other_base_directories(os.environ) if os.access(each, os.R_OK | os.X_OK)
    ]
    findings = [*of_installation(), *(found for each in (base, *others) for found in of_clusters(each)), *of_peers()]
    findings += (found for each in (base, *others) for found in of_running_code(each))
    notes: tuple[str, ...] = ()
    if fault is not None:
        findings.append(fault)
    elif reading is None:
        notes = ("no configuration found, so ports, secrets, etcd and limits were not checked: use -c DIR",)
    else:
        from quaestor_actors.cli.doctor.configuration import of_configuration

        findings += of_configuration(reading.spec, base)
    programs = list(check_etcd_programs(None if reading is None else reading.spec))
    findings += (each for each in programs if isinstance(each, Finding))
    notes += tuple(each for each in programs if isinstance(each, str))
    # Groups may use the etcd of the configuration.
    return doctor_listing(list(dict.fromkeys(findings)), notes=notes)


def _read(directory: Path | None, host: str | None) -> tuple[Reading | None, Finding | None]:
    try:
        return Reader(partial(as_launched, partial(read_leading, host=host)), directory).result(), None
    except ConfigError as error:
        if _MISSING not in str(error):
            first = str(error).splitlines()[0]
            options = (*(("-c", str(directory)) if directory else ()), *(("--host", host) if host else ()))
            remedy = f"{shlex.join(('quaestor', 'check', *options))} lists all its errors"
            where = "the configuration" if directory is None else str(directory)
            found = Finding(check="configuration", severity=Severity.ERROR, what=first, where=where, remedy=remedy)
            return None, found
        if directory is not None:
            raise
    return None, None


def doctor_listing(findings: list[Finding], *, notes: tuple[str, ...] = ()) -> ShownList[Finding]:
    """Return the problems, the worst first."""
    rows = sorted(findings, key=lambda one: list(Severity).index(one.severity))
    return ShownList(
        columns=_COLUMNS,
        rows=rows,
        document={
            "schemaVersion": SCHEMA_VERSION,
            "findings": [{**asdict(one), "severity": one.severity.value} for one in rows],
        },
        drawing=tuple(line for one in rows for line in _drawn(one)),
        notes=(*notes, *(() if rows else ("nothing is wrong",))),
    )


def _drawn(one: Finding) -> Iterator[tuple[Piece, ...]]:
    yield (one.severity.value, _COLOURS[one.severity]), (f": {one.what}", None)
    yield ((f"  where   {one.where}", None),)
    yield ((f"  remedy  {one.remedy}", None),)
