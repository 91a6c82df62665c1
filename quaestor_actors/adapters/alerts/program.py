"""Delivers an alert by running a program."""

from __future__ import annotations

import json
import os
import subprocess
from collections.abc import Sequence
from pathlib import Path

from quaestor_actors.adapters.machine import remote_disks
from quaestor_actors.adapters.members.launching import drop_risky_pwd, drop_uninherited
from quaestor_actors.core.alerts.delivery import NotSentError, Refusal
from quaestor_actors.core.alerts.message import AlertMessage, to_receiver_json
from quaestor_actors.util import system_calls

_VARIABLE_FIELDS = ("id", "action", "kind", "cluster", "host", "summary", "link")


def _choose_working_directory() -> str | None:
    """Leave a current directory that hangs. A shell would wait for it, just when alerts matter most."""
    try:
        remote_disks.require_responsive_disk(Path("/proc/self/cwd").readlink())
    except OSError:
        return "/"
    return None


def run_program(command: Sequence[str], message: AlertMessage) -> None:
    """Run a command with the alert as JSON on its standard input, and its main fields in the environment.

    Raises:
        NotSentError: it cannot be started, or exits with a code other than 0.
    """
    variables = {f"QUAESTOR_ALERT_{name.upper()}": getattr(message, name) for name in _VARIABLE_FIELDS}
    directory = _choose_working_directory()
    # A process that the program leaves behind would keep a pipe open.
    with os.fdopen(system_calls.memfd_create("errors"), "w+b") as errors:
        try:
            ended = subprocess.run(
                command,
                input=json.dumps(to_receiver_json(message)).encode(),
                stdout=subprocess.DEVNULL,
                stderr=errors,
                env={**drop_risky_pwd(drop_uninherited(os.environ), directory), **variables},
                cwd=directory,
                check=False,
            )
        except OSError as error:
            raise NotSentError(f"{command[0]}: {error.strerror}") from error
        errors.seek(0)
        last = errors.read().decode(errors="replace").strip().rpartition("\n")[2]
    if ended.returncode:
        how = (
            f"killed by signal {-ended.returncode}" if ended.returncode < 0 else f"exited with code {ended.returncode}"
        )
        raise NotSentError(f"{command[0]} {how}{f': {last}' if last else ''}", Refusal.MAYBE)
