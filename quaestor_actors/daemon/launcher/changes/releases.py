"""Finds, checks and installs the files that an operator means: a release, or files that come from another host."""

from __future__ import annotations

import os
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path

from quaestor_actors.actors.messages.configuration import ConfigurationRequest
from quaestor_actors.adapters.records.configuration_files import write_configuration_files
from quaestor_actors.core.changes.request import ChangeOrigin, ChangeRequest
from quaestor_actors.core.configuration import (
    CLUSTER_FILE,
    LOAD_BALANCER_FILE,
    Configuration,
    matches_glob,
    normalize_file_name,
    parse_release_name,
)
from quaestor_actors.core.spec import ClusterSpec
from quaestor_actors.errors import OperationError
from quaestor_actors.util import bounded, paths
from quaestor_actors.util.atomic_file import sync_directory
from quaestor_actors.util.directory_names import follow_links, read_symlinks

_MAIN_FILES = (CLUSTER_FILE, LOAD_BALANCER_FILE)


def locate(folder: Path, release: str) -> Configuration | None:
    """Return a configuration without files whose link leads to a release, or None if the link leads there already.

    Raises:
        OperationError: this host lacks the release, or cannot move its link.
    """
    here, name = Configuration(files={}, folder=str(folder), links=read_symlinks(folder)), parse_release_name(release)
    if parse_release_name(here.release) == name:
        return None
    if not (name and here.release_link):
        how = f"through the link {here.release_link}" if here.release_link else f"from {folder}, without a link"
        raise OperationError(f"it was started {how}, unlike the others; start all hosts in the same way")
    link, target = Path(here.release_link), Path(here.links[here.release_link]).parent / name
    if name == os.pardir or target.name != name or not paths.is_directory(target):
        raise OperationError(f"it lacks the directory {target}; copy the release there")
    if not os.access(link.parent, os.W_OK):
        raise OperationError(f"the cluster's user cannot write in {link.parent}; point {link} at {target} yourself")
    return replace(here, links={**here.links, here.release_link: str(target)})


def place(
    carried: tuple[tuple[str, bytes], ...], own: tuple[Path, ...], release: Configuration | None
) -> Configuration:
    """Return the configuration that this host would have with the files of another. Nothing is written.

    `own` are this host's files, the leading one first, and some may not exist. `release` comes from `locate`.

    Raises:
        OperationError: a name is not that of a configuration file.
    """
    folder = own[0].parent
    links = read_symlinks(folder) if release is None else release.links
    real = Path(follow_links(str(folder), links))
    files = bounded.read_with_timeout(own[0], _merge_files, carried, tuple(real / file.name for file in own))
    contents = {str(folder / file.relative_to(real)): content for file, content in files.items()}
    return Configuration(files=contents, folder=str(folder), links=links)


def _merge_files(carried: tuple[tuple[str, bytes], ...], own: tuple[Path, ...]) -> dict[Path, bytes]:
    """Return the contents by path of the received files and of this host's others, the main file first."""
    contents = {normalize_file_name(name): each for name, each in carried if normalize_file_name(name) in _MAIN_FILES}
    included = {name: each for name, each in carried if normalize_file_name(name) not in _MAIN_FILES}
    there = {normalize_file_name(file.name): file for file in reversed(own) if file.exists()}
    invalid = [path for path in included if path.startswith("/") or {"", ".", ".."} & {*path.split("/")}]
    if invalid or normalize_file_name(own[0].name) not in _MAIN_FILES:
        raise OperationError(_refuse_file((*invalid, own[0].name)[0]))
    places = {name: there.get(name, own[0].parent / name) for name in _MAIN_FILES if name in contents or name in there}
    try:
        placed = {file: contents[name] if name in contents else file.read_bytes() for name, file in places.items()}
    except OSError as error:
        raise OperationError(f"{error.filename} cannot be read: {error.strerror}") from error
    return placed | {own[0].parent / name: content for name, content in included.items()}


def check(wanted: ConfigurationRequest, request: ChangeRequest, spec: ClusterSpec, running: ClusterSpec) -> str:
    """Return why the configuration that was read is not the one that an operator means, or an empty string."""
    if (read := spec.origin) is None:
        return ""
    if request.origin is ChangeOrigin.ROLLBACK and running.has_other_hosts and not spec.hosts:
        return (
            "that configuration has no hosts; copy what you need from `quaestor history NUMBER --files`, and apply it"
        )
    # A cluster bears with the lack of a program that it runs already. But in another release, it is another program.
    for lack in spec.lacks if wanted.release and running.origin and running.origin.links != read.links else ():
        if (in_release := follow_links(lack, read.links)) != lack:
            return in_release
    if wanted.files and request.configuration is not None:
        return _check_carried(request.configuration.files, read)
    if wanted.release in {"", read.release}:
        return ""
    folder = follow_links(read.folder, read.links)
    return f"its files in {folder} have other settings than release {wanted.release}; copy them there, or use --carry"


def _check_carried(placed: Mapping[str, bytes], read: Configuration) -> str:
    """Return why carried files give this host another configuration than the sender has, or an empty string."""
    for name, path in read.paths_by_name.items():
        if name != path and path not in placed:
            # It may have the agents that somebody needs here, so only a person removes it.
            return f"it includes {path}, which the carried files lack; remove it there, or add it to them"
        if normalize_file_name(name) not in _MAIN_FILES and not any(matches_glob(path, each) for each in read.watched):
            return _refuse_file(name)
    return ""


def _refuse_file(name: str) -> str:
    return f"only {', '.join(_MAIN_FILES)} and the files that they include come from another host, not {name}"


def install(new: Configuration) -> None:
    """Write any carried files into their release, and only then point the link at it."""
    if files := {Path(follow_links(name, new.links)): each for name, each in new.files.items()}:
        write_configuration_files(files)
    if new.release_link:
        _point_link(new)


def _point_link(configuration: Configuration) -> None:
    """Point the link at a configuration's release in one step. A relative link stays relative."""
    link = Path(configuration.release_link)
    target, new = configuration.links[str(link)], link.with_name(f".{link.name}.new")
    if os.path.realpath(link) != target:
        new.unlink(missing_ok=True)
        new.symlink_to(target if link.readlink().is_absolute() else os.path.relpath(target, link.parent.resolve()))
        new.replace(link)
        sync_directory(link.parent)
