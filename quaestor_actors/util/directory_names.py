"""Names of folders that stay valid while a cluster runs, even when a link in them is pointed at another folder."""

from __future__ import annotations

import contextlib
import os
import re
import stat
from collections.abc import Iterable, Mapping
from pathlib import Path

from quaestor_actors.util import bounded, paths
from quaestor_actors.util.bounded import UnresponsiveError

_CURRENT = "the current directory"
"""After `umount -l` it has no path, and even to ask for one waits for its file system."""

_kept: tuple[str, os.stat_result] | None = None


def current_folder() -> Path:
    """Return the current folder under the shell's name for it, which may lead through links.

    Without a name from the shell this is the system's name. A folder that was removed has only the shell's.
    """
    named = os.environ.get("PWD", "")
    is_plain = named.startswith(os.sep) and os.path.normpath(named) == named
    if is_plain and _is_current(named):
        return Path(named)
    try:
        return bounded.read(_CURRENT, Path.cwd)
    except (FileNotFoundError, UnresponsiveError):
        return Path(named if is_plain else os.sep)


def _is_current(named: str) -> bool:
    try:
        return os.path.samestat(paths.stat(named), bounded.read(_CURRENT, os.stat, os.curdir))
    except OSError:
        return False


def stable_name(folder: Path) -> Path:
    """Return a folder's absolute name without `..`; follow only the links that have `..` after them.

    `..` after a link means the folder above the link's target, as for the system.
    """
    path = Path(os.sep)
    for part in (current_folder() / folder).parts[1:]:
        if part != os.pardir:
            path /= part
        elif path.is_symlink():
            path = path.resolve().parent
        else:
            path = path.parent
    return path


def links_in(folder: Path) -> dict[str, str]:
    """Return the links in the path of a folder, the last one first, each with the folder behind it."""
    return bounded.read(folder, _find_links, folder)


def _find_links(folder: Path) -> dict[str, str]:
    return {str(each): os.path.realpath(each) for each in (folder, *folder.parents) if each.is_symlink()}


def still_there(links: Mapping[str, str]) -> dict[str, str]:
    """Return links as they were, and those whose folder is gone as they are."""
    return {link: target if paths.is_folder(target) else paths.real(link) for link, target in links.items()}


def moved_away(links: Iterable[tuple[str, str]]) -> dict[str, str]:
    """Return the links that lead to another folder by now, while the one behind them is still there."""
    return {link: target for link, target in links if paths.real(link) != target and paths.is_folder(target)}


def followed(text: str, links: Mapping[str, str]) -> str:
    """Return a path, or a text with paths, in which each link is replaced by the folder behind it.

    Args:
        text: for example `--config=/srv/shop/current/app.toml`.
        links: as from `links_in`.
    """
    if not links:
        return text
    names = "|".join(map(re.escape, links))
    return re.sub(rf"(?<![\w./-])(?:{names})(?![\w.-])", lambda found: links[found[0]], text)


def release_of(folder: Path, *named: str | None, links: Mapping[str, str]) -> str | None:
    """Return the release of a configuration: the target of the link that leads both to it and to a path that it names.

    None: there is no such link.

    Args:
        folder: the folder of the configuration, from `stable_name`.
        named: absolute paths that the configuration names.
        links: those in `folder`.
    """
    shared = [os.path.commonpath((folder, path)) for path in named if path is not None]
    nearest = max(shared, key=len, default=os.sep)
    real = paths.real(followed(nearest, links))
    return None if real == nearest else real


def folder_of_release(folder: str | None, release: str | None) -> str | None:
    """Return the release behind a folder's links; if it is gone, the folder to which they lead now."""
    return release if release is not None and paths.is_folder(release) else folder


def remember_current_folder(name: Path) -> None:
    """Remember the name of the current folder, so that this process and its forks can find its replacement."""
    global _kept  # noqa: PLW0603 - actors are forked without arguments of ours
    with contextlib.suppress(OSError):
        _kept = str(name), bounded.read(_CURRENT, os.stat, os.curdir)


def replaced_current_folder() -> str | None:
    """Return the remembered name if another folder has it now; None: it is still the same folder, or there is none."""
    if _kept is None:
        return None
    name, own = _kept
    try:
        found = paths.stat(name)
    except OSError:
        # A new process inherits the current one without touching it.
        return None
    return name if stat.S_ISDIR(found.st_mode) and not os.path.samestat(found, own) else None
