"""Places and checks the configuration files that an operator sends from another host."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

from quaestor_actors.core.configuration import (
    CLUSTER_FILE,
    LOAD_BALANCER_FILE,
    Configuration,
    matches_glob,
    normalize_file_name,
)
from quaestor_actors.errors import OperationError
from quaestor_actors.util import bounded
from quaestor_actors.util.directory_names import read_symlinks, replace_symlinks_with_targets

_TRANSFERABLE_FILES = (CLUSTER_FILE, LOAD_BALANCER_FILE)


def place_received_files(
    carried: tuple[tuple[str, bytes], ...], own: tuple[Path, ...], release: Configuration | None
) -> Configuration:
    """Return the configuration that this host would have with the files of another. Nothing is written to disk.

    Args:
        carried: the files from another host, by name.
        own: the files of this host, the leading one first; some may not exist.
        release: the result of `locate_release`.

    Raises:
        OperationError: a name is not that of a configuration file.
    """
    folder = own[0].parent
    links = read_symlinks(folder) if release is None else release.links
    real = Path(replace_symlinks_with_targets(str(folder), links))
    files = bounded.read_with_timeout(own[0], _merge_files, carried, tuple(real / file.name for file in own))
    contents = {str(folder / file.relative_to(real)): content for file, content in files.items()}
    return Configuration(files=contents, folder=str(folder), links=links)


def _merge_files(carried: tuple[tuple[str, bytes], ...], own: tuple[Path, ...]) -> dict[Path, bytes]:
    """Return the contents by path of the received files and of this host's others, the main file first."""
    contents = {
        normalize_file_name(name): content
        for name, content in carried
        if normalize_file_name(name) in _TRANSFERABLE_FILES
    }
    included = {name: content for name, content in carried if normalize_file_name(name) not in _TRANSFERABLE_FILES}
    there = {normalize_file_name(file.name): file for file in reversed(own) if file.exists()}
    invalid_names = [path for path in included if path.startswith("/") or {"", ".", ".."} & {*path.split("/")}]
    if invalid_names or normalize_file_name(own[0].name) not in _TRANSFERABLE_FILES:
        raise OperationError(_describe_unsupported_file((*invalid_names, own[0].name)[0]))
    places = {
        name: there.get(name, own[0].parent / name) for name in _TRANSFERABLE_FILES if name in contents or name in there
    }
    try:
        placed = {file: contents[name] if name in contents else file.read_bytes() for name, file in places.items()}
    except OSError as error:
        raise OperationError(f"{error.filename} cannot be read: {error.strerror}") from error
    return placed | {own[0].parent / name: content for name, content in included.items()}


def check_received_files(placed: Mapping[str, bytes], read: Configuration) -> str:
    """Return an error if the received files give this host another configuration than the sender has.

    Otherwise the result is empty.
    """
    for name, path in read.paths_by_name.items():
        if name != path and path not in placed:
            # It may have the agents that somebody needs here, so only a person removes it.
            return f"it includes {path}, which the carried files lack; remove it there, or add it to them"
        if normalize_file_name(name) not in _TRANSFERABLE_FILES and not any(
            matches_glob(path, pattern) for pattern in read.watched
        ):
            return _describe_unsupported_file(name)
    return ""


def _describe_unsupported_file(name: str) -> str:
    return f"only {', '.join(_TRANSFERABLE_FILES)} and the files that they include come from another host, not {name}"
