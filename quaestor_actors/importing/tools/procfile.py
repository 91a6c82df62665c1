"""Translates a Procfile, as Heroku, foreman and honcho run it."""

from __future__ import annotations

import re
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from quaestor_actors.importing.agents import ImportedDependency, ImportedValue, ImportResult
from quaestor_actors.importing.commands import set_command, to_argv
from quaestor_actors.importing.references import PORT_PLACEHOLDER
from quaestor_actors.importing.source import SourceFile, SourceLine
from quaestor_actors.importing.variables import read_dotenv

_PROCESS_LINE: Final = re.compile(r"\s*([\w.-]+)\s*:\s*(\S.*)")

_FIRST_PORT: Final = 5000
_PORT_INCREMENT: Final = 100
_SHUTDOWN_TIMEOUT_S: Final = 30
_RELEASE: Final = "release"
"""Heroku runs this process once, before the others."""
_STARTED_BY_HAND: Final = frozenset({"console", "rake"})


def translate(files: Sequence[Path], result: ImportResult) -> None:
    processes: dict[str, tuple[str, SourceLine]] = {}
    for file in files:
        for name, command, origin in _parse_processes(result.sources.read(file)):
            if name in processes:
                result.add_warning(processes[name][1], name, "a later line has the same name, and replaces this one")
            processes[name] = command, origin
    env_file = files[0].with_name(".env")
    variables = read_dotenv(result, env_file)
    first_port = int(variables["PORT"]) if re.fullmatch("[0-9]{1,5}", variables.get("PORT", "")) else _FIRST_PORT
    result.program_count = len(processes)
    by_port = sorted(processes, key=lambda name: (name != "web", name == _RELEASE))
    for name, (command, origin) in processes.items():
        agent = result.add_agent(name, origin)
        agent.set_key("workingDirectory", str(origin.file.parent))
        if variables:
            agent.set_key("envFile", str(env_file))
        port = first_port + by_port.index(name) * _PORT_INCREMENT
        if name == "web" or re.search(r"\$\{?PORT\b", command):
            agent.set_key("ports", port)
            agent.variables["PORT"] = ImportedValue(PORT_PLACEHOLDER)
        elif "PORT" in variables:
            agent.variables["PORT"] = ImportedValue(str(port))
        set_command(agent, to_argv(command), origin)
        agent.set_key("restart", "temporary" if name == _RELEASE else "permanent")
        agent.set_key("maxShutdownTimeSeconds", _SHUTDOWN_TIMEOUT_S)
        if name != _RELEASE and _RELEASE in processes:
            agent.dependencies.append(ImportedDependency(_RELEASE, "completed", _RELEASE, origin))
        if name in _STARTED_BY_HAND:
            agent.disable_autostart(origin, name)
    result.differences += [
        "A process that ends is restarted, as on Heroku; foreman and honcho would end all others.",
        "Each line has its own PORT."
        if "PORT" in variables
        else "PORT is set for `web`, and for commands that name $PORT.",
    ]


def _parse_processes(source: SourceFile) -> list[tuple[str, str, SourceLine]]:
    source.keep_comments(match.span(1) for match in re.finditer(r"(?m)^[ \t]*(#.*)", source.text))
    processes = []
    for number, line in enumerate(source.text.split("\n"), 1):
        if process := _PROCESS_LINE.fullmatch(line):
            processes.append((process[1], process[2], SourceLine(source.file, number)))
        elif line.strip() and not line.lstrip().startswith("#"):
            raise SourceLine(source.file, number).build_error(
                "expected NAME: COMMAND on one line; begin a comment with #"
            )
    return processes
