"""Converts an imported command into `executablePath` and `commandLineArguments`.

It uses a shell only where one is needed.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Sequence
from typing import Final

from quaestor_actors.config.yaml.report import SPECIAL_SPACE_PATTERN
from quaestor_actors.importing.agents import ImportedAgent
from quaestor_actors.importing.references import has_placeholders, resolve_path_in_directory
from quaestor_actors.importing.source import SourceLine

_QUOTED_TEXT_PATTERN: Final = re.compile(r"""'[^']*'|"[^"$`\\]*\"""")
_SHELL_EXPANSION_PATTERN: Final = re.compile(r"[$`*?\[{~\\\0]")
_SHELL_OPERATOR_PATTERN: Final = re.compile(r"[|&;<>()\n#]")
_SHELL_BUILTIN_PATTERN: Final = re.compile(
    r"\w+=.*|[.:!{]|alias|case|cd|command|eval|exec|exit|export|for|if|read|set|source|time|trap|ulimit|umask|unset|"
    r"until|wait|while",
    re.DOTALL,
)
"""The pattern of first words that make a command need a shell: built-ins, keywords and `NAME=value`."""


def split_command(command: str) -> list[str]:
    """Split a command at spaces outside of quotes.

    Raises:
        ValueError: a quote is not closed.
    """
    try:
        return shlex.split(command)
    except ValueError:
        raise ValueError("a quote is not closed, or a backslash ends the command; close or remove it") from None


def convert_shell_command_to_argv(command: str, shell: Sequence[str] = ("sh", "-c")) -> list[str]:
    """Convert a shell command into an argument list, which invokes a shell only if the command needs one."""
    command = command.strip()
    bare = _QUOTED_TEXT_PATTERN.sub("", command)
    if (
        not command
        or _SHELL_OPERATOR_PATTERN.search(bare)
        or _SHELL_BUILTIN_PATTERN.fullmatch(command.split(maxsplit=1)[0])
    ):
        return [*shell, command]
    if _SHELL_EXPANSION_PATTERN.search(bare) or has_placeholders(command) or re.search("['\"]", bare):
        # With `exec` the program itself is the member, and the cluster waits for its end.
        return [*shell, f"exec {command}"]
    return shlex.split(command)


def set_agent_command_keys(agent: ImportedAgent, words: Sequence[str], origin: SourceLine | None) -> None:
    """Set an agent's program and arguments.

    The agent's working directory and environment variables must be set first.
    """
    program, *arguments = words
    if any(re.search(SPECIAL_SPACE_PATTERN, word) for word in words):
        agent.add_warning(
            origin or agent.origin, "the command", "has a special space, which divides no words; type it again"
        )
    if "/" in program:
        program = resolve_path_in_directory(str(agent.get_key_value("workingDirectory")), program)
    elif "PATH" in agent.environment_variables and program not in {"sh", "bash"}:
        # The cluster would look for the program in its own PATH.
        program, arguments = "env", list(words)
    agent.set_key("executablePath", program, origin)
    if arguments:
        agent.set_key("commandLineArguments", arguments, origin)
