"""Reads the private `envFile` files, which hold environment variables for an agent's members.

No message shows any text of these files.
"""

from __future__ import annotations

import shlex
from typing import TYPE_CHECKING, Final

from quaestor_actors.config.checks.private_file import FileNeed, read_private_file
from quaestor_actors.config.files import report_copy_used
from quaestor_actors.config.yaml.report import PlaceInFile
from quaestor_actors.config.yaml.text import decode_text, locate_end
from quaestor_actors.core.keys.value_types import EnvFileFormat
from quaestor_actors.core.placeholders import fill_placeholders
from quaestor_actors.core.secrets.variable_files import VariableFile, parse_variable_file
from quaestor_actors.util.bounded import UnresponsiveError
from quaestor_actors.util.data_classes import dataclass
from quaestor_actors.util.directory_names import follow_links
from quaestor_actors.util.paths import make_absolute, require_answer
from quaestor_actors.util.secret_file import ENV_FILE_RULES

if TYPE_CHECKING:
    from collections.abc import Mapping

    from quaestor_actors.config.files import ConfigFiles
    from quaestor_actors.config.keys.agents import AgentSection
    from quaestor_actors.config.yaml.report import ConfigReport

MAX_ENV_FILE_BYTES: Final = 128 * 1024
"""Linux starts no process with a longer variable; see MAX_ARG_STRLEN in execve(2)."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AgentSecrets:
    variables: tuple[tuple[str, str], ...] = ()
    """Sorted by name, so that their order in the files is no reason to replace a member."""
    missing_file: str | None = None


class EnvFileReader:
    """Reads the `envFile` files of one configuration, each only once however many agents name it."""

    def __init__(self, files: ConfigFiles, report: ConfigReport) -> None:
        self._files = files
        self._report = report
        self._texts: dict[str, str] = {}
        self._last_parsed: dict[tuple[str, EnvFileFormat | None], VariableFile] = {}

    def read_secrets(self, agent: AgentSection) -> AgentSecrets:
        """Of two variables with the same name, the later one wins."""
        section = agent.section
        variables: dict[str, str] = {}
        missing = None
        overriding = section.keys.environment_variables
        for at, item in enumerate(section.keys.env_file):
            path = make_absolute(self._files.folder / item.path)
            place = section.entries["envFile"].locate_item(at)
            if path not in self._texts and (content := self._read(path, place)) is not None:
                self._texts[path] = _decode(content, self._report.for_file(path))
            if path not in self._texts:
                missing = missing or path
                continue
            found = self._parse(path, item.format, earlier=variables, overriding=overriding)
            if overriding and at >= section.entries["envFile"].default_count:
                defaults = list(overriding)[: section.entries["environmentVariables"].default_count]
                for name in (name for name in defaults if found.get(name, overriding[name]) != overriding[name]):
                    remedy = "remove it there, or move it to an envFile of agentDefaults"
                    self._report.warn(
                        place, f"agentDefaults.environmentVariables overrides this file's {name}; {remedy}"
                    )
            variables |= found
        for name in variables.keys() & overriding.keys():
            del variables[name]
        return AgentSecrets(variables=tuple(sorted(variables.items())), missing_file=missing)

    def _parse(
        self, path: str, file_format: EnvFileFormat | None, *, earlier: Mapping[str, str], overriding: Mapping[str, str]
    ) -> Mapping[str, str]:
        """Return the variables of a file that has been read, and report those of its problems that are new."""
        before = self._last_parsed.get((path, file_format))
        # Only in Compose's format do the values depend on the agent.
        if before is not None and file_format is not EnvFileFormat.COMPOSE:
            return before.variables
        # No placeholder is replaced in the values of a file, so none may get into them.
        plain = {
            name: value
            for name, value in overriding.items()
            if fill_placeholders(value, host_name="", port=0, number=0, value="") == value
        }
        parsed = parse_variable_file(self._texts[path], file_format, earlier=earlier, overriding=plain)
        self._last_parsed[path, file_format] = parsed
        report = self._report.for_file(path)
        for problem in () if before is not None and before.problems == parsed.problems else parsed.problems:
            place = PlaceInFile(line=problem.line, column=problem.column, key_path=problem.name)
            (report.add_error if problem.is_error else report.warn)(place, problem.message)
        return parsed.variables

    def _read(self, path: str, place: PlaceInFile) -> bytes | None:
        """Return None after reporting why the file cannot be used."""
        self._files.watch(path)
        if path in self._files.archived_secrets:
            return self._files.keep_secret(path, self._files.archived_secrets[path])
        try:
            require_answer(follow_links(path, self._files.links))
        except UnresponsiveError as error:
            if (in_force := self._files.in_force) is not None and path in in_force.secrets:
                report_copy_used(error, place, self._report)
                return self._files.keep_secret(path, in_force.secrets[path])
        file = read_private_file(
            follow_links(path, self._files.links),
            ENV_FILE_RULES,
            FileNeed.MAY_BE_MISSING,
            hint=f"create it with: install -m 600 /dev/null {shlex.quote(path)}",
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
        return self._files.keep_secret(path, file.content)


def _decode(content: bytes, report: ConfigReport) -> str:
    """Bytes that are not UTF-8 reach the members unchanged."""
    try:
        text = decode_text(content)
    except UnicodeError as error:
        report.add_error(PlaceInFile(), f"{error}; save it as UTF-8")
        return ""
    if "\0" in text:
        report.add_error(
            locate_end(text.partition("\0")[0]), "a NUL, which no variable can hold; save the file as UTF-8"
        )
        return ""
    return text
