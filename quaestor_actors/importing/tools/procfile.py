"""Translates a Procfile, as Heroku, foreman and honcho run it."""

from __future__ import annotations

import re
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from quaestor_actors.importing.agents import Entry, Import, Wait
from quaestor_actors.importing.commands import run, shell_words
from quaestor_actors.importing.references import OWN_PORT
from quaestor_actors.importing.source import Origin, Source
from quaestor_actors.importing.variables import dotenv

PROCESS: Final = re.compile(r"\s*([\w.-]+)\s*:\s*(\S.*)")

_FIRST_PORT: Final = 5000
_PORTS_APART: Final = 100
_STOP_SECONDS: Final = 30
_RELEASE: Final = "release"
"""Heroku runs this process once, before the others."""
_BY_HAND: Final = frozenset({"console", "rake"})


def translate(files: Sequence[Path], found: Import) -> None:
    """Add the processes of these files."""
    processes: dict[str, tuple[str, Origin]] = {}
    for file in files:
        for name, command, origin in _processes(found.sources.read(file)):
            if name in processes:
                found.note(processes[name][1], name, "a later line has the same name, and replaces this one")
            processes[name] = command, origin
    env_file = files[0].with_name(".env")
    variables = dotenv(found.sources, env_file)
    first_port = int(variables["PORT"]) if re.fullmatch("[0-9]{1,5}", variables.get("PORT", "")) else _FIRST_PORT
    found.programs = len(processes)
    by_port = sorted(processes, key=lambda name: (name != "web", name == _RELEASE))
    for name, (command, origin) in processes.items():
        agent = found.add(name, origin)
        agent.set("workingDirectory", str(origin.file.parent))
        if variables:
            agent.set("envFile", str(env_file))
        if name == "web" or re.search(r"\$\{?PORT\b", command):
            agent.set("ports", first_port + by_port.index(name) * _PORTS_APART)
            agent.variables["PORT"] = Entry(OWN_PORT)
        run(agent, shell_words(command), origin)
        agent.set("restart", "temporary" if name == _RELEASE else "permanent")
        agent.set("maxShutdownTimeSeconds", _STOP_SECONDS)
        if name != _RELEASE and _RELEASE in processes:
            agent.waits.append(Wait(_RELEASE, "completed", _RELEASE, origin))
        if name in _BY_HAND:
            agent.keep_stopped(origin, name)
    found.differences += [
        "A process that ends is restarted, as on Heroku; foreman and honcho would end all others.",
        "PORT is set for `web`, and for commands that name $PORT.",
    ]


def _processes(source: Source) -> list[tuple[str, str, Origin]]:
    source.keep_comments(found.span(1) for found in re.finditer(r"(?m)^[ \t]*(#.*)", source.text))
    processes = []
    for number, line in enumerate(source.text.split("\n"), 1):
        if process := PROCESS.fullmatch(line):
            processes.append((process[1], process[2], Origin(source.file, number)))
        elif line.strip() and not line.lstrip().startswith("#"):
            raise Origin(source.file, number).error("expected NAME: COMMAND on one line; begin a comment with #")
    return processes
