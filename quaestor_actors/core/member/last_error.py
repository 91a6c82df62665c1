"""Finds the line in a program's last output that names the error that ended it.

Programs write the error near the end, but often with a stack trace above or below it, or followed by a hint or a
shutdown message. If an ordinary log line follows an error, the program has continued, so that error is not why it has
ended. A line that names the cause counts before a closing summary below it, and before a heading above it. All
functions are pure.
"""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from enum import Enum, auto
from typing import TYPE_CHECKING

from quaestor_actors.util.data_classes import dataclass

if TYPE_CHECKING:
    from quaestor_actors.util.json_types import JsonObject

_MAX_HINT_LINES_AFTER_ERROR_LINE = 3
"""The maximum number of lines without a log level that may follow the line with the error.

They are the rest of its message, or hints.
"""
_MAX_LINES_AFTER_START_ERROR = 12
"""The same for a program that says that its start has failed. Its other processes write until they are stopped."""
_MAX_ERROR_AGE_S = 10
"""The maximum seconds between an error line and the last line for it to count as the exit's cause."""


class _LineKind(Enum):
    ERROR = auto()
    ORDINARY = auto()
    """The line shows that the program works normally."""
    OTHER = auto()
    """The line is a warning, a hint, or the continuation of a message."""


@dataclass(frozen=True, slots=True, kw_only=True)
class _ParsedLine:
    """A line of a program's output, split into its time, its kind and its text."""

    severity_kind: _LineKind
    text: str
    day: str = ""
    second_of_day: int | None = None
    """The line's time in seconds since midnight, or None if the line has no time."""


# The beginnings of lines in logs

_TIMESTAMP_PATTERN = re.compile(
    r"[\[(]?(?P<day>\d{4}[-/]\d\d[-/]\d\d)?[T ]?(?P<h>\d\d):(?P<m>\d\d):(?P<s>\d\d)(?:[.,]\d+)?"
    r"(?: ?(?:Z|UTC|[+-]\d\d:?\d\d))?[\])]?[\s:,|-]*"
)
_GLOG_PREFIX_PATTERN = re.compile(
    r"(?P<level>[IWEF])(?P<day>\d{4}) (?P<h>\d\d):(?P<m>\d\d):(?P<s>\d\d)\.\d+\s+\d+ [\w./-]+:\d+\] "
)
"""Matches the line prefix of Google's libraries, including gRPC."""
_REDIS_PREFIX_PATTERN = re.compile(r"\d+:[CMSX] \d\d? \w{3} \d{4} (?=\d\d:\d\d:\d\d\.\d+ [.*#-] )")
"""Matches the pid, the role and the day with which Redis begins a line. A time and a sign for the level follow."""
_ERROR_LEVELS = "ERROR|ERR|CRITICAL|CRIT|FATAL|SEVERE|ALERT|EMERG|EMERGENCY|PANIC"
_INFORMATIONAL_LEVELS = "TRACE|DEBUG|INFO|NOTICE|LOG"
_LOG_LEVEL_PATTERN = re.compile(
    rf"(?:[^\s\[(<]++\s[\s|-]*+|\[[^\]]*+\]\s*+){{0,3}}?"
    rf"(?:[\[(<](?i:(?P<quoted>{_ERROR_LEVELS}|{_INFORMATIONAL_LEVELS}|WARN|WARNING))[\])>]"
    rf"|(?P<plain>{_ERROR_LEVELS}|{_INFORMATIONAL_LEVELS}|WARN|WARNING)(?=[\s:|]|$))[\s:|-]*"
)
"""The pattern of a line's log level, which may follow up to three words such as the logger's name."""
_LOGFMT_FIELD_PATTERN = re.compile(r'(?:^|\s)(level|lvl|severity|msg|message|err|error)=("(?:[^"\\]|\\.)*"|[^\s"]+)')
_PINO_ERROR_LEVEL, _PINO_WARNING_LEVEL = 50, 40
"""The numeric log levels that the Node.js logger pino writes."""

# Lines of stacks

