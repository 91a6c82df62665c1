"""`envFile`: private files with variables for an agent's members. No message shows any text of these files."""

from __future__ import annotations

import io
import re
import shlex
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from dotenv.parser import parse_stream

from quaestor_actors.config.checks.private_file import Need, read_private_file
from quaestor_actors.config.files import report_stand_in
from quaestor_actors.config.yaml.report import Place
from quaestor_actors.config.yaml.text import LINE_BREAK, place_at, text_in
from quaestor_actors.core.secrets.configuration_masking import is_rest_of_key
from quaestor_actors.util.bounded import UnresponsiveError
from quaestor_actors.util.directory_names import followed
from quaestor_actors.util.paths import absolute, require_answer
from quaestor_actors.util.secret_file import ENV_FILE

if TYPE_CHECKING:
    from quaestor_actors.config.files import ConfigFiles
    from quaestor_actors.config.keys.agents import AgentSection
    from quaestor_actors.config.yaml.report import Report

MAX_BYTES: Final = 128 * 1024
"""Linux starts no process with a longer variable; see MAX_ARG_STRLEN in execve(2)."""

_NAME: Final = re.compile(r"[A-Za-z_][\w.-]*", re.ASCII)
_REFERENCE: Final = re.compile(r"\$\{[A-Za-z_]\w*(?::?-[^}]*)?\}", re.ASCII)
_SINGLE_QUOTED: Final = re.compile(r"[^=]*=\s*'")


@dataclass(frozen=True, slots=True, kw_only=True)
class Secrets:
    """The variables of an agent's files."""

    variables: tuple[tuple[str, str], ...] = ()
    """In the order of their names, so the order in the files is no reason to replace a member."""
    missing_file: str | None = None


class EnvFiles:
    """The `envFile`s of one configuration. Each is read once, however many agents name it."""

    def __init__(self, files: ConfigFiles, report: Report) -> None:
        """Read nothing yet."""
        self._files = files
        self._report = report
        self._read: dict[str, dict[str, str]] = {}

    def secrets_of(self, agent: AgentSection) -> Secrets:
        """Return the variables of an agent's files; of two with one name, the later one counts. Report the faults."""
        section = agent.section
        variables: dict[str, str] = {}
        missing = None
        for at, name in enumerate(section.keys.env_file):
            path = absolute(self._files.folder / name)
            if (
                path not in self._read
                and (content := self._content(path, section.entries["envFile"].item(at))) is not None
            ):
                self._read[path] = _variables_in(content, self._report.about(path))
            if path not in self._read:
                missing = missing or path
            variables |= self._read.get(path, {})
        for name in variables.keys() & section.keys.environment_variables.keys():
            del variables[name]
        return Secrets(variables=tuple(sorted(variables.items())), missing_file=missing)

    def _content(self, path: str, place: Place) -> bytes | None:
        """Return the content of a file; None: the report says why there is none."""
        self._files.watch(path)
        if path in self._files.secret_files:
            return self._files.take_secret_file(path, self._files.secret_files[path])
        try:
            require_answer(followed(path, self._files.links))
        except UnresponsiveError as error:
            if (in_force := self._files.in_force) is not None and path in in_force.secrets:
                report_stand_in(error, place, self._report)
                return self._files.take_secret_file(path, in_force.secrets[path])
        file = read_private_file(
            followed(path, self._files.links),
            ENV_FILE,
            Need.MAY_BE_MISSING,
            to_make=f"create it with: install -m 600 /dev/null {shlex.quote(path)}",
            place=place,
            report=self._report,
            max_bytes=MAX_BYTES + 1,
        )
        if file is None:
            return None
        if len(file.content) > MAX_BYTES:
            self._report.fault(place, f"{path} is larger than {MAX_BYTES >> 10} KiB; give the program its path instead")
            return None
        return self._files.take_secret_file(path, file.content)


def _variables_in(content: bytes, report: Report) -> dict[str, str]:
    text = _decoded(content, report)
    variables: dict[str, str] = {}
    first_lines: dict[str, int] = {}
    for binding in parse_stream(io.StringIO(text)):
        # The parser counts the empty lines before a variable as its beginning.
        written = binding.original.string.lstrip()
        start = place_at(binding.original.string.removesuffix(written))
        place = Place(line=binding.original.line + start.line - 1, column=start.column)
        name, value = binding.key, binding.value
        # In the files of systemd, a semicolon begins a comment, too.
        if written.startswith(";") or (name is None and not binding.error):
            continue
        if binding.error or name is None or value is None or not _NAME.fullmatch(name):
            report.fault(place, "expected NAME=VALUE; close every quote, and put a value of several lines in quotes")
            continue
        if is_rest_of_key(name, value):
            report.warn(place, "looks like the end of a key in base64; write the key in one line, or in quotes")
        elif name in first_lines:
            report.warn(place.named(name), f"is already in line {first_lines[name]}; this value counts")
        if _REFERENCE.search(value) and not _SINGLE_QUOTED.match(written):
            report.warn(place.named(name), "${...} is not replaced; write the value, or put it in single quotes")
        first_lines.setdefault(name, place.line)
        variables[name] = value
    return variables


def _decoded(content: bytes, report: Report) -> str:
    """Return the text of a file. Bytes that are not UTF-8 reach the members as they are."""
    try:
        text = text_in(content)
    except UnicodeError as error:
        report.fault(Place(), f"{error}; save it as UTF-8")
        return ""
    if "\0" in text:
        report.fault(place_at(text.partition("\0")[0]), "a NUL, which no variable can hold; save the file as UTF-8")
        return ""
    return LINE_BREAK.sub("\n", text)
