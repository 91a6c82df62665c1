"""The place of the configuration that `init` or `import` writes."""

from __future__ import annotations

import shlex
from pathlib import Path

import click

from quaestor_actors.errors import ConflictError
from quaestor_actors.util.directory_names import current_folder, stable_name

directory_option = click.option(
    "-c",
    "--configDir",
    "--config-dir",
    "directory",
    type=click.Path(path_type=Path, file_okay=False),
    default=Path(),
    metavar="DIR",
    help="Directory for the new file. Default: the current directory.",
)

force_option = click.option("--force", is_flag=True, help="Replace an existing configuration.")


def new_file_in(directory: Path, *, force: bool) -> Path:
    """Return the absolute path of the file to write.

    Raises:
        ConflictError: the folder has a configuration, and `force` is not set.
    """
    # Only these verbs need the package of the configuration, and only when they run.
    from quaestor_actors.config import CLUSTER_FILE
    from quaestor_actors.config.locate import FILE_OF_BOTH, configuration_file, spellings

    folder = stable_name(directory)
    file = configuration_file(folder, CLUSTER_FILE)
    there = [*spellings(folder, CLUSTER_FILE), *spellings(folder, FILE_OF_BOTH)]
    if there and not force:
        raise ConflictError(f"{directory / there[0].name} is there already; nothing was written (--force replaces it)")
    return file


def option_for(directory: Path) -> str:
    """Return the words by which the next command finds a folder, after a space; empty for the current folder."""
    return "" if stable_name(directory) == current_folder() else f" -c {shlex.quote(str(directory))}"
