"""Parses a file of variables by the rules of its format: dotenv, systemd's, or one of the two of Docker Compose.

No problem quotes the file, because any part of it may be a secret.
"""

from __future__ import annotations

import io
import re
from types import MappingProxyType
from typing import TYPE_CHECKING, Final, NamedTuple

from dotenv.parser import parse_stream

from quaestor_actors.core.keys.value_types import EnvFileFormat
from quaestor_actors.core.secrets.configuration_masking import is_last_line_of_base64_secret
from quaestor_actors.util.data_classes import dataclass

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

_NO_VARIABLES: Final[Mapping[str, str]] = MappingProxyType({})
_NOT_AN_ASSIGNMENT: Final = "expected NAME=VALUE; close every quote, and put a value of several lines in quotes"
_NAME_WITHOUT_VALUE: Final = "has no value, so the members get the launcher's variable, if any; write NAME=VALUE"
_LINE_BREAK: Final = re.compile(r"\r\n|\r|\n")


class Problem(NamedTuple):
    """An error in a file of variables, or a warning about it. Line and column start at 1."""

    line: int
    column: int
    name: str
    """The variable that it is about, or an empty string."""
    message: str
    is_error: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class VariableFile:
    variables: Mapping[str, str]
    problems: tuple[Problem, ...]


class _Statement(NamedTuple):
    """An assignment, or without a name a part of the file that assigns nothing."""

    offset: int
    name: str = ""
    value: str = ""
    warning: str = ""
    error: str = ""


def parse_variable_file(
    text: str,
    file_format: EnvFileFormat | None,
    *,
    earlier: Mapping[str, str] = _NO_VARIABLES,
    overriding: Mapping[str, str] = _NO_VARIABLES,
) -> VariableFile:
    """Without a format, the file is read as dotenv, with warnings where a shell would read another value.

    Compose's `$NAME` may refer to the variables of `earlier` files. The `overriding` ones win over those of all files,
    also in such a reference.
    """
    match file_format:
        case EnvFileFormat.SYSTEMD:
            statements = _parse_systemd(text)
        case EnvFileFormat.COMPOSE:
            statements = _parse_compose(text, _ComposeReferences(earlier, overriding))
        case EnvFileFormat.RAW:
            statements = _parse_raw(text)
        case EnvFileFormat.DOTENV | None:
            text = _LINE_BREAK.sub("\n", text).removeprefix("\ufeff")
            statements = _parse_dotenv(text, warns_of_backslashes=file_format is None)
    variables: dict[str, str] = {}
    first_lines: dict[str, int] = {}
    problems = []
    line, counted = 1, 0
    for offset, name, value, warning, error in statements:
        line, counted = line + text.count("\n", counted, offset), offset
        found = [("" if error else name, error or warning)]
        if is_last_line_of_base64_secret(name, value):
            found = [("", "looks like the end of a key in base64; write the key in one line, or in quotes")]
        elif name in first_lines:
            found.append((name, f"is already in line {first_lines[name]}; this value counts"))
        problems += [
            Problem(line, offset - text.rfind("\n", 0, offset), about, message, is_error=bool(error))
            for about, message in found
            if message
        ]
        if name:
            first_lines.setdefault(name, line)
            variables[name] = value
    return VariableFile(variables=variables, problems=tuple(problems))


# dotenv

_DOTENV_NAME: Final = re.compile(r"[A-Za-z_][\w.-]*", re.ASCII)
_DOTENV_REFERENCE: Final = re.compile(r"\$\{[A-Za-z_]\w*(?::?-[^}]*)?\}", re.ASCII)
_DOUBTFUL_BACKSLASH: Final = re.compile(
    r"""
      " (?:\\.|[^"\\])*? (?:\\[abfv'$`\n] | \b[A-Za-z]:\\[nrt])
    | ' (?:\\.|[^'\\])*? \\[\\']
    | (?!["']) (?:(?!\s\#)[^\n])*? \\(?:[ "'$`\#\\]|$)
    """,
    re.VERBOSE | re.DOTALL,
)
"""A backslash that was probably meant as in a shell.

It leaves out those that people write for dotenv: `"one\\ntwo"`, and `DOMAIN\\user` without quotes.
"""


