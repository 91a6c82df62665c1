"""`quaestor import`: convert another tool's configuration, list what has no equivalent, and check the result."""

from __future__ import annotations

from pathlib import Path

import click

from quaestor_actors.cli.commands.check import check
from quaestor_actors.cli.new_configuration import (
    choose_new_config_path,
    directory_option,
    force_option,
    format_config_option,
)
from quaestor_actors.errors import OperationError
from quaestor_actors.util.atomic_file import PRIVATE_MODE, write_atomically

SOURCE_TOOLS = ("supervisord", "pm2", "procfile", "process-compose", "systemd", "docker-compose")


@click.command("import")
@directory_option
@click.option(
    "--from",
    "kind",
    type=click.Choice(SOURCE_TOOLS, case_sensitive=False),
    metavar="TOOL",
    help=f"{', '.join(SOURCE_TOOLS)}. Default: detected from the files' names and contents.",
)
@click.option("--name", metavar="NAME", help="Name of the cluster. Default: the name of the project or its directory.")
@click.option("--env", "profile", default="", metavar="NAME", help="For pm2: add the variables of env_NAME.")
@force_option
@click.argument("files", nargs=-1, required=True, type=click.Path(path_type=Path, readable=False), metavar="FILE...")
def import_(
    files: tuple[Path, ...], *, directory: Path, kind: str | None, name: str | None, profile: str, force: bool
) -> None:
    """Write a configuration from the files of supervisord, pm2, foreman, process-compose, systemd or docker-compose.

    The command keeps the comments, and lists each setting that has no equivalent. Then it runs `quaestor check`, and
    exits with the same code. It runs nothing from the files. FILE may be a directory.

    Example: quaestor import /etc/supervisor/supervisord.conf -c /etc/quaestor
    """
    # Only this command needs these packages, and only when it runs.
    from quaestor_actors.config.keys.value_rules import find_name_error
    from quaestor_actors.importing.agents import sanitize_name
    from quaestor_actors.importing.kinds import import_configuration
    from quaestor_actors.importing.warning_report import format_warning_report
    from quaestor_actors.importing.writing import render_configuration

    if name is not None and (problem := find_name_error(name)):
        raise click.BadParameter(problem, param_hint="--name")
    file = choose_new_config_path(directory, force=force)
    absolute_directory = file.parent
    found = import_configuration(files, kind=kind, profile=profile, directory=absolute_directory)
    name = name or sanitize_name(found.name) or "cluster"
    is_private = found.is_private
    _write(file, render_configuration(found, name=name, directory=absolute_directory), is_private=is_private)
    counts = (
        f"{_format_count(len(found.agents), 'agent')} from {_format_count(found.program_count, 'program')} of "
        f"{found.source_tool_name}"
    )
    privacy = "; only you may read it, because its source files are not public" if is_private else ""
    click.echo(f"wrote {directory / file.name}: {counts}{privacy}")
    if lines := list(format_warning_report(found)):
        click.echo("\n".join(["", "Left out, or different here (the file has the same notes):", *lines, ""]))
    where = format_config_option(directory)
    click.echo(f"quaestor check{where}:")
    click.get_current_context().invoke(check, config_directory=directory, host=None)
    click.echo(
        f"next: stop the programs in {found.source_tool_name}; then `quaestor cluster{where}` runs them", err=True
    )


def _format_count(number: int, noun: str) -> str:
    return f"{number} {noun}{'' if number == 1 else 's'}"


def _write(file: Path, text: str, *, is_private: bool) -> None:
    """The write is atomic, because a running cluster may be watching the file."""
    try:
        file.parent.mkdir(parents=True, exist_ok=True)
        write_atomically(file, text, mode=PRIVATE_MODE if is_private else None)
    except OSError as error:
        raise OperationError(f"cannot write {file}: {error.strerror}; name another directory with -c") from error