_PYTHON_FRAME_PATTERN = re.compile(r'\s+File ".*", line \d+')
"""The pattern of a frame in a Python traceback.

The exception follows below the last frame, whatever its class is called.
"""
_MAX_FRAME_LINES = 5
"""The maximum number of lines that Python writes for one frame of a traceback.

They are the place, the source, and the carets below it.
"""
_STACK_TRACE_LINE_PATTERN = re.compile(
    r"\s|$|goroutine \d|created by |exit status \d|Node\.js v|note: |\[signal |#\d+ |Stack trace:|stack backtrace:"
    r"|Emitted '\w+' event on |Require stack:|- /|\W+$|\(Background on this error at: "
    r"|During handling of the above exception|The above exception was the direct cause"
)
"""The pattern of stack frames, closing brackets and hints, which belong to an error above them."""
_EXCEPTION_GROUP_PATTERN = re.compile(r"\s+\| ")
"""The pattern of the `|` margin in the traceback of a Python exception group."""
_CPP_EXCEPTION_MESSAGE_PATTERN = re.compile(r"\s+what\(\):\s")
"""Matches the indented prefix with which C++ prints the message of an exception."""
_ERROR_PREAMBLE_PATTERN = re.compile(
    r"Caused by: |Unhandled exception\. |Exception in thread \"[^\"]*\" |thread '.* panicked at .*:$"
)
"""The pattern of phrases that only introduce an error, such as `Caused by:`.

They are at the beginning of the error's line, or on the line before it.
"""

# Words

_ERROR_WORDS_PATTERN = re.compile(
    r"(?<![\w-])(?:errors?|exception|fatal|panic(?:ked)?|fail(?:ed|ure|s)?|critical|abort(?:ed|ing)?|assertion|"
    r"can ?not|can't|could not|couldn't|unable to|denied|refused|no such|not found|not a directory|missing|invalid|"
    r"illegal|unknown|unrecognized|unexpected|required|in use|out of memory|no space left|timed out|does not exist|"
    r"no module named|unbound variable|parameter not set|not permitted|not allowed|must be|is not an?|expired|"
    r"terminate called|segmentation fault|core dumped)(?![\w-])",
    re.IGNORECASE,
)
_EXCEPTION_NAME_PATTERN = re.compile(r"\w(?:Error|Exception|Failure|Fault)\b")
_WARNING_PREFIX_PATTERN = re.compile(r"\w*Warning: |.*: \w*Warning: ", re.IGNORECASE)
_FAILED_START_PATTERN = re.compile(
    r"\b(?:failed to boot|startup failed|could not create the Java Virtual Machine)\b", re.IGNORECASE
)
_SHUTDOWN_WORDS_PATTERN = re.compile(
    r"\b(?:shut(?:ting)? ?down|exit(?:ing|ed|s)|will exit|stopp(?:ing|ed)|terminat(?:ing|ed)|finished server|"
    rf"giving up|quitting|clean(?:ing|ed) up)\b|{_FAILED_START_PATTERN.pattern}",
    re.IGNORECASE,
)
"""Matches shutdown messages, which a program writes after the error that made it end."""
_SYSTEM_ERROR_PATTERN = re.compile(
    r"\[Errno \d|\(\d+: \w|\b(?:in use|denied|refused|no such|not permitted|no space left|cannot assign|"
    r"cannot allocate|too many open files|read-only file system|unreachable|timed out)\b",
    re.IGNORECASE,
)
"""Matches the words in which the system says why a call has failed."""
_SUBJECT_PATTERN = re.compile(r"(?<![\w#./])(?:\d{2,5}(?![\w#]|\.\d)|\w++\(\)|(?:/[\w.-]*\w)++)")
"""Matches what an error is about: a port, a system call or a path."""
_HEADING_PATTERN = re.compile(r"\*{3} .* \*{3}$|(?:an? )?error occurred (?:during|while) [^:]*$", re.IGNORECASE)
"""Matches a line that only announces the error below it."""


