"""Finds the line in a program's last output that names the error that ended it.

Programs write the error near the end, but often with a stack trace above or below it, or followed by a hint or a
shutdown message. If an ordinary log line follows an error, the program has continued, so that error is not why it has
ended. A line that names the cause counts before a closing summary below it, and before a heading above it.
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

_MAX_HINTS = 3
"""The lines without a log level that may follow an error: the rest of its message, or hints."""
_MAX_LINES_AFTER_FAILED_START = 12
"""The program's other processes write until they are stopped."""
_MAX_AGE_S = 10
"""Between the error and the last line."""


class _Kind(Enum):
    ERROR = auto()
    ORDINARY = auto()
    """The program works normally."""
    OTHER = auto()
    """A warning, a hint, or the continuation of a message."""


@dataclass(frozen=True, slots=True)
class _Line:
    kind: _Kind
    text: str
    day: str = ""
    second: int | None = None
    """Since midnight."""


# The beginnings of lines in logs

_TIMESTAMP = re.compile(
    r"[\[(]?(?P<day>\d{4}[-/]\d\d[-/]\d\d)?[T ]?(?P<h>\d\d):(?P<m>\d\d):(?P<s>\d\d)(?:[.,]\d+)?"
    r"(?: ?(?:Z|UTC|[+-]\d\d:?\d\d))?[\])]?[\s:,|-]*"
)
_GLOG = re.compile(r"(?P<level>[IWEF])(?P<day>\d{4}) (?P<h>\d\d):(?P<m>\d\d):(?P<s>\d\d)\.\d+\s+\d+ [\w./-]+:\d+\] ")
"""Google's libraries, including gRPC."""
_REDIS = re.compile(r"\d+:[CMSX] \d\d? \w{3} \d{4} (?=\d\d:\d\d:\d\d\.\d+ [.*#-] )")
"""The pid, the role and the day. A time and a sign for the level follow."""
_ERROR_LEVELS = "ERROR|ERR|CRITICAL|CRIT|FATAL|SEVERE|ALERT|EMERG|EMERGENCY|PANIC"
_INFORMATIONAL_LEVELS = "TRACE|DEBUG|INFO|NOTICE|LOG"
_LEVEL = re.compile(
    rf"(?:[^\s\[(<]++\s[\s|-]*+|\[[^\]]*+\]\s*+){{0,3}}?"
    rf"(?:[\[(<](?i:(?P<quoted>{_ERROR_LEVELS}|{_INFORMATIONAL_LEVELS}|WARN|WARNING))[\])>]"
    rf"|(?P<plain>{_ERROR_LEVELS}|{_INFORMATIONAL_LEVELS}|WARN|WARNING|HINT|DETAIL)(?=[\s:|]|$))[\s:|-]*"
)
"""It may follow up to three words, such as the logger's name."""
_LOGFMT_FIELD = re.compile(r'(?:^|\s)(level|lvl|severity|msg|message|err|error)=("(?:[^"\\]|\\.)*"|[^\s"]+)')
_PINO_ERROR, _PINO_WARNING = 50, 40
"""The levels of the Node.js logger pino."""

# Lines of stacks

_PYTHON_FRAME = re.compile(r'\s+File ".*", line \d+')
"""The exception follows below the last frame, whatever its class is called."""
_MAX_FRAME_LINES = 5
"""The place, the source, and the carets below it."""
_STACK_LINE = re.compile(
    r"\s|$|goroutine \d|created by |exit status \d|Node\.js v|note: |\[signal |#\d+ |Stack trace:|stack backtrace:"
    r"|Emitted '\w+' event on |Require stack:|- /|\W+$|\(Background on this error at: "
    r"|During handling of the above exception|The above exception was the direct cause"
)
"""Frames, closing brackets and hints, which belong to an error above them."""
_GROUP_MARGIN = re.compile(r"\A\s+\| ")
"""In the traceback of a Python exception group."""
_CPP_MESSAGE = re.compile(r"\s+what\(\):\s")
_PREAMBLE = re.compile(
    r"Caused by: |Unhandled exception\. |Exception in thread \"[^\"]*\" |thread '.* panicked at .*:$"
)
"""It only introduces an error, on the same or the next line."""

# Words

