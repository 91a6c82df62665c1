"""The command that starts an etcd. One of several etcds starts through `adapters.etcd_with_others`, which asks them."""

from __future__ import annotations

import stat
import sys
from pathlib import Path
from typing import TYPE_CHECKING

from quaestor_actors.core.etcd.flags import flags_of, is_derived
from quaestor_actors.files import running_code

if TYPE_CHECKING:
    from collections.abc import Sequence


def command(arguments: list[str], *, user: str | None) -> list[str]:
    """Return the command that starts a member; only one of several etcds gets another command than its own.

    Args:
        arguments: the member's program and its arguments.
        user: the member's user; None: this process's. If another user may not run this Python, etcd itself decides
            how it starts.
    """
    if not _has_others(arguments[1:]) or not (user is None or all(map(_is_open_to_all, (sys.executable, __file__)))):
        return arguments
    return [*running_code.build_command("quaestor_actors.adapters.etcd_with_others"), *arguments]


def _has_others(arguments: Sequence[str]) -> bool:
    """Return whether an etcd is one of several, and the configuration leaves open how it starts."""
    states = [word for word in arguments if word.lstrip("-").startswith("initial-cluster-state")]
    return is_derived(arguments) and len(states) == 1 and "," in flags_of(arguments)["initial-cluster"]


def _is_open_to_all(file: str) -> bool:
    """Return whether every user can reach a file. The package may have been removed since this process started."""
    path = Path(file).resolve()
    return path.exists() and all(folder.stat().st_mode & stat.S_IXOTH for folder in path.parents)