def _parse_dotenv(text: str, *, warns_of_backslashes: bool) -> Iterator[_Statement]:
    end = 0
    for binding in parse_stream(io.StringIO(text)):
        # The parser counts the empty lines before a variable as its beginning.
        written = binding.original.string.lstrip()
        end += len(binding.original.string)
        offset, name, value = end - len(written), binding.key, binding.value
        written_value = written.partition("=")[2].lstrip()
        if written.startswith(";"):
            # The parser knows no such comment, and has read it as an assignment.
            if hidden := written.rstrip().count("\n"):
                lines = "line" if hidden == 1 else f"{hidden} lines"
                yield _Statement(offset, warning=f"a quote in this comment hides the next {lines}; begin it with #")
        elif name is None and not binding.error:
            continue
        elif binding.error or name is None or value is None or not _DOTENV_NAME.fullmatch(name):
            yield _Statement(offset, error=_NOT_AN_ASSIGNMENT)
        elif _DOTENV_REFERENCE.search(value) and not written_value.startswith("'"):
            yield _Statement(offset, name, value, "${...} is not replaced; write the value, or put it in single quotes")
        elif warns_of_backslashes and _DOUBTFUL_BACKSLASH.match(written_value):
            remedy = "in envFile, write {path: FILE, format: systemd} for a shell's way, or format: dotenv for this one"
            yield _Statement(offset, name, value, f"a backslash here is not read as in a shell; {remedy}")
        else:
            yield _Statement(offset, name, value)


# systemd's EnvironmentFile=

_SYSTEMD_NAME: Final = re.compile(r"[A-Za-z_]\w*", re.ASCII)
_SYSTEMD_QUOTED: Final = re.compile(
    r"""[ \t]*(?:'(?P<single>[^']*)(?P<single_end>'?)|"(?P<double>(?:\\.|[^"\\])*)\\?(?P<double_end>"?))""", re.DOTALL
)
_SYSTEMD_STATEMENT: Final = re.compile(
    rf"""
      (?P<comment> [\#;][^\r\n]* )
    | (?P<name> [^ \t\r\n][^=\r\n]* )
      (?: = (?P<quoted>(?:{_SYSTEMD_QUOTED.pattern})*) [ \t]* (?P<rest>(?:\\.?|[^\\\r\n])*) )?
    """,
    re.VERBOSE | re.DOTALL,
)
"""A comment or an assignment. Quotes count only until the first character outside of them."""
_NEXT_ASSIGNMENT: Final = re.compile(r"\n[ \t]*[^\s#;]")


def _parse_systemd(text: str) -> Iterator[_Statement]:
    for found in _SYSTEMD_STATEMENT.finditer(text):
        if comment := found["comment"]:
            is_continued = (len(comment) - len(comment.rstrip("\\"))) % 2 == 1
            if is_continued and _NEXT_ASSIGNMENT.match(text, found.end()):
                warning = "the next line counts, but is part of this comment before systemd 254; remove the backslash"
                yield _Statement(found.start(), warning=warning)
            continue
        name = found["name"].rstrip(" \t")
        if found["rest"] is None or not _SYSTEMD_NAME.fullmatch(name):
            yield _Statement(found.start(), warning="is ignored, as by systemd; write NAME=VALUE, without `export`")
            continue
        value, warning = "", ""
        for part in _SYSTEMD_QUOTED.finditer(found["quoted"]):
            value += part["single"] or re.sub(r'\\(?:(["\\`$])|\n)', r"\1", part["double"] or "")
            if not part["single_end"] and not part["double_end"]:
                warning = "its quote is not closed, so the rest of the file is its value; close the quote"
        value += re.sub(r"\\(?:([^\r\n])|[\r\n]|\Z)|(?<![ \t])[ \t]+\Z|(?<=\\[ \t])[ \t]+\Z", r"\1", found["rest"])
        yield _Statement(found.start(), name, value, warning)


# Compose's env_file

_COMPOSE_NAME: Final = re.compile(r"[\w.\[\]-]+")
_COMPOSE_STATEMENT: Final = re.compile(
    rf"""
      (?P<comment> \#[^\n]* )
    | (?:export[^\S\n]+)? (?P<name>{_COMPOSE_NAME.pattern}) [^\S\n]*+
      (?: $ | [=:] [^\S\n]*+
          (?: '(?P<single>(?:\\.|[^'\\])*)' | "(?P<double>(?:\\.|[^"\\])*)" | (?!["'])(?P<plain>[^\n]*) )
      )
    | \S[^\n]*
    """,
    re.VERBOSE | re.DOTALL | re.MULTILINE,
)
_COMPOSE_ESCAPES: Final = dict(zip('abfnrtv"\\', '\a\b\f\n\r\t\v"\\', strict=True)) | {"$": "$$"}
_COMPOSE_REFERENCE: Final = re.compile(
    r"\$(?:\$|(?P<bare>[A-Za-z_]\w*)|\{(?:(?P<braced>[A-Za-z_]\w*)(?:\}|(?P<operator>:?[-+?])))?)", re.ASCII
)
_MAX_REFERENCE_DEPTH: Final = 20
_MAX_INSERTED_CHARACTERS: Final = 1 << 20
"""Without a limit for the references of one file, each line could double a value."""


class _InvalidValueError(Exception):
    """Its message has the cause and the remedy."""


