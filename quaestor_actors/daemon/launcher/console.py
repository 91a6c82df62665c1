"""Prints a launcher's log, as text lines for people or as JSON for log collectors."""

from __future__ import annotations

import contextlib
import json
import logging
import sys
import time
import traceback
import warnings
from collections.abc import Callable, Mapping
from dataclasses import field
from datetime import UTC, datetime
from enum import StrEnum
from functools import partial
from types import TracebackType
from typing import TextIO

from quaestor_actors.core.states import (
    ActorState,
    AgentPhase,
    HostConnectionState,
    LocationEventState,
    MemberState,
    StoreConnectionState,
)
from quaestor_actors.util.data_classes import dataclass
from quaestor_actors.util.printable import escape_unprintable

LOG_FORMAT_VARIABLE = "QUAESTOR_LOG_FORMAT"
LOGGER_NAME = "quaestor"

SUBJECT_WIDTH = 12
STATE_WIDTH = 12

_ERROR_STATES = frozenset({MemberState.FAILED, AgentPhase.GAVE_UP, ActorState.CRASHED})
_WARNING_STATES = frozenset(
    {MemberState.BACKING_OFF, MemberState.DEGRADED, StoreConnectionState.FALLBACK, HostConnectionState.LOST}
    | {LocationEventState.REJECTED, LocationEventState.WITHHELD}
)


class LogFormat(StrEnum):
    CONSOLE = "console"
    JSON = "json"


@dataclass(frozen=True, slots=True, kw_only=True)
class ConsoleLine:
    subject: str = ""
    """The member, actor or other thing that the line is about, or empty if there is no cluster yet."""
    state: str = ""
    """The new state of the subject, if it has changed."""
    text: str
    level: int | None = None
    """The log level of the line, or None to derive it from the state."""
    json_fields: Mapping[str, object] = field(default_factory=dict)


Console = Callable[[ConsoleLine], None]
"""A function that prints one line of the launcher's log.

It ignores a closed terminal and a full disk, which must not end the launcher.
"""


class TextConsole:
    """Prints lines for people, with the time."""

    def __init__(self, stream: TextIO) -> None:
        self._stream = stream

    @property
    def terminal(self) -> TextIO | None:
        """The stream if it is a terminal, on which progress can be redrawn in place."""
        return self._stream if self._stream.isatty() else None

    def __call__(self, line: ConsoleLine) -> None:
        state = f"{line.state.replace('_', ' '):{STATE_WIDTH}} " if line.state else ""
        subject = f"{time.strftime('%H:%M:%S')} {line.subject:{SUBJECT_WIDTH}} " if line.subject else ""
        # The reason of a state may quote a member or a caller. Errors of the configuration have a line each.
        text = "\n".join(map(escape_unprintable, [line.text] if line.state else line.text.split("\n")))
        with contextlib.suppress(OSError):
            print(f"{subject}{state}{text}", file=self._stream, flush=True)


def _print_json(stream: TextIO, line: ConsoleLine) -> None:
    level = _choose_level(line) if line.level is None else line.level
    message = ": ".join(part for part in (line.subject, line.state.replace("_", " "), line.text) if part)
    facts = {**line.json_fields, **({"state": line.state} if line.state else {})}
    _write_json(stream, at=time.time(), level=level, logger=LOGGER_NAME, message=message, facts=facts)


def create_console(log_format: LogFormat, stream: TextIO) -> Console:
    return partial(_print_json, stream) if log_format is LogFormat.JSON else TextConsole(stream)


def log_errors_as_json(stream: TextIO) -> None:
    """Make this process write its log records, warnings and uncaught exceptions as JSON objects."""
    handler = _JsonHandler(stream)
    logging.basicConfig(handlers=[handler], level=logging.WARNING, force=True)
    warnings.showwarning = _log_warning
    sys.excepthook = partial(_write_exception, stream)


class _JsonHandler(logging.Handler):
    def __init__(self, stream: TextIO) -> None:
        super().__init__()
        self._stream = stream

    def emit(self, record: logging.LogRecord) -> None:
        facts = {}
        if record.exc_info and record.exc_info[1] is not None:
            facts["traceback"] = "".join(traceback.format_exception(record.exc_info[1]))
        _write_json(
            self._stream,
            at=record.created,
            level=record.levelno,
            logger=record.name,
            message=record.getMessage(),
            facts=facts,
        )


def _log_warning(
    message: Warning | str,
    category: type[Warning],
    filename: str,
    lineno: int,
    file: TextIO | None = None,
    line: str | None = None,
) -> None:
    del file, line
    logging.getLogger("py.warnings").warning("%s: %s (%s:%d)", category.__name__, message, filename, lineno)


def _write_exception(
    stream: TextIO, kind: type[BaseException], error: BaseException, trace: TracebackType | None
) -> None:
    facts = {"traceback": "".join(traceback.format_exception(kind, error, trace))}
    message = f"{kind.__name__}: {error}"
    _write_json(stream, at=time.time(), level=logging.CRITICAL, logger=LOGGER_NAME, message=message, facts=facts)


def _choose_level(line: ConsoleLine) -> int:
    if line.state in _ERROR_STATES:
        return logging.ERROR
    return logging.WARNING if line.state in _WARNING_STATES else logging.INFO


def _write_json(
    stream: TextIO, *, at: float, level: int, logger: str, message: str, facts: Mapping[str, object]
) -> None:
    document = {
        "time": datetime.fromtimestamp(at, UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z"),
        "level": logging.getLevelName(level).lower(),
        "logger": logger,
        "message": message,
        **{name: value for name, value in facts.items() if value is not None},
    }
    with contextlib.suppress(OSError):
        # One write for the whole line: several processes may write to the same file.
        stream.write(f"{json.dumps(document)}\n")
        stream.flush()
