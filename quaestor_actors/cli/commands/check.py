"""`quaestor check`: report all errors in the configuration, without starting anything."""

from __future__ import annotations

from pathlib import Path

import click

from quaestor_actors.adapters.machine.kernel import require_system_calls
from quaestor_actors.cli.options import add_config_and_cluster_options, host_option
from quaestor_actors.operations.queries.configuration import read_for_command


@click.command
@add_config_and_cluster_options
@host_option
def check(config_directory: Path | None, host: str | None) -> None:
    """Check the configuration files of a cluster or a standalone balancer. Start nothing.

    The command lists each error with file:line:column, and exits with 2 if there are any. In a cluster with several
    hosts, it checks that this machine has everything that its own host needs.

    Example: quaestor check -c conf
    """
    require_system_calls()
    reading = read_for_command(config_directory, host=host)
    for line in reading.warnings:
        click.echo(line, err=True)
    for file in reading.loaded_file_paths:
        click.echo(f"{file}: ok")
