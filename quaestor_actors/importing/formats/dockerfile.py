"""Reads an image's command, working directory and environment variables from its Dockerfile."""

from __future__ import annotations

import json
import re
import shlex
from dataclasses import dataclass, field, replace

from quaestor_actors.importing.commands import to_argv
from quaestor_actors.importing.source import SourceFile, SourceLine


@dataclass(slots=True)
class DockerImage:
    entrypoint: list[str] = field(default_factory=list)
    command: list[str] = field(default_factory=list)
    directory: str = ""
    variables: dict[str, tuple[str | None, SourceLine]] = field(default_factory=dict)
    """A value is None if only the build knows it."""
    stop_signal: str = ""
    base_image: str = ""
    """The image from which the first build stage starts."""


def read_dockerfile(source: SourceFile, target: str = "") -> DockerImage:
    """Return the settings of the build stage `target`, or else of the last stage."""
    stages: dict[str, DockerImage] = {}
    image = DockerImage()
    for found in re.finditer(r"(?im)^[ \t]*([a-z]+)[ \t]+((?:.*\\[ \t]*\n(?:[ \t]*#.*\n)*)*.*)", source.text):
        rest = re.sub(r"\\[ \t]*\n(?:[ \t]*#.*\n)*", "", found[2]).strip()
        match found[1].upper():
            case "FROM" if words := [word for word in rest.lower().split() if not word.startswith("--")]:
                image = stages[words[-1]] = replace(stages.get(words[0], DockerImage(base_image=words[0])))
            case "ENTRYPOINT":
                image.entrypoint = _parse_command(rest)
            case "CMD":
                image.command = _parse_command(rest)
            case "WORKDIR":
                image.directory = rest if rest.startswith("/") else f"{image.directory}/{rest}"
            case "STOPSIGNAL":
                image.stop_signal = rest
            case "ENV":
                origin = source.find_line(found.start(1))
                image.variables = image.variables | {name: (value, origin) for name, value in _parse_env(rest).items()}
    return stages.get(target.lower(), image)


def _parse_env(text: str) -> dict[str, str | None]:
    """The form is `A=1 B=2` or `A 1`."""
    try:
        words = shlex.split(text)
    except ValueError:
        return {text.partition("=")[0]: None}
    is_one = bool(words) and "=" not in words[0]
    pairs = [(words[0], "", " ".join(words[1:]))] if is_one else [word.partition("=") for word in words]
    return {name: None if "$" in value else value for name, _, value in pairs}


def _parse_command(text: str) -> list[str]:
    try:
        words = json.loads(text)
    except ValueError, RecursionError:
        words = None
    is_list = isinstance(words, list) and all(isinstance(word, str) and word.isprintable() for word in words)
    return words if is_list else to_argv(text)
