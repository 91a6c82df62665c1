"""States of configuration files that a generator leaves for a while, and that are probably not the user's intent."""

from __future__ import annotations

from pathlib import PurePosixPath
from typing import Final

from quaestor_actors.core.configuration import LOAD_BALANCER_FILE, Configuration, matches, usual_name

REMOVAL_WAIT_S: Final = 10.0
"""How long a file must stay away before it counts as removed."""


def find_emptied(before: Configuration, now: Configuration) -> str | None:
    """Return a file that had content, and is empty now; None: there is none."""
    had = before.contents
    return next((file for file, text in now.contents.items() if not text.strip() and had.get(file, b"").strip()), None)


def find_removed(before: Configuration, now: Configuration, *, has_balancer: bool) -> tuple[str, ...]:
    """Return the files that were not found, although they would still be read. A new release is complete as it is.

    Args:
        before: the configuration in force.
        now: that of the files.
        has_balancer: it has the built-in balancer, whose file is read if there is one.
    """
    if now.links != before.links or now.is_like(before):
        return ()
    return tuple(
        file
        for file in before.files
        if file not in now.files
        and ((has_balancer and _is_of_balancer(file)) or any(matches(file, each) for each in now.watched))
    )


def _is_of_balancer(file: str) -> bool:
    return usual_name(PurePosixPath(file).name) == LOAD_BALANCER_FILE


def describe_open(file: str) -> str:
    """Return why a file that is being written is not used."""
    return f"{file}: is being written; it is not used until its writer has closed it"


def describe_emptied(file: str) -> str:
    """Return why a file that has become empty is not used."""
    return f"{file}: has become empty; write it again, or run `quaestor apply` if it is meant to be empty"


def describe_removed(file: str) -> str:
    """Return why the removal of a file does not count yet."""
    return f"{file}: was removed a moment ago; that counts after {REMOVAL_WAIT_S:g} s, or at `quaestor apply`"
