"""Finds the directory of a release beside the current one, and points the cluster's link at it."""

from __future__ import annotations

import os
from dataclasses import replace
from pathlib import Path

from quaestor_actors.core.configuration import Configuration, parse_release_name
from quaestor_actors.errors import OperationError
from quaestor_actors.util import paths
from quaestor_actors.util.atomic_file import sync_directory
from quaestor_actors.util.directory_names import read_symlinks


def locate_release(folder: Path, release: str) -> Configuration | None:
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


def point_link(configuration: Configuration) -> None:
    """Point the link at a configuration's release in one step. A relative link stays relative."""
    link = Path(configuration.release_link)
    target, new = configuration.links[str(link)], link.with_name(f".{link.name}.new")
    if os.path.realpath(link) != target:
        new.unlink(missing_ok=True)
        new.symlink_to(target if link.readlink().is_absolute() else os.path.relpath(target, link.parent.resolve()))
        new.replace(link)
        sync_directory(link.parent)
