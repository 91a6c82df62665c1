"""The directory of the peers daemon. Clusters find its socket there, so this module must be small."""

from __future__ import annotations

import os
import pwd
from collections.abc import Mapping

PEERS_DIRECTORY_VARIABLE = "QUAESTOR_PEERS_DIR"
CONTROL_SOCKET_NAME = "socket"


def find_peers_directory(environ: Mapping[str, str]) -> str:
    """Return the directory of this user's peers daemon, which may not exist yet.

    It is QUAESTOR_PEERS_DIR if that is set, and otherwise among the files of this user that survive a reboot. It does
    not depend on a login session, so services, cron and terminals all find the same daemon.
    """
    if chosen := environ.get(PEERS_DIRECTORY_VARIABLE):
        return os.path.abspath(chosen)  # noqa: PTH100 - services do not need pathlib
    if os.geteuid() == 0:
        return "/var/lib/quaestor-peers"
    if state := environ.get("XDG_STATE_HOME"):
        return f"{state}/quaestor-peers"
    if home := _find_home(environ):
        return f"{home}/.local/state/quaestor-peers"
    return f"{environ.get('TMPDIR', '/tmp')}/quaestor-peers-{os.geteuid()}"  # noqa: S108 - only its owner can use it


def has_control_socket(directory: str) -> bool:
    """The result is False if this user cannot enter the directory."""
    return os.path.exists(f"{directory}/{CONTROL_SOCKET_NAME}")  # noqa: PTH110 - `Path.exists` raises errors of unusable directories


def _find_home(environ: Mapping[str, str]) -> str:
    if (home := environ.get("HOME", "")) not in {"", "/"}:
        return home
    try:
        return pwd.getpwuid(os.geteuid()).pw_dir.rstrip("/")
    except KeyError:
        return ""
