"""The exit codes of all commands, and the errors that lead to them."""

from __future__ import annotations

from enum import IntEnum

from quaestor_actors.errors import ConfigError, ConflictError, NotRunningError, OperationError, QuaestorError


class ExitCode(IntEnum):
    """The exit code of a command; docs/reference/commands.md explains the codes."""

    OK = 0
    FAILED = 1
    USAGE = 2
    NOT_HEALTHY = 3
    """The cluster is not healthy. Only commands that check health return this."""
    NOT_RUNNING = 4
    CONFLICT = 5
    """The request contradicts the current state, or names something that does not exist."""
    TIMED_OUT = 124
    """As with timeout(1). Only commands that wait return it."""
    INTERRUPTED = 130
    """After Ctrl+C, as in shells."""


class TimedOutError(OperationError):
    """A command has waited for as long as it may. What it has begun continues, or the same command continues it."""


_CODES: tuple[tuple[type[QuaestorError], ExitCode], ...] = (
    (TimedOutError, ExitCode.TIMED_OUT),
    (ConfigError, ExitCode.USAGE),
    (NotRunningError, ExitCode.NOT_RUNNING),
    (ConflictError, ExitCode.CONFLICT),
    (QuaestorError, ExitCode.FAILED),
)


def choose_exit_code(error: QuaestorError) -> ExitCode:
    if isinstance(error, ConfigError) and error.may_pass:
        # The error may be temporary, so systemd must keep restarting the command; a usage error would stop it.
        return ExitCode.FAILED
    return next(code for kind, code in _CODES if isinstance(error, kind))
