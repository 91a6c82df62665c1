"""Replaces this process by an operator's command, which starts as a member would, but is no member."""

from __future__ import annotations

import errno
import os
import signal
from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import NoReturn

from quaestor_actors.adapters.machine import private_terminal
from quaestor_actors.adapters.machine.inheritance import apply_inherited_rlimits
from quaestor_actors.adapters.machine.systemd import NOTIFY_VARIABLES
from quaestor_actors.adapters.members import launching
from quaestor_actors.adapters.members.membership import MEMBER_TAG_VARIABLE
from quaestor_actors.core.agent.launch import LaunchSpec
from quaestor_actors.core.environment import FENCING_TOKEN_VARIABLE
from quaestor_actors.errors import SpawnError
from quaestor_actors.util.bounded import UnresponsiveError

CANNOT_RUN_EXIT_CODE, NOT_FOUND_EXIT_CODE = 126, 127

_MEMBER_VARIABLES = frozenset({MEMBER_TAG_VARIABLE, FENCING_TOKEN_VARIABLE, *NOTIFY_VARIABLES})
"""The variables with which a process would count as a member, or could speak for one."""
_TERMINAL_VARIABLES = frozenset(
    {"TERM", "TERMINFO", "TERMINFO_DIRS", "TERM_PROGRAM", "TERM_PROGRAM_VERSION", "COLORTERM", "NO_COLOR"}
    | {"COLUMNS", "LINES"}
)
"""The variables that describe the operator's terminal, and not the launcher's."""
_STDERR_FD = 2


def exec_command(
    spec: LaunchSpec,
    words: Sequence[str],
    *,
    port: int | None,
    environment: Mapping[str, str],
    rlimits: Sequence[tuple[int, int, int]],
) -> NoReturn:
    """Run a command with a member's user, directory, umask, limits and variables, and end as it ends.

    The program is searched in the member's PATH. If it cannot be started, print why, and exit with 126 or 127, as
    shells do. `environment` and `rlimits` are what the member inherits, and `port` stands for `{Port}`.
    """
    command = [spec.fill_placeholders(word, port=port) for word in words]
    inherited = {name: value for name, value in environment.items() if name not in _TERMINAL_VARIABLES}
    inherited |= {name: value for name, value in os.environ.items() if name in _TERMINAL_VARIABLES}
    try:
        # The agent's own program need not exist.
        spec = replace(launching.pin_links(spec), executable=None)
        launching.require_responsive_paths(spec)
        account = launching.look_up_account(spec)
        built = launching.build_environment(spec, account, tag="", port=port, environment=inherited)
        variables = {name: value for name, value in built.items() if name not in _MEMBER_VARIABLES}
        start = partial(_exec_program, spec, account, command, variables, rlimits)
        if account is not None and not account.is_current_user:
            # Root's shell may have left descriptors open, also for its terminal.
            launching.hide_descriptors()
            if (terminal := private_terminal.open_terminal()) is not None:
                private_terminal.run_on_private_terminal(terminal, start, owner=account.uid)
    except (SpawnError, UnresponsiveError) as error:
        _fail(command, str(error))
    except OSError as error:
        _fail(command, f"it gets no terminal of its own: {error.strerror or error}")
    start()


def _exec_program(
    spec: LaunchSpec,
    account: launching.Account | None,
    command: list[str],
    variables: Mapping[str, str],
    rlimits: Sequence[tuple[int, int, int]],
) -> NoReturn:
    try:
        if spec.working_directory is not None:
            os.chdir(spec.working_directory)
        if spec.umask is not None:
            os.umask(spec.umask)
        own = {launching.get_rlimit_constant(name) for name, _ in spec.rlimits}
        apply_inherited_rlimits(each for each in rlimits if each[0] not in own)
        launching.confine(spec, account)
    except OSError, ValueError:
        _fail(command, launching.explain_preexec_error(spec))
    # Python ignores these for itself.
    for number in (signal.SIGPIPE, signal.SIGXFSZ):
        signal.signal(number, signal.SIG_DFL)
    try:
        os.execvpe(command[0], command, variables)  # noqa: S606 - the operator's own command
    except (OSError, ValueError) as error:
        _fail(command, *_explain_exec_error(spec, command[0], variables, error))


def _explain_exec_error(
    spec: LaunchSpec, program: str, variables: Mapping[str, str], error: OSError | ValueError
) -> tuple[str, int]:
    """Return why a program did not start, and the exit code for that."""
    directories = os.get_exec_path(variables)
    # A directory that the user may not enter gives EACCES, whether it has the program or not.
    if "/" not in program and not any(os.path.isfile(f"{each or '.'}/{program}") for each in directories):  # noqa: PTH113 - Path's raises there
        return f"it is not in the PATH of {spec.agent_type}, {os.pathsep.join(directories)}", NOT_FOUND_EXIT_CODE
    if not isinstance(error, OSError):
        return f"{error}; check the variables of {spec.agent_type}", CANNOT_RUN_EXIT_CODE
    place = f", as {spec.user}" if spec.user else ""
    place += f", in {spec.working_directory}" if spec.working_directory and not program.startswith("/") else ""
    return f"{error.strerror}{place}", NOT_FOUND_EXIT_CODE if error.errno == errno.ENOENT else CANNOT_RUN_EXIT_CODE


def _fail(command: Sequence[str], reason: str, code: int = CANNOT_RUN_EXIT_CODE) -> NoReturn:
    # This may be a forked child, and one that may no longer read Python's files.
    try:
        os.write(_STDERR_FD, os.fsencode(f"quaestor: cannot run {command[0]!r}: {reason}\n"))
    finally:
        os._exit(code)