_ERROR_WORDS = re.compile(
    r"(?<![\w-])(?:errors?|exception|fatal|panic(?:ked)?|fail(?:ed|ure|s)?|critical|abort(?:ed|ing)?|assertion|"
    r"can ?not|can't|could not|couldn't|unable to|denied|refused|no such|not found|not a directory|missing|invalid|"
    r"illegal|unknown|unrecognized|unexpected|required|in use|out of memory|no space left|timed out|does not exist|"
    r"no module named|unbound variable|parameter not set|not permitted|not allowed|must be|is not an?|expired|"
    r"terminate called|segmentation fault|core dumped)(?![\w-])",
    re.IGNORECASE,
)
_EXCEPTION_NAME = re.compile(r"\w(?:Error|Exception|Failure|Fault)\b")
_WARNING = re.compile(r"\w*Warning: |.*: \w*Warning: ", re.IGNORECASE)
_FAILED_START = re.compile(
    r"\b(?:failed to boot|startup failed|could not create the Java Virtual Machine)\b", re.IGNORECASE
)
_SHUTDOWN = re.compile(
    r"\b(?:shut(?:ting)? ?down|exit(?:ing|ed|s)|will exit|stopp(?:ing|ed)|terminat(?:ing|ed)|finished server|"
    rf"giving up|quitting|clean(?:ing|ed) up)\b|{_FAILED_START.pattern}|^Aborting\W*$",
    re.IGNORECASE,
)
"""A program writes this after the error that made it end."""
_SYSTEM_ERROR = re.compile(
    r"\[Errno \d|\(\d+: \w|\b(?:in use|denied|refused|no such|not permitted|no space left|cannot assign|"
    r"cannot allocate|too many open files|read-only file system|unreachable|timed out)\b",
    re.IGNORECASE,
)
_SUBJECT = re.compile(r"(?<![\w#./])(?:\d{2,5}(?![\w#]|\.\d)|\w++\(\)|(?:/[\w.-]*\w)++)")
"""What an error is about: a port, a system call or a path."""
_HEADING = re.compile(r"\*{3} .* \*{3}$|(?:an? )?error occurred (?:during|while) [^:]*$", re.IGNORECASE)
"""It only announces the error below it."""


def find_error_line(lines: Sequence[str]) -> str:
    """The oldest of `lines` comes first. They have their indentation, and no colours."""
    lines = [_GROUP_MARGIN.sub("", line) for line in lines]
    last: _Line | None = None
    shutdown_line, others, has_start_failed = "", 0, False
    for number in reversed(range(len(lines))):
        if _CPP_MESSAGE.match(lines[number]):
            return _CPP_MESSAGE.sub("", lines[number]).strip()
        if _STACK_LINE.match(lines[number]) or _is_go_frame(lines, number):
            continue
        line = _parse(lines[number])
        if last is not None and _is_much_older(line, last):
            break
        last = line if line.second is not None and last is None else last
        if _SHUTDOWN.search(line.text):
            shutdown_line = shutdown_line or (line.text if line.kind is _Kind.ERROR else "")
            has_start_failed = has_start_failed or _FAILED_START.search(line.text) is not None
        elif _follows_python_traceback(lines, number):
            return _complete(line.text, lines, number)
        elif line.kind is _Kind.ERROR:
            cause = _find_cause_below(lines, number) or _find_cause_above(line, lines, number)
            return cause or _complete(line.text, lines, number)
        elif _has_continued(line, others := others + 1, has_start_failed=has_start_failed):
            break
    return shutdown_line


def _has_continued(line: _Line, count: int, *, has_start_failed: bool) -> bool:
    """Return whether a line without an error, the `count`th from the end, shows that no error above it was fatal."""
    if has_start_failed:
        # The program has never worked, so an ordinary line does not show that it has got over an error.
        return count > _MAX_LINES_AFTER_FAILED_START
    return line.kind is _Kind.ORDINARY or count > _MAX_HINTS


def _find_cause_below(lines: Sequence[str], number: int) -> str:
    """Return the message below a heading. Its last line comes first, because the others say where the error is."""
    if not _HEADING.match(lines[number]):
        return ""
    below = [line.strip() for line in lines[number + 1 :] if not _STACK_LINE.match(line) and not _SHUTDOWN.search(line)]
    return f"{below[-1]} ({', '.join((lines[number].strip('* '), *below[:-1]))})" if below else ""


