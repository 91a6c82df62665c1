"""Lists that need gRPC or the validation library, from a command in a process of its own.

The process of the API is small, and must be able to fork: gRPC, once used, would hang what it forks.
"""

from __future__ import annotations

import json
import os
import subprocess
from pathlib import Path
from typing import Any

from quaestor_actors.core.environment import COOKIE_VARIABLE
from quaestor_actors.errors import ConflictError, NotRunningError, OperationError, QuaestorError
from quaestor_actors.operations.exit_codes import ExitCode
from quaestor_actors.operations.remarks import remark
from quaestor_actors.transport import settings
from quaestor_actors.util import running_code

TIMEOUT_S = 30.0
_ERRORS: dict[int, type[QuaestorError]] = {
    ExitCode.NOT_RUNNING: NotRunningError,
    ExitCode.CONFLICT: ConflictError,
}


def document_of_command(directory: Path, *arguments: str) -> dict[str, Any]:
    """Run a command about a cluster, and return the document that it prints with `-o json`.

    Args:
        directory: the cluster's runtime directory.
        arguments: the verb, and its arguments.

    Raises:
        QuaestorError: the command has failed, with its message.
    """
    program = running_code.build_command("quaestor_actors.cli.main")
    command = [*program, *arguments, "--cluster", directory.name, "-o", "json"]
    own = {"QUAESTOR_RUNTIME_DIR": str(directory.parent), COOKIE_VARIABLE: settings.current().cookie.hex()}
    try:
        ended = subprocess.run(
            command,
            env={**os.environ, **own},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=TIMEOUT_S,
            check=False,
        )
    except subprocess.TimeoutExpired as error:
        raise OperationError(f"`quaestor {' '.join(arguments)}` has taken longer than {TIMEOUT_S:g} s") from error
    said = ended.stderr.removeprefix("quaestor: ").strip()
    if ended.returncode != ExitCode.OK:
        raise _ERRORS.get(ended.returncode, OperationError)(said)
    if said:
        remark(said)
    document: dict[str, Any] = json.loads(ended.stdout)
    return document
