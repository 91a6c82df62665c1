"""Reads the private `envFile` files, which hold environment variables for an agent's members.

No message shows any text of these files.
"""

from __future__ import annotations

import io
import re
import shlex
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from dotenv.parser import parse_stream

from quaestor_actors.config.checks.private_file import SecretFileRequirement, read_private_file
from quaestor_actors.config.files import report_cached_copy_used
from quaestor_actors.config.yaml.report import PlaceInFile
from quaestor_actors.config.yaml.text import LINE_BREAK, decode_with_detected_encoding, locate_end_of_text
from quaestor_actors.core.secrets.configuration_masking import is_last_line_of_base64_secret
from quaestor_actors.util.bounded import UnresponsiveError
from quaestor_actors.util.directory_names import replace_symlinks_with_targets
from quaestor_actors.util.paths import make_absolute, require_responsive_file_system
from quaestor_actors.util.secret_file import ENV_FILE_RULES

if TYPE_CHECKING:
    from quaestor_actors.config.files import ConfigFiles
    from quaestor_actors.config.keys.agents import AgentSection
    from quaestor_actors.config.yaml.report import ConfigReport

MAX_ENV_FILE_BYTES: Final = 128 * 1024
"""The maximum size of an `envFile` in bytes.

Linux starts no process with a longer variable; see MAX_ARG_STRLEN in execve(2).
"""

_VARIABLE_NAME_PATTERN: Final = re.compile(r"[A-Za-z_][\w.-]*", re.ASCII)
_VARIABLE_REFERENCE_PATTERN: Final = re.compile(r"\$\{[A-Za-z_]\w*(?::?-[^}]*)?\}", re.ASCII)
_SINGLE_QUOTED_PATTERN: Final = re.compile(r"[^=]*=\s*'")


@dataclass(frozen=True, slots=True, kw_only=True)
class AgentSecrets:
    """The environment variables that were read from an agent's `envFile` files."""

    variables: tuple[tuple[str, str], ...] = ()
    """The names and values of the environment variables, sorted by name.

    They are sorted so that their order in the files is no reason to replace a member.
    """
    missing_file: str | None = None


class EnvFileReader:
    """Reads the `envFile` files of one configuration, each only once however many agents name it."""

    def __init__(self, files: ConfigFiles, report: ConfigReport) -> None:
        """Start with an empty cache; files are read on demand."""
        self._files = files
        self._report = report
        self._variables_by_path: dict[str, dict[str, str]] = {}

    def read_agent_secrets(self, agent: AgentSection) -> AgentSecrets:
        """Return the environment variables from an agent's `envFile` files, and report their errors.

        Of two variables with the same name, the later one wins.
        """
        section = agent.parsed_section
        variables: dict[str, str] = {}
        missing = None
        for at, name in enumerate(section.keys.env_file):
            path = make_absolute(self._files.absolute_config_directory / name)
            if (
                path not in self._variables_by_path
                and (content := self._read_content(path, section.entries["envFile"].locate_item(at))) is not None
            ):
                self._variables_by_path[path] = _parse_variables(
                    content, self._report.create_report_for_other_file(path)
                )
            if path not in self._variables_by_path:
                missing = missing or path
            variables |= self._variables_by_path.get(path, {})
        for name in variables.keys() & section.keys.environment_variables.keys():
            del variables[name]
        return AgentSecrets(variables=tuple(sorted(variables.items())), missing_file=missing)

    def _read_content(self, path: str, place: PlaceInFile) -> bytes | None:
        """Return the content of an `envFile`, or None after reporting why it cannot be used."""
        self._files.watch_file(path)
        if path in self._files.archived_secret_values:
            return self._files.record_secret_file(path, self._files.archived_secret_values[path])
        try:
            require_responsive_file_system(replace_symlinks_with_targets(path, self._files.symlink_targets))
        except UnresponsiveError as error:
            if (in_force := self._files.configuration_in_force) is not None and path in in_force.secrets:
                report_cached_copy_used(error, place, self._report)
                return self._files.record_secret_file(path, in_force.secrets[path])
        file = read_private_file(
            replace_symlinks_with_targets(path, self._files.symlink_targets),
            ENV_FILE_RULES,
            SecretFileRequirement.MAY_BE_MISSING,
            creation_hint=f"create it with: install -m 600 /dev/null {shlex.quote(path)}",
            place=place,
            report=self._report,
            max_bytes=MAX_ENV_FILE_BYTES + 1,
        )
        if file is None:
            return None
        if len(file.content) > MAX_ENV_FILE_BYTES:
            self._report.add_error(
                place, f"{path} is larger than {MAX_ENV_FILE_BYTES >> 10} KiB; give the program its path instead"
            )
            return None
        return self._files.record_secret_file(path, file.content)


def _parse_variables(content: bytes, report: ConfigReport) -> dict[str, str]:
    text = _decode_env_file(content, report)
    variables: dict[str, str] = {}
    first_lines: dict[str, int] = {}
    for binding in parse_stream(io.StringIO(text)):
        # The parser counts the empty lines before a variable as its beginning.
        written = binding.original.string.lstrip()
        start = locate_end_of_text(binding.original.string.removesuffix(written))
        place = PlaceInFile(line=binding.original.line + start.line - 1, column=start.column)
        name, value = binding.key, binding.value
        # In the files of systemd, a semicolon begins a comment, too.
        if written.startswith(";") or (name is None and not binding.error):
            continue
        if binding.error or name is None or value is None or not _VARIABLE_NAME_PATTERN.fullmatch(name):
            report.add_error(
                place, "expected NAME=VALUE; close every quote, and put a value of several lines in quotes"
            )
            continue
        if is_last_line_of_base64_secret(name, value):
            report.warn(place, "looks like the end of a key in base64; write the key in one line, or in quotes")
        elif name in first_lines:
            report.warn(place.with_key_path(name), f"is already in line {first_lines[name]}; this value counts")
        if _VARIABLE_REFERENCE_PATTERN.search(value) and not _SINGLE_QUOTED_PATTERN.match(written):
            report.warn(
                place.with_key_path(name), "${...} is not replaced; write the value, or put it in single quotes"
            )
        first_lines.setdefault(name, place.line)
        variables[name] = value
    return variables


def _decode_env_file(content: bytes, report: ConfigReport) -> str:
    """Decode the bytes of an `envFile` to text.

    Bytes that are not UTF-8 reach the members unchanged.
    """
    try:
        text = decode_with_detected_encoding(content)
    except UnicodeError as error:
        report.add_error(PlaceInFile(), f"{error}; save it as UTF-8")
        return ""
    if "\0" in text:
        report.add_error(
            locate_end_of_text(text.partition("\0")[0]), "a NUL, which no variable can hold; save the file as UTF-8"
        )
        return ""
    return LINE_BREAK.sub("\n", text)