def find_error_line(lines: Sequence[str]) -> str:
    """Return the line of a program's output that names the error that ended it, or "" if none does.

    Args:
        lines: the last output, the oldest line first, with its indentation and without colours.
    """
    lines = [
        _EXCEPTION_GROUP_PATTERN.sub("", line, count=1) if _EXCEPTION_GROUP_PATTERN.match(line) else line
        for line in lines
    ]
    last: _ParsedLine | None = None
    shutdown_line, others, has_start_failed = "", 0, False
    for number in reversed(range(len(lines))):
        if _CPP_EXCEPTION_MESSAGE_PATTERN.match(lines[number]):
            return _CPP_EXCEPTION_MESSAGE_PATTERN.sub("", lines[number]).strip()
        if _STACK_TRACE_LINE_PATTERN.match(lines[number]) or _is_go_frame(lines, number):
            continue
        line = _parse_line(lines[number])
        if last is not None and _is_much_older_than(line, last):
            break
        last = line if line.second_of_day is not None and last is None else last
        if _SHUTDOWN_WORDS_PATTERN.search(line.text):
            shutdown_line = shutdown_line or (line.text if line.severity_kind is _LineKind.ERROR else "")
            has_start_failed = has_start_failed or _FAILED_START_PATTERN.search(line.text) is not None
        elif _follows_python_traceback(lines, number):
            return _extract_full_error_message(line.text, lines, number)
        elif line.severity_kind is _LineKind.ERROR:
            return (
                _find_cause_below_heading(lines, number)
                or _find_cause_above_summary(line, lines, number)
                or _extract_full_error_message(line.text, lines, number)
            )
        elif _has_program_continued(line, others := others + 1, has_start_failed=has_start_failed):
            break
    return shutdown_line


def _has_program_continued(line: _ParsedLine, count: int, *, has_start_failed: bool) -> bool:
    """Return whether a line without an error, the `count`th from the end, shows that no error above it was fatal."""
    if has_start_failed:
        # The program has never worked, so an ordinary line does not show that it has got over an error.
        return count > _MAX_LINES_AFTER_START_ERROR
    return line.severity_kind is _LineKind.ORDINARY or count > _MAX_HINT_LINES_AFTER_ERROR_LINE


def _find_cause_below_heading(lines: Sequence[str], number: int) -> str:
    """Return the message below a heading, or "" if that line is no heading or has no message.

    The last line of the message comes first, because the lines before it say where the error is.
    """
    if not _HEADING_PATTERN.match(lines[number]):
        return ""
    below = [
        line.strip()
        for line in lines[number + 1 :]
        if not _STACK_TRACE_LINE_PATTERN.match(line) and not _SHUTDOWN_WORDS_PATTERN.search(line)
    ]
    return f"{below[-1]} ({', '.join((lines[number].strip('* '), *below[:-1]))})" if below else ""


def _find_cause_above_summary(summary: _ParsedLine, lines: Sequence[str], number: int) -> str:
    """Return the line just above an error that says why the same thing has failed, or "" if there is none.

    An error about anything else does not count: the program may have got over it.
    """
    if _SYSTEM_ERROR_PATTERN.search(summary.text):
        return ""
    subjects = set(_SUBJECT_PATTERN.findall(summary.text))
    for line in map(_parse_line, reversed(lines[max(0, number - _MAX_HINT_LINES_AFTER_ERROR_LINE) : number])):
        if line.severity_kind is _LineKind.ORDINARY or _is_much_older_than(line, summary):
            break
        if _SYSTEM_ERROR_PATTERN.search(line.text) and not subjects.isdisjoint(_SUBJECT_PATTERN.findall(line.text)):
            return line.text.strip()
    return ""