def _find_cause_above(summary: _Line, lines: Sequence[str], number: int) -> str:
    """Return the line that says why the same thing has failed. The program may have got over any other error."""
    if _SYSTEM_ERROR.search(summary.text):
        return ""
    subjects = set(_SUBJECT.findall(summary.text))
    for line in map(_parse, reversed(lines[max(0, number - _MAX_HINTS) : number])):
        if line.kind is _Kind.ORDINARY or _is_much_older(line, summary):
            break
        if _SYSTEM_ERROR.search(line.text) and not subjects.isdisjoint(_SUBJECT.findall(line.text)):
            return line.text.strip()
    return ""


def _parse(line: str) -> _Line:
    if (fields := _parse_log_fields(line)) is not None:
        return _parse_structured_line(fields)
    if found := _GLOG.match(line):
        kind = {"E": _Kind.ERROR, "F": _Kind.ERROR, "W": _Kind.OTHER}.get(found["level"], _Kind.ORDINARY)
        return _Line(kind, line[found.end() :], found["day"], _parse_second(found))
    day, second = "", None
    if redis := _REDIS.match(line):
        line = line[redis.end() :]
    if found := _TIMESTAMP.match(line):
        day, second, line = found["day"] or "", _parse_second(found), line[found.end() :]
        line = line.lstrip(".*# ") if redis else line
    if found := _LEVEL.match(line):
        return _Line(_classify(found["quoted"] or found["plain"]), line[found.end() :] or line, day, second)
    if _WARNING.match(line):
        kind = _Kind.OTHER
    elif _ERROR_WORDS.search(line) or _EXCEPTION_NAME.search(line):
        kind = _Kind.ERROR
    else:
        kind = _Kind.OTHER if second is None else _Kind.ORDINARY
    return _Line(kind, line, day, second)


def _classify(level: object) -> _Kind:
    if isinstance(level, int):
        return _Kind.ERROR if level >= _PINO_ERROR else _Kind.OTHER if level >= _PINO_WARNING else _Kind.ORDINARY
    name = str(level).upper()
    if name in _ERROR_LEVELS.split("|"):
        return _Kind.ERROR
    return _Kind.ORDINARY if name in _INFORMATIONAL_LEVELS.split("|") else _Kind.OTHER


def _parse_second(found: re.Match[str]) -> int:
    return (int(found["h"]) * 60 + int(found["m"])) * 60 + int(found["s"])


def _is_much_older(line: _Line, last: _Line) -> bool:
    if line.second is None or last.second is None:
        return False
    return line.day != last.day or last.second - line.second > _MAX_AGE_S


# Logs for machines


def _parse_log_fields(line: str) -> JsonObject | None:
    """Return the fields of a log line in JSON or logfmt, or None if it is in neither format."""
    if line.startswith("{"):
        try:
            document = json.loads(line)
        except ValueError, RecursionError:
            return None
        return document if isinstance(document, dict) else None
    found = {name: value.strip('"') for name, value in _LOGFMT_FIELD.findall(line)}
    return found if found.keys() & {"level", "lvl", "severity"} else None


def _parse_structured_line(fields: JsonObject) -> _Line:
    level = next((fields[name] for name in ("level", "lvl", "severity", "levelname") if name in fields), None)
    said = next((fields[name] for name in ("msg", "message", "event") if name in fields), "")
    error = next((fields[name] for name in ("err", "error", "exception") if name in fields), "")
    error = error.get("message", "") if isinstance(error, dict) else error
    text = ": ".join(part for part in (str(said), str(error)) if part)
    return _Line(_classify(level) if text else _Kind.OTHER, text)


# Stacks


def _follows_python_traceback(lines: Sequence[str], number: int) -> bool:
    above = lines[max(0, number - _MAX_FRAME_LINES) : number]
    return bool(above) and above[-1][:1].isspace() and any(map(_PYTHON_FRAME.match, above))


def _is_go_frame(lines: Sequence[str], number: int) -> bool:
    """Go writes a function's name, and its place in the next line."""
    return number + 1 < len(lines) and lines[number + 1].startswith("\t") and ".go:" in lines[number + 1]


def _complete(text: str, lines: Sequence[str], number: int) -> str:
    """Return an error line without its preamble, joined with the next line if it ends with a colon."""
    text = text.strip()
    following = lines[number + 1].strip() if text.endswith(":") and number + 1 < len(lines) else ""
    found = _PREAMBLE.match(text)
    return f"{text[found.end() :] if found else text} {following}".strip() or text
