"""The name of the person behind this process, for records that people read."""

from __future__ import annotations

import os
import pwd

from quaestor_actors.util import bounded, paths
from quaestor_actors.util.bounded import UnresponsiveError


def user_name() -> str:
    """Return the name of the present user; with sudo, that of the user who typed the command."""
    if os.geteuid() == 0 and (behind := os.environ.get("SUDO_USER")):
        return behind
    return _name_of(os.geteuid())


def owner_name(file: str) -> str:
    """Return the name of the owner of a file: with most editors and with git, the last user who saved it."""
    try:
        return _name_of(paths.stat(file).st_uid)
    except OSError:
        return user_name()


def _name_of(uid: int) -> str:
    try:
        return bounded.read(f"the name service for uid {uid}", pwd.getpwuid, uid).pw_name
    except (KeyError, UnresponsiveError):
        # A container may have no name for the user.
        return f"uid {uid}"
