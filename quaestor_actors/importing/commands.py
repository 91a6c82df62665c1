"""Converts an imported command into `executablePath` and `commandLineArguments`, with a shell only where needed."""

from __future__ import annotations

import os
import re
import shlex
import shutil
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

from quaestor_actors.config.yaml.report import SPECIAL_SPACE_PATTERN
from quaestor_actors.importing.agents import ImportedAgent
from quaestor_actors.importing.references import has_placeholders, list_variables, resolve_path
from quaestor_actors.importing.settings import SourceSettings
from quaestor_actors.importing.source import SourceLine
from quaestor_actors.util.paths import is_file

_SHELLS: Final = frozenset({"sh", "bash"})
_QUOTED: Final = re.compile(r"""'[^']*'|"[^"$`\\]*\"""")
_EXPANSION: Final = re.compile(r"[$`*?\[{~\\\0]")
_OPERATOR: Final = re.compile(r"[|&;<>()\n#]")
_BUILTIN: Final = re.compile(
    r"\w+=.*|[.:!{]|alias|case|cd|command|eval|exec|exit|export|for|if|read|set|source|time|trap|ulimit|umask|unset|"
    r"until|wait|while",
    re.DOTALL,
)
"""These first words need a shell: built-ins, keywords and `NAME=value`."""
_SIMPLE_CHAIN: Final = re.compile(
    r"""(?!.*[|;<>()\n#`'"\\])(?:[^&]+&&)*+\s*+(?:\w+=[^\s&]*+\s++)*+(?P<program>[^\s&]++)[^&]*""", re.DOTALL
)
"""Commands that are joined by `&&` alone, without quotes."""


def _split(command: str) -> list[str]:
    try:
        return shlex.split(command)
    except ValueError:
        raise ValueError("a quote is not closed, or a backslash ends the command; close or remove it") from None


def split_expanded(
    agent: ImportedAgent, settings: SourceSettings, name: str, split: Callable[[str], list[str]] = _split
) -> list[str] | None:
    """Return the words of a setting whose tool inserts variables first, and then splits. None if it is not set.

    `{env:NAME}` is always part of one word. A variable whose current value would give other words is replaced by it.
    """

    def is_unchanged(text: str, placeholder: str, value: str) -> bool:
        try:
            return split(text.replace(placeholder, value)) == [each.replace(placeholder, value) for each in split(text)]
        except ValueError:
            return False

    def split_text(text: str) -> list[str]:
        for placeholder, (variable, value) in list_variables(text).items():
            if value is not None and not is_unchanged(text, placeholder, value):
                text = text.replace(placeholder, value)
                agent.has_copied_variables |= bool(os.environ.get(variable))
                settings.add_warning(
                    name, f"got the arguments that {variable} has now; a later value no longer reaches the program"
                )
            elif not is_unchanged(text, placeholder, "a b") and (value is None or placeholder in split(text)):
                settings.add_warning(
                    name, f"{variable} stays one argument; if it has several or none, set it and import again"
                )
        return split(text)

    return settings.take_parsed(name, split_text)


def take_words(
    agent: ImportedAgent, settings: SourceSettings, name: str, split: Callable[[str], list[str]] = _split
) -> list[str] | None:
    """Return the words of a setting that is a list of them or one text, or None if it is missing or untranslatable."""
    node = settings.take_node(name)
    if node is None or not isinstance(node.value, list):
        return split_expanded(agent, settings, name, split)
    with settings.catch_errors(name, node.origin):
        return [settings.expand(item) for item in node.value]
    return None


def to_argv(command: str, shell: Sequence[str] = ("sh", "-c")) -> list[str]:
    """Return the words of a shell's command. They invoke the shell only if the command needs it."""
    command = command.strip()
    bare = _QUOTED.sub("", command)
    if not command or _OPERATOR.search(bare) or _BUILTIN.fullmatch(command.split(maxsplit=1)[0]):
        return [*shell, _insert_exec(command)]
    if _EXPANSION.search(bare) or has_placeholders(command) or re.search("['\"]", bare):
        # With `exec` the program itself is the member, and the cluster learns its exit code.
        return [*shell, f"exec {command}"]
    return shlex.split(command)


def _insert_exec(command: str) -> str:
    """Make the last program of `cd x && A=1 program` take the shell's place. Other scripts stay as they are.

    Otherwise the shell is the member. It ends at the stop signal, and the program is killed before it has finished.
    """
    masked = _QUOTED.sub(lambda found: "_" * len(found[0]), command)
    found = _SIMPLE_CHAIN.fullmatch(masked)
    if found is None or "trap" in masked or _BUILTIN.fullmatch(found["program"]):
        return command
    return f"{command[: found.start('program')]}exec {command[found.start('program') :]}"


def set_command(
    agent: ImportedAgent, words: Sequence[str], origin: SourceLine | None, arguments_origin: SourceLine | None = None
) -> None:
    """The agent's working directory and variables must be set first."""
    program, *arguments = words
    if any(re.search(SPECIAL_SPACE_PATTERN, word) for word in words):
        agent.add_warning(
            origin or agent.origin, "the command", "has a special space, which divides no words; type it again"
        )
    if "/" in program:
        program = resolve_path(str(agent.get_key("workingDirectory")), program)
    elif "PATH" in agent.variables and program not in _SHELLS:
        # The cluster would look for the program in its own PATH.
        program, arguments = "env", list(words)
    agent.set_key("executablePath", program, origin)
    if arguments:
        agent.set_key("commandLineArguments", arguments, arguments_origin or origin)


def pin_programs(agent: ImportedAgent, directories: Sequence[Path]) -> None:
    """Write the full path of each program that quaestor would not find where the other tool did.

    The agent must have all its keys. quaestor looks for `executablePath` in `directories` before it tries PATH.
    """
    entry = agent.config_keys.get("executablePath")
    program = str(entry.value) if entry else ""
    if entry and not re.search("[/\0]", program) and any(is_file(each / program) for each in directories):
        if path := shutil.which(program):
            agent.set_key("executablePath", path, entry.origin)
        else:
            reason = "is not in PATH, so the file of that name in this directory runs; write the program's path"
            agent.add_warning(entry.origin or agent.origin, "the command", reason)
    # These commands are looked for in the member's PATH, which need not have a shell.
    if "PATH" in agent.variables or "envFile" in agent.config_keys:
        for key in ("probeCommand", "stopCommand"):
            if isinstance(words := agent.get_key(key), list) and words[0] in _SHELLS:
                shell = shutil.which(words[0], path=os.defpath) or words[0]
                agent.set_key(key, [shell, *words[1:]], agent.config_keys[key].origin)