class _ComposeReferences:
    """Replaces `$NAME` and `${NAME:-default}` in the values of one file."""

    def __init__(self, earlier: Mapping[str, str], overriding: Mapping[str, str]) -> None:
        self._known = {**earlier, **overriding}
        self._overriding = overriding
        self._inserted = 0
        self._has_unknown_name = False

    def assign(self, offset: int, name: str, template: str, *, is_literal: bool) -> _Statement:
        """Return the assignment of a value, and remember it for later references."""
        self._has_unknown_name = False
        try:
            value = template if is_literal else self._expand(template, depth=0)
        except _InvalidValueError as error:
            return _Statement(offset, error=str(error))
        if "\0" in value:
            return _Statement(offset, error="an escape gives a NUL, which no variable can hold; remove it")
        if name not in self._overriding:
            self._known[name] = value
        warning = (
            "a $ refers to a variable that counts as unset, where Compose would also search its environment and .env; "
            "set it in an earlier line, or write $$ for a dollar sign"
        )
        return _Statement(offset, name, value, warning if self._has_unknown_name else "")

    def _expand(self, template: str, *, depth: int) -> str:
        parts, end = [], 0
        while found := _COMPOSE_REFERENCE.search(template, end):
            parts.append(template[end : found.start()])
            end, operand = found.end(), ""
            if found["operator"] and (closing := _find_closing_brace(template, end)) is not None:
                end, operand = closing + 1, template[end:closing]
            elif found["operator"] or found[0] == "${":
                raise _InvalidValueError("expected ${NAME} or ${NAME:-default}; write $$ for a dollar sign")
            name = found["bare"] or found["braced"]
            parts.append(self._resolve(name, found["operator"] or "", operand, depth) if name else "$")
        return "".join((*parts, template[end:]))

    def _resolve(self, name: str, operator: str, operand: str, depth: int) -> str:
        value = self._known.get(name, "")
        self._has_unknown_name |= name not in self._known
        self._inserted += len(value)
        if self._inserted > _MAX_INSERTED_CHARACTERS or depth > _MAX_REFERENCE_DEPTH:
            raise _InvalidValueError("its references are too long or too deeply nested; write the value")
        is_set = bool(value) if operator.startswith(":") else name in self._known
        if operator.endswith("?") and not is_set:
            raise _InvalidValueError("${NAME?} requires a variable that has no value; set it in an earlier line")
        return self._expand(operand, depth=depth + 1) if operator.endswith("+" if is_set else "-") else value


def _find_closing_brace(template: str, start: int) -> int | None:
    """Return the index of the brace that ends the reference that is open at `start`, within its line."""
    depth, last = 1, None
    for found in re.compile(r"[{}\n]").finditer(template, start):
        if found[0] == "\n":
            break
        depth, last = (depth + 1, last) if found[0] == "{" else (depth - 1, found.start())
        if depth == 0:
            break
    return last


def _decode_escape(found: re.Match[str]) -> str:
    if found["digits"] is None:
        return _COMPOSE_ESCAPES.get(found[1], found[0])
    return chr(int(found["digits"], 8)) if re.fullmatch("[0-3][0-7]{2}", found["digits"]) else f"\\{found['digits']}"


def _parse_compose(text: str, references: _ComposeReferences) -> Iterator[_Statement]:
    for found in _COMPOSE_STATEMENT.finditer(text):
        if found["single"] is not None:
            template = re.sub(r"\\(')|(\\.)", r"\1\2", found["single"], flags=re.DOTALL)
        elif found["double"] is not None:
            template = re.sub(r"\\(0(?P<digits>[0-9]{0,3})|.)", _decode_escape, found["double"])
        elif found["plain"] is not None:
            template = found["plain"].partition(" #")[0].rstrip()
        else:
            if found["name"]:
                yield _Statement(found.start(), warning=_NAME_WITHOUT_VALUE)
            elif not found["comment"]:
                yield _Statement(found.start(), error=_NOT_AN_ASSIGNMENT)
            continue
        yield references.assign(found.start(), found["name"], template, is_literal=found["single"] is not None)


# Compose's `format: raw`, and `docker run --env-file`


def _parse_raw(text: str) -> Iterator[_Statement]:
    for found in re.finditer(r"\S[^\n]*", text):
        name, equals_sign, value = found[0].removesuffix("\r").partition("=")
        if name.startswith("#"):
            continue
        if not _COMPOSE_NAME.fullmatch(name):
            # Docker takes more names. But `plan` shows names, and this one may be a part of a secret.
            yield _Statement(
                found.start(), warning="is ignored; write NAME=VALUE, with a name of letters, digits and _.-"
            )
        elif equals_sign:
            yield _Statement(found.start(), name, value)
        else:
            yield _Statement(found.start(), warning=_NAME_WITHOUT_VALUE)
