"""Runs a `quaestor` command in a subprocess, for API responses that need gRPC or validation code.

The API's own process does not load that code, because it should stay small and must be able to fork. Once a process
has used gRPC, its forked children would hang.
"""

from __future__ import annotations

import json
import os
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from quaestor_actors.core.environment import COOKIE_VARIABLE
from quaestor_actors.errors import ConflictError, NotRunningError, OperationError, QuaestorError
from quaestor_actors.operations.exit_codes import ExitCode
from quaestor_actors.operations.remarks import emit_remark
from quaestor_actors.transport import settings
from quaestor_actors.util import running_code

if TYPE_CHECKING:
    from quaestor_actors.util.json_types import JsonObject

COMMAND_TIMEOUT_S = 30.0
_ERRORS: dict[int, type[QuaestorError]] = {
    ExitCode.NOT_RUNNING: NotRunningError,
    ExitCode.CONFLICT: ConflictError,
}


def run_json_command(directory: Path, *arguments: str) -> JsonObject:
    return run_command(directory, [*arguments, "--cluster", directory.name, "-o", "json"], timeout_s=COMMAND_TIMEOUT_S)


def run_command(directory: Path, arguments: Sequence[str], *, timeout_s: float) -> JsonObject:
    """Return the JSON that a command prints. If it fails, raise a `QuaestorError` with its message."""
    program = running_code.build_module_command("quaestor_actors.cli.main")
    command = [*program, *arguments]
    own = {"QUAESTOR_RUNTIME_DIR": str(directory.parent), COOKIE_VARIABLE: settings.get_settings().cookie.hex()}
    try:
        result = subprocess.run(
            command,
            env={**os.environ, **own},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=timeout_s,
            check=False,
        )
    except subprocess.TimeoutExpired as error:
        raise OperationError(f"`quaestor {' '.join(arguments)}` has taken longer than {timeout_s:g} s") from error
    message = result.stderr.removeprefix("quaestor: ").strip()
    if result.returncode != ExitCode.OK:
        raise _ERRORS.get(result.returncode, OperationError)(message)
    if message:
        emit_remark(message)
    document: JsonObject = json.loads(result.stdout)
    return document
