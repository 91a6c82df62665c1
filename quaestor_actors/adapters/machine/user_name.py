"""Finds the name of the user who runs this process or owns a file, to record who did something."""

from __future__ import annotations

import os
import pwd

from quaestor_actors.util import bounded, paths
from quaestor_actors.util.bounded import UnresponsiveError


def find_user_name() -> str:
    """Return the name of the current user; with sudo, that of the user who typed the command."""
    if os.geteuid() == 0 and (sudo_user := os.environ.get("SUDO_USER")):
        return sudo_user
    return _look_up(os.geteuid())


def find_owner_name(file: str) -> str:
    """Return the name of the owner of a file: with most editors and with git, the last user who saved it."""
    try:
        return _look_up(paths.stat(file).st_uid)
    except OSError:
        return find_user_name()


def _look_up(uid: int) -> str:
    try:
        return bounded.read_with_timeout(f"the name service for uid {uid}", pwd.getpwuid, uid).pw_name
    except KeyError, UnresponsiveError:
        # A container may have no name for the user.
        return f"uid {uid}"
