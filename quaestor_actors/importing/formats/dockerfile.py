"""Reads an image's command, working directory and environment variables from its Dockerfile."""

from __future__ import annotations

import json
import re
import shlex
from dataclasses import dataclass, field, replace

from quaestor_actors.importing.commands import convert_shell_command_to_argv
from quaestor_actors.importing.source import SourceFile, SourceLine


@dataclass(slots=True)
class DockerImage:
    """The command, working directory and environment variables that a Dockerfile defines."""

    entrypoint: list[str] = field(default_factory=list)
    command: list[str] = field(default_factory=list)
    directory: str = ""
    environment_variables: dict[str, tuple[str | None, SourceLine]] = field(default_factory=dict)
    """The value and source line of each ENV variable. The value is None if only the build knows it."""
    stop_signal: str = ""
    base_image: str = ""
    """The name of the base image from which the first build stage starts."""


def read_dockerfile(source: SourceFile, target: str = "") -> DockerImage:
    """Parse a Dockerfile, and return the settings of the build stage `target` or else the last stage."""
    stages: dict[str, DockerImage] = {}
    image = DockerImage()
    for found in re.finditer(r"(?im)^[ \t]*([a-z]+)[ \t]+((?:.*\\[ \t]*\n(?:[ \t]*#.*\n)*)*.*)", source.text):
        rest = re.sub(r"\\[ \t]*\n(?:[ \t]*#.*\n)*", "", found[2]).strip()
        match found[1].upper():
            case "FROM" if words := [word for word in rest.lower().split() if not word.startswith("--")]:
                image = stages[words[-1]] = replace(stages.get(words[0], DockerImage(base_image=words[0])))
            case "ENTRYPOINT":
                image.entrypoint = _parse_command_instruction(rest)
            case "CMD":
                image.command = _parse_command_instruction(rest)
            case "WORKDIR":
                image.directory = rest if rest.startswith("/") else f"{image.directory}/{rest}"
            case "STOPSIGNAL":
                image.stop_signal = rest
            case "ENV":
                origin = source.find_line_at_offset(found.start(1))
                image.environment_variables = image.environment_variables | {
                    name: (value, origin) for name, value in _parse_env_instruction(rest).items()
                }
    return stages.get(target.lower(), image)


def _parse_env_instruction(text: str) -> dict[str, str | None]:
    """Parse the variables of an ENV instruction in the form `A=1 B=2` or `A 1`."""
    try:
        words = shlex.split(text)
    except ValueError:
        return {text.partition("=")[0]: None}
    is_one = bool(words) and "=" not in words[0]
    pairs = [(words[0], "", " ".join(words[1:]))] if is_one else [word.partition("=") for word in words]
    return {name: None if "$" in value else value for name, _, value in pairs}


def _parse_command_instruction(text: str) -> list[str]:
    try:
        words = json.loads(text)
    except (ValueError, RecursionError):
        words = None
    is_list = isinstance(words, list) and all(isinstance(word, str) and word.isprintable() for word in words)
    return words if is_list else convert_shell_command_to_argv(text)
