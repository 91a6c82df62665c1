"""Turns the command of a program into `executablePath` and `commandLineArguments`, with a shell only where needed."""

from __future__ import annotations

import re
import shlex
from collections.abc import Sequence
from typing import Final

from quaestor_actors.config.yaml.report import ODD_SPACE
from quaestor_actors.importing.agents import Agent
from quaestor_actors.importing.references import has_marks, path_in
from quaestor_actors.importing.source import Origin

_QUOTED: Final = re.compile(r"""'[^']*'|"[^"$`\\]*\"""")
_EXPANSIONS: Final = re.compile(r"[$`*?\[{~\\\0]")
_OPERATORS: Final = re.compile(r"[|&;<>()\n#]")
_OF_THE_SHELL: Final = re.compile(
    r"\w+=.*|[.:!{]|alias|case|cd|command|eval|exec|exit|export|for|if|read|set|source|time|trap|ulimit|umask|unset|"
    r"until|wait|while",
    re.DOTALL,
)
"""First words that name no program."""


def words_of(command: str) -> list[str]:
    """Split a command at spaces outside of quotes.

    Raises:
        ValueError: a quote is not closed.
    """
    try:
        return shlex.split(command)
    except ValueError:
        raise ValueError("a quote is not closed, or a backslash ends the command; close or remove it") from None


def shell_words(command: str, shell: Sequence[str] = ("sh", "-c")) -> list[str]:
    """Return the words that do what a shell does with a command."""
    command = command.strip()
    bare = _QUOTED.sub("", command)
    if not command or _OPERATORS.search(bare) or _OF_THE_SHELL.fullmatch(command.split(maxsplit=1)[0]):
        return [*shell, command]
    if _EXPANSIONS.search(bare) or has_marks(command) or re.search("['\"]", bare):
        # With `exec` the program itself is the member, and the cluster waits for its end.
        return [*shell, f"exec {command}"]
    return shlex.split(command)


def run(agent: Agent, words: Sequence[str], origin: Origin | None) -> None:
    """Let an agent run a program with arguments. Its working directory and its variables must be set before."""
    program, *arguments = words
    if any(re.search(ODD_SPACE, word) for word in words):
        agent.note(origin or agent.origin, "the command", "has a special space, which divides no words; type it again")
    if "/" in program:
        program = path_in(str(agent.get("workingDirectory")), program)
    elif "PATH" in agent.variables and program not in {"sh", "bash"}:
        # The cluster would look for the program in its own PATH.
        program, arguments = "env", list(words)
    agent.set("executablePath", program, origin)
    if arguments:
        agent.set("commandLineArguments", arguments, origin)
