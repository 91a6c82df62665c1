"""Translates the variables and the Exec lines of a systemd service.

The import splits and expands each line by systemd's rules. A shell only chains commands, and inserts quoted variables.
"""

from __future__ import annotations

import glob
import os
import re
import shlex
import shutil
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from quaestor_actors.core.keys.value_types import EnvFileFormat, EnvFileItem
from quaestor_actors.core.placeholders import MAIN_PID_VARIABLE
from quaestor_actors.importing.agents import ImportedAgent, ImportedValue, ImportResult
from quaestor_actors.importing.commands import set_command
from quaestor_actors.importing.formats.unit_file import split_raw_words, split_variable_value, unquote_word
from quaestor_actors.importing.references import UntranslatableError
from quaestor_actors.importing.settings import SettingNode, SourceSettings
from quaestor_actors.importing.source import SourceLine
from quaestor_actors.importing.tools.systemd_units import DIRECTORY_SETTINGS, SystemdUnit
from quaestor_actors.importing.variables import read_variables

_SEARCH_PATH: Final = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
"""The directories in which systemd looks for a program, whatever the service's PATH says."""
_INHERITED: Final = frozenset({"HOME", "USER", "LOGNAME", "SHELL", "PATH", "LANG", "XDG_RUNTIME_DIR"})
"""The variables that systemd gives a service by itself, and that a member has too."""
_NAME: Final = re.compile(r"[A-Za-z_]\w*", re.ASCII)
_REFERENCE: Final = re.compile(r"(\$\$|\$\{[^:}]*\}?)")


@dataclass(frozen=True, slots=True)
class _Reference:
    """A part of a word that is the value of one of the member's variables."""

    name: str


_Word = list[str | _Reference]


@dataclass(frozen=True, slots=True)
class _Command:
    words: list[_Word]
    may_fail: bool

    @property
    def plain_words(self) -> list[str] | None:
        """The words, or None if one of them has a reference."""
        if any(isinstance(part, _Reference) for word in self.words for part in word):
            return None
        return ["".join(map(str, word)) for word in self.words]

    @property
    def script(self) -> str:
        """The command for a shell, which splits no word and expands no pattern in it."""
        return " ".join(
            "".join(f'"${{{part.name}}}"' if isinstance(part, _Reference) else shlex.quote(part) for part in word)
            for word in self.words
        )