def _parse_line(line: str) -> _ParsedLine:
    if (fields := _parse_log_fields(line)) is not None:
        return _parse_structured_line(fields)
    if found := _GLOG_PREFIX_PATTERN.match(line):
        kind = {"E": _LineKind.ERROR, "F": _LineKind.ERROR, "W": _LineKind.OTHER}.get(
            found["level"], _LineKind.ORDINARY
        )
        return _ParsedLine(
            severity_kind=kind, text=line[found.end() :], day=found["day"], second_of_day=_parse_second_of_day(found)
        )
    day, second = "", None
    if redis := _REDIS_PREFIX_PATTERN.match(line):
        line = line[redis.end() :]
    if found := _TIMESTAMP_PATTERN.match(line):
        day, second, line = found["day"] or "", _parse_second_of_day(found), line[found.end() :]
        line = line.lstrip(".*# ") if redis else line
    if found := _LOG_LEVEL_PATTERN.match(line):
        text = line[found.end() :]
        return _ParsedLine(
            severity_kind=_classify_log_level(found["quoted"] or found["plain"]),
            text=text or line,
            day=day,
            second_of_day=second,
        )
    if _WARNING_PREFIX_PATTERN.match(line):
        kind = _LineKind.OTHER
    elif _ERROR_WORDS_PATTERN.search(line) or _EXCEPTION_NAME_PATTERN.search(line):
        kind = _LineKind.ERROR
    else:
        kind = _LineKind.OTHER if second is None else _LineKind.ORDINARY
    return _ParsedLine(severity_kind=kind, text=line, day=day, second_of_day=second)


def _classify_log_level(level: object) -> _LineKind:
    if isinstance(level, int):
        return (
            _LineKind.ERROR
            if level >= _PINO_ERROR_LEVEL
            else _LineKind.OTHER
            if level >= _PINO_WARNING_LEVEL
            else _LineKind.ORDINARY
        )
    name = str(level).upper()
    if name in _ERROR_LEVELS.split("|"):
        return _LineKind.ERROR
    return _LineKind.ORDINARY if name in _INFORMATIONAL_LEVELS.split("|") else _LineKind.OTHER


def _parse_second_of_day(found: re.Match[str]) -> int:
    return (int(found["h"]) * 60 + int(found["m"])) * 60 + int(found["s"])


def _is_much_older_than(line: _ParsedLine, last: _ParsedLine) -> bool:
    if line.second_of_day is None or last.second_of_day is None:
        return False
    return line.day != last.day or last.second_of_day - line.second_of_day > _MAX_ERROR_AGE_S


# Logs for machines


def _parse_log_fields(line: str) -> JsonObject | None:
    """Return the fields of a log line in JSON or logfmt, or None if it is in neither format."""
    if line.startswith("{"):
        try:
            document = json.loads(line)
        except (ValueError, RecursionError):
            return None
        return document if isinstance(document, dict) else None
    found = {name: value.strip('"') for name, value in _LOGFMT_FIELD_PATTERN.findall(line)}
    return found if found.keys() & {"level", "lvl", "severity"} else None


def _parse_structured_line(fields: JsonObject) -> _ParsedLine:
    level = next((fields[name] for name in ("level", "lvl", "severity", "levelname") if name in fields), None)
    said = next((fields[name] for name in ("msg", "message", "event") if name in fields), "")
    error = next((fields[name] for name in ("err", "error", "exception") if name in fields), "")
    error = error.get("message", "") if isinstance(error, dict) else error
    text = ": ".join(part for part in (str(said), str(error)) if part)
    return _ParsedLine(severity_kind=_classify_log_level(level) if text else _LineKind.OTHER, text=text)


# Stacks


def _follows_python_traceback(lines: Sequence[str], number: int) -> bool:
    above = lines[max(0, number - _MAX_FRAME_LINES) : number]
    return bool(above) and above[-1][:1].isspace() and any(map(_PYTHON_FRAME_PATTERN.match, above))


def _is_go_frame(lines: Sequence[str], number: int) -> bool:
    """Return whether a line is the function name of a frame in a Go stack trace.

    The frame's place follows in the next line, indented.
    """
    return number + 1 < len(lines) and lines[number + 1].startswith("\t") and ".go:" in lines[number + 1]


def _extract_full_error_message(text: str, lines: Sequence[str], number: int) -> str:
    """Return an error line without its preamble, joined with the next line if it ends with a colon."""
    text = text.strip()
    following = lines[number + 1].strip() if text.endswith(":") and number + 1 < len(lines) else ""
    found = _ERROR_PREAMBLE_PATTERN.match(text)
    return f"{text[found.end() :] if found else text} {following}".strip() or text
