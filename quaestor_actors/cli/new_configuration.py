"""Chooses where `quaestor init` and `quaestor import` write a new configuration file."""

from __future__ import annotations

import shlex
from pathlib import Path

import click

from quaestor_actors.cli.options import declare_config_directory_option
from quaestor_actors.errors import ConflictError
from quaestor_actors.util.directory_names import find_current_directory, locate_directory

directory_option = declare_config_directory_option(
    "directory",
    type=click.Path(path_type=Path, file_okay=False),
    default=Path(),
    help="Directory for the new file. Default: the current directory.",
)

force_option = click.option("--force", is_flag=True, help="Replace an existing configuration.")


def choose_new_config_path(directory: Path, *, force: bool) -> Path:
    """Return the absolute path of the new file. Without `force`, an existing configuration is a `ConflictError`."""
    # Only these commands need the package of the configuration, and only when they run.
    from quaestor_actors.config import CLUSTER_FILE
    from quaestor_actors.config.locate import LEGACY_COMBINED_FILE, find_files_in_any_spelling, select_config_file

    absolute_directory = locate_directory(directory)
    file = select_config_file(absolute_directory, CLUSTER_FILE)
    there = [
        *find_files_in_any_spelling(absolute_directory, CLUSTER_FILE),
        *find_files_in_any_spelling(absolute_directory, LEGACY_COMBINED_FILE),
    ]
    if there and not force:
        raise ConflictError(f"{directory / there[0].name} is there already; nothing was written (--force replaces it)")
    return file


def format_config_option(directory: Path) -> str:
    """Return the text ` -c DIR` for a command line, or an empty string for the current directory."""
    return "" if locate_directory(directory) == find_current_directory() else f" -c {shlex.quote(str(directory))}"