@dataclass(slots=True)
class ServiceCommands:
    """The translator of one service's variables and commands. Call `add_variables` first."""

    agent: ImportedAgent
    service: SourceSettings
    unit: SystemdUnit
    _file_variables: dict[str, str] = field(default_factory=dict)
    _has_unread_file: bool = False

    def add_variables(self, result: ImportResult) -> None:
        """Set the agent's `environmentVariables` and `envFile`."""
        for name, (variable, specifier) in DIRECTORY_SETTINGS.items():
            with self.service.catch_errors(name, self.service.locate(name)):
                names = (each.partition(":")[0] for each in self.unit.iter_values("Service", name))
                if paths := ":".join(self.unit.expand(f"%{specifier}/{each}") for each in names):
                    self.agent.variables[variable] = ImportedValue(paths)
        for item in self.service.take_list("Environment"):
            with self.service.catch_errors("Environment", item.origin):
                for word in split_raw_words(str(item.value)):
                    name, is_assignment, value = self.unit.expand(unquote_word(word)).partition("=")
                    if is_assignment and _NAME.fullmatch(name):
                        self.agent.variables[name] = ImportedValue(value, item.origin)
                    else:
                        reason = "systemd ignores a word that is not NAME=value; quote the whole pair"
                        self.agent.add_warning(item.origin, "Environment", reason)
        files: list[EnvFileItem] = []
        for item in self.service.take_list("EnvironmentFile"):
            with self.service.catch_errors("EnvironmentFile", item.origin):
                files += self._read_files(item, result)
        if files:
            self.agent.set_key("envFile", tuple(files), self.service.find_origin("EnvironmentFile"))
        # systemd prefers the values of the files, and quaestor those of environmentVariables.
        for name in self._file_variables:
            self.agent.variables.pop(name, None)

    def _read_files(self, item: SettingNode, result: ImportResult) -> Iterator[EnvFileItem]:
        text = self.service.expand(item)
        pattern = text.removeprefix("-")
        if not pattern.startswith("/"):
            raise UntranslatableError("systemd ignores a path that is not absolute")
        files = sorted(glob.glob(pattern))  # noqa: PTH207 - absolute
        if not files and text != pattern:
            raise UntranslatableError("is optional, and missing on this machine; import again when it exists")
        if files and files != [pattern]:
            reason = "became the files that match now; the variables of later ones are missing"
            self.agent.add_warning(item.origin, "EnvironmentFile", reason)
        for file in files or [pattern]:
            if os.access(file, os.R_OK):
                self._file_variables |= read_variables(result.sources, Path(file), EnvFileFormat.SYSTEMD)
            else:
                self._has_unread_file = True
                if self.agent.variables:
                    reason = "cannot be read, so environmentVariables wins over it; remove names that both have"
                    self.agent.add_warning(item.origin, "EnvironmentFile", reason)
            yield EnvFileItem(file, EnvFileFormat.SYSTEMD)

    def add_start(self) -> None:
        """Set the agent's command from ExecStartPre= and ExecStart=."""
        preparations, commands = self._read_commands("ExecStartPre"), self._read_commands("ExecStart")
        if not commands:
            return
        *steps, last = *preparations, *commands
        if last.may_fail:
            self.service.add_warning("ExecStart", "an exit code other than 0 is a failure here, in spite of the -")
        words = None if steps else last.plain_words
        script = " && ".join([*map(_format_step, steps), f"exec {last.script}"])
        set_command(self.agent, words or ["sh", "-c", script], self.service.find_origin("ExecStart"))

    def add_stop(self, *, sends_signal: bool) -> None:
        """Set `stopCommand` from ExecStop=. The agent's stop signal and its target must be set first.

        systemd sends the signal when the commands have ended, and quaestor sends none after a command that succeeds.
        So the command ends by sending it.
        """
        if not (commands := self._read_commands("ExecStop")):
            return
        script = " && ".join(map(_format_step, commands))
        if sends_signal:
            signal = str(self.agent.get_key("stopSignal") or "SIGTERM").removeprefix("SIG")
            group = "" if self.agent.get_key("stopSignalTarget") == "main" else "-"
            script += f"; kill -{signal} {group}${MAIN_PID_VARIABLE} 2>/dev/null || true"
        self.agent.set_key("stopCommand", ["sh", "-c", script], self.service.find_origin("ExecStop"))

    def _read_commands(self, setting: str) -> list[_Command]:
        commands = []
        for item in self.service.take_list(setting):
            with self.service.catch_errors(setting, item.origin):
                for raw_words in _split_commands(split_raw_words(str(item.value))):
                    words = [self.unit.expand(unquote_word(word)) for word in raw_words]
                    commands.append(self._expand_command(words, setting, item.origin))
        return commands

    def _expand_command(self, words: list[str], setting: str, origin: SourceLine) -> _Command:
        program = words[0].lstrip("@-:+!")
        prefixes, arguments = words[0].removesuffix(program), words[1:]
        if set(prefixes) & set("+!") and self.agent.get_key("user"):
            self.agent.add_warning(origin, setting, "runs as the agent's user, and fails if it needs root")
        if "@" in prefixes:
            self.agent.add_warning(origin, setting, "the program gets its path as its name, not the word after @")
            arguments = arguments[1:]
        if "PATH" in self._file_variables.keys() | self.agent.variables.keys():
            program = shutil.which(program, path=_SEARCH_PATH) or program
        expanded: list[_Word] = [[program]]
        for word in arguments:
            if ":" in prefixes:
                expanded.append([word])
            elif re.match(r"\$(?![{$])", word):
                expanded += self._expand_to_words(word[1:], setting, origin)
            else:
                expanded.append(self._expand_word(word, setting))
        return _Command(expanded, may_fail="-" in prefixes)

    def _is_members_own(self, name: str, setting: str) -> bool:
        """Return whether a variable's value must be taken from the member's environment."""
        if name in self.agent.variables:
            return False
        is_main_pid = name == MAIN_PID_VARIABLE and setting == "ExecStop"
        return is_main_pid or name in self._file_variables.keys() | _INHERITED

    def _expand_word(self, word: str, setting: str) -> _Word:
        """Replace `${NAME}` and `$$`. A variable of a file stays a reference, because it may be a secret."""
        parts: _Word = []
        for at, piece in enumerate(_REFERENCE.split(word)):
            name = piece[2:-1]
            if not (at % 2 and piece.endswith("}")):
                parts.append("$" if piece == "$$" else piece)
            elif entry := self.agent.variables.get(name):
                parts.append(str(entry.value))
            elif self._is_members_own(name, setting) or ("envFile" in self.agent.config_keys and _NAME.fullmatch(name)):
                parts.append(_Reference(name))
        return [part for part in parts if part] or [""]

    def _expand_to_words(self, name: str, setting: str, origin: SourceLine) -> list[_Word]:
        """Return the words that `$NAME` stands for: none, one or several."""
        if entry := self.agent.variables.get(name):
            return [[word] for word in split_variable_value(str(entry.value))]
        if name not in self._file_variables and self._is_members_own(name, setting):
            return [[_Reference(name)]]
        value = self._file_variables.get(name, "")
        words = split_variable_value(value)
        # A single word that is no option may be a secret, so it stays in its file.
        stays_in_file = words == [value] and not value.startswith("-")
        if stays_in_file:
            reason = "stays one argument, even if its value gets spaces or becomes empty"
        elif self._has_unread_file and name not in self._file_variables:
            reason = "its arguments are MISSING, because EnvironmentFile cannot be read; import again when it can"
        else:
            reason = "became the arguments that it has now; a change in EnvironmentFile no longer reaches them"
        if "envFile" in self.agent.config_keys and _NAME.fullmatch(name):
            self.agent.add_warning(origin, f"{setting} ${name}", reason)
        return [[_Reference(name)]] if stays_in_file else [[word] for word in words]


def _format_step(command: _Command) -> str:
    return f"{{ {command.script} || true; }}" if command.may_fail else command.script


def _split_commands(words: list[str]) -> list[list[str]]:
    """Split the words of an Exec line into commands at each lone semicolon."""
    commands: list[list[str]] = [[]]
    for word in words:
        if word == ";":
            commands.append([])
        else:
            commands[-1].append(word)
    return [command for command in commands if command]
