"""Resolves directory paths and their symlinks, so that a running cluster keeps its directories.

A deployment may point a symlink such as `current` at a new release. These functions record the original targets, so
that the cluster's paths stay valid.
"""

from __future__ import annotations

import contextlib
import os
import re
import stat
from collections.abc import Iterable, Mapping
from pathlib import Path

from quaestor_actors.util import bounded, paths
from quaestor_actors.util.bounded import UnresponsiveError

_CWD = "the current directory"
"""Its subject in `util.bounded`. After `umount -l` the directory has no path, and even asking for one may hang."""

_remembered_cwd: tuple[str, os.stat_result] | None = None


def find_current_directory() -> Path:
    """Return the current directory as the shell names it in `PWD`, which may lead through symlinks.

    If `PWD` is unset or wrong, return the path that the kernel reports. If the directory was removed, the kernel
    reports none, and `PWD` is returned after all.
    """
    named = os.environ.get("PWD", "")
    is_plain = named.startswith(os.sep) and os.path.normpath(named) == named
    if is_plain and _is_cwd(named):
        return Path(named)
    try:
        return bounded.read_with_timeout(_CWD, Path.cwd)
    except FileNotFoundError, UnresponsiveError:
        return Path(named if is_plain else os.sep)


def _is_cwd(named: str) -> bool:
    try:
        return os.path.samestat(paths.stat(named), bounded.read_with_timeout(_CWD, os.stat, os.curdir))
    except OSError:
        return False


def locate_directory(directory: Path) -> Path:
    """Return a directory's absolute path without `..`, keeping its symlinks where possible.

    Only a symlink that is followed by `..` is resolved, because to the kernel that means the parent of the link's
    target.
    """
    path = Path(os.sep)
    for part in (find_current_directory() / directory).parts[1:]:
        if part != os.pardir:
            path /= part
        elif path.is_symlink():
            path = path.resolve().parent
        else:
            path = path.parent
    return path


def read_symlinks(directory: Path) -> dict[str, str]:
    """Return the symlinks in a directory's path, each with its resolved target, the deepest first."""
    return bounded.read_with_timeout(directory, _find_symlinks, directory)


def _find_symlinks(directory: Path) -> dict[str, str]:
    return {str(each): os.path.realpath(each) for each in (directory, *directory.parents) if each.is_symlink()}


def find_links_to_release(directory: Path, other: Path) -> dict[str, str]:
    """Return what `read_symlinks(directory)` gives once a link is moved so that it leads to `other`.

    The result is empty unless `other` is the same directory in the link's target, or in a sibling of that.
    """
    try:
        links, real = read_symlinks(directory), Path(paths.resolve_symlinks(other))
    except OSError:
        return {}
    for link, target in links.items():
        for release in (real, *real.parents):
            if release.parent == Path(target).parent and release / directory.relative_to(link) == real:
                return links | {link: str(release)}
    return {}


def update_lost_links(links: Mapping[str, str]) -> dict[str, str]:
    """Return the recorded symlink targets, replacing each one that is gone by the current target."""
    return {
        link: target if paths.is_directory(target) else paths.resolve_symlinks(link) for link, target in links.items()
    }


def find_retargeted_links(links: Iterable[tuple[str, str]]) -> dict[str, str]:
    """Return the symlinks whose target has changed, each with its old target if that still exists."""
    return {
        link: target for link, target in links if paths.resolve_symlinks(link) != target and paths.is_directory(target)
    }


def follow_links(text: str, links: Mapping[str, str]) -> str:
    """Replace each of these symlinks by its target, in a path or a text such as `--config=/srv/current/app.toml`."""
    if not links:
        return text
    names = "|".join(map(re.escape, links))
    return re.sub(rf"(?<![\w./-])(?:{names})(?![\w.-])", lambda found: links[found[0]], text)


def find_release_directory(directory: Path, *named: str | None, links: Mapping[str, str]) -> str | None:
    """Return the real directory of the deployed application version that a configuration belongs to.

    That is the target of a symlink, such as `current`, above both the configuration and a path that it names. Without
    such a link, the result is None.

    Args:
        directory: the directory of the configuration, from `locate_directory`.
        named: absolute paths that the configuration names.
        links: those in `directory`.
    """
    shared = [os.path.commonpath((directory, path)) for path in named if path is not None]
    nearest = max(shared, key=len, default=os.sep)
    real = paths.resolve_symlinks(follow_links(nearest, links))
    return None if real == nearest else real


def choose_directory(directory: str | None, release: str | None) -> str | None:
    """Return `release`, the real directory of a deployed version, if it still exists; else `directory`.

    `directory` still contains its symlinks, so it leads to the version that is deployed now.
    """
    return release if release is not None and paths.is_directory(release) else directory


def remember_cwd(name: Path) -> None:
    """Remember the path and the identity of the current directory, to detect when it is replaced.

    This process and its forks can then find its replacement.
    """
    global _remembered_cwd  # noqa: PLW0603 - actors are forked without arguments of ours
    with contextlib.suppress(OSError):
        _remembered_cwd = str(name), bounded.read_with_timeout(_CWD, os.stat, os.curdir)


def find_replaced_cwd() -> str | None:
    """Return the path of the working directory if another directory has replaced it, else None.

    The path is the one that `remember_cwd` has stored.
    """
    if _remembered_cwd is None:
        return None
    name, own = _remembered_cwd
    try:
        found = paths.stat(name)
    except OSError:
        # A new process inherits the current one without touching it.
        return None
    return name if stat.S_ISDIR(found.st_mode) and not os.path.samestat(found, own) else None
