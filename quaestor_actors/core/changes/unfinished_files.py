"""Detects configuration files that a generator has left open, empty or missing, probably only for a while."""

from __future__ import annotations

from pathlib import PurePosixPath
from typing import Final

from quaestor_actors.core.configuration import LOAD_BALANCER_FILE, Configuration, matches_glob, normalize_file_name

FILE_REMOVAL_GRACE_S: Final = 10.0
"""So long a file must be missing before it counts as removed."""


def find_emptied_file(before: Configuration, now: Configuration) -> str | None:
    had = before.contents_with_env_files
    return next(
        (file for file, text in now.contents_with_env_files.items() if not text.strip() and had.get(file, b"").strip()),
        None,
    )


def find_removed_files(before: Configuration, now: Configuration, *, has_balancer: bool) -> tuple[str, ...]:
    """Return the configuration files that have disappeared, although they would still be read.

    If a link now points to a new release, none is returned: a release counts as complete.

    The file of the built-in balancer is read only if the cluster has that.
    """
    if now.links != before.links or now.is_equivalent_to(before):
        return ()
    return tuple(
        file
        for file in before.files
        if file not in now.files
        and ((has_balancer and _is_balancer_file(file)) or any(matches_glob(file, each) for each in now.watched))
    )


def _is_balancer_file(file: str) -> bool:
    return normalize_file_name(PurePosixPath(file).name) == LOAD_BALANCER_FILE


def describe_open_file(file: str) -> str:
    return f"{file}: is being written; it is not used until its writer has closed it"


def describe_emptied_file(file: str) -> str:
    return f"{file}: has become empty; write it again, or run `quaestor apply` if it is meant to be empty"


def describe_removed_file(file: str) -> str:
    return f"{file}: was removed a moment ago; that counts after {FILE_REMOVAL_GRACE_S:g} s, or at `quaestor apply`"
