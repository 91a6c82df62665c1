"""`quaestor doctor`: list the problems of this machine's clusters, with where they are and how to fix them."""

from __future__ import annotations

import os
import shlex
from collections.abc import Iterator
from pathlib import Path

import click

from quaestor_actors.adapters.machine import kernel
from quaestor_actors.adapters.records import runtime_directory
from quaestor_actors.cli.options import add_config_and_cluster_options, host_option
from quaestor_actors.cli.terminal.output_options import OutputOptions, add_static_output_options
from quaestor_actors.core.diagnosis.problems import Finding, Severity
from quaestor_actors.errors import ConfigError, ConfigFaultKind
from quaestor_actors.operations.exit_codes import ExitCode
from quaestor_actors.operations.queries.configuration import ConfigurationReadResult, read_for_command
from quaestor_actors.operations.views.command_documents import DoctorCommandDocument
from quaestor_actors.operations.views.fields import build_document
from quaestor_actors.operations.views.listing import Colour, Column, OutputListing, TextSpan
from quaestor_actors.transport.running_clusters import list_running_clusters

_COLOURS = {Severity.ERROR: Colour.RED, Severity.WARNING: Colour.YELLOW}

_COLUMNS: tuple[Column[Finding], ...] = (
    Column(title="SEVERITY", text=lambda one: one.severity.value, colour=lambda one: _COLOURS[one.severity]),
    Column(title="CHECK", text=lambda one: one.check),
    Column(title="WHAT", text=lambda one: one.what, is_flexible=True),
    Column(title="WHERE", text=lambda one: one.where),
    Column(title="REMEDY", text=lambda one: one.remedy),
)


@click.command
@add_config_and_cluster_options
@host_option
@add_static_output_options
def doctor(config_directory: Path | None, host: str | None, output: OutputOptions) -> int:
    """Find problems with the clusters on this machine. Change nothing.

    Each finding says what is wrong, where, and how to fix it. The command looks for clusters that have died or
    do not answer, their leftovers, outdated libraries, and problems in the groups that local services have joined. With
    a configuration it also checks ports, secrets, etcd, clocks and limits. It exits with 3 if it finds a problem. The
    known bugs of an etcd that works do not count as one.

    Example: quaestor doctor -c conf
    """
    listing = output.show(lambda: _run_checks(config_directory, host))
    return ExitCode.OK if all(each.is_advice for each in listing.rows) else ExitCode.NOT_HEALTHY


def _run_checks(directory: Path | None, host: str | None) -> OutputListing[Finding]:
    # These two come first, because they fork: nothing here may have started a thread before.
    if (refusal := kernel.find_refused_system_call()) is not None:
        found = Finding(
            check="kernel",
            severity=Severity.ERROR,
            what=refusal,
            where="this machine",
            remedy=kernel.KERNEL_REQUIREMENT_MESSAGE,
        )
        return build_doctor_listing([found], remarks=("nothing else was checked",))
    reading, config_finding = _try_read(directory, host)
    from quaestor_actors.cli.doctor.clusters import check_clusters, check_dead_clusters
    from quaestor_actors.cli.doctor.installation import check_etcd_programs, check_installation, check_running_code
    from quaestor_actors.cli.doctor.peers import check_peers

    base = runtime_directory.find_runtime_base_directory(os.environ)
    # Clusters of a login session, and those that cron or `su` have started, are in different directories.
    others = [each for each in runtime_directory.list_other_bases(os.environ) if os.access(each, os.R_OK | os.X_OK)]
    findings = [
        *check_installation(),
        *(found for each in (base, *others) for found in check_clusters(each)),
        *check_peers(),
    ]
    findings += (found for each in (base, *others) for found in check_running_code(each))
    findings += check_dead_clusters((base, *others), None if reading is None else reading.spec.name)
    remarks: tuple[str, ...] = ()
    if config_finding is not None:
        findings.append(config_finding)
    elif reading is None:
        remarks = ("no configuration found, so ports, secrets, etcd and limits were not checked: use -c DIR",)
    else:
        from quaestor_actors.cli.doctor.configuration import check_configuration

        running = (each for each in (base, *others) if runtime_directory.is_cluster_running(each / reading.spec.name))
        findings += check_configuration(reading.spec, next(running, base))
    programs = list(check_etcd_programs(None if reading is None else reading.spec))
    findings += (each for each in programs if isinstance(each, Finding))
    remarks += tuple(each for each in programs if isinstance(each, str))
    if not findings and not any(map(list_running_clusters, (base, *others))):
        remarks += ("no cluster of yours is running, so no members were checked",)
    # Groups may use the etcd of the configuration.
    return build_doctor_listing(_drop_silent_etcd(list(dict.fromkeys(findings))), remarks=remarks)


def _drop_silent_etcd(findings: list[Finding]) -> list[Finding]:
    """That a host does not answer says it all."""
    silent = {at.rpartition(":")[0] for each in findings if each.check == "members" for at in each.where.split(", ")}
    unreached = (each for each in findings if each.check == "etcd" and each.severity is Severity.ERROR)
    needless = {each for each in unreached if ":" in each.where and each.where.rpartition(":")[0] in silent}
    return [each for each in findings if each not in needless]


def _try_read(directory: Path | None, host: str | None) -> tuple[ConfigurationReadResult | None, Finding | None]:
    try:
        return read_for_command(directory, host=host), None
    except ConfigError as error:
        if not error.has_fault(ConfigFaultKind.NO_FILE):
            first = str(error).splitlines()[0]
            options = (*(("-c", str(directory)) if directory else ()), *(("--host", host) if host else ()))
            remedy = f"{shlex.join(('quaestor', 'check', *options))} lists all its errors"
            where = "the configuration" if directory is None else str(directory)
            return None, Finding(check="configuration", severity=Severity.ERROR, what=first, where=where, remedy=remedy)
        if directory is not None:
            raise
    return None, None


def build_doctor_listing(findings: list[Finding], *, remarks: tuple[str, ...] = ()) -> OutputListing[Finding]:
    rows = sorted(findings, key=lambda one: list(Severity).index(one.severity))
    document = build_document(DoctorCommandDocument, findings=rows)
    return OutputListing(
        columns=_COLUMNS,
        rows=rows,
        document=document,
        lines_instead_of_table=tuple(line for one in rows for line in _render_finding(one)),
        remarks=(*remarks, *(() if rows else ("nothing is wrong",))),
    )


def _render_finding(one: Finding) -> Iterator[tuple[TextSpan, ...]]:
    yield (one.severity.value, _COLOURS[one.severity]), (f": {one.what}", None)
    yield ((f"  where   {one.where}", None),)
    yield ((f"  remedy  {one.remedy}", None),)
