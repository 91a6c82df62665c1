"""Imports small files of other tools, and reads the result as the cluster does."""

from __future__ import annotations

import os
import shlex
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from textwrap import dedent
from typing import Any

import pytest
import yaml

from quaestor_actors.config import CLUSTER_FILE, load_cluster
from quaestor_actors.errors import ConfigError
from quaestor_actors.importing.kinds import import_configuration
from quaestor_actors.importing.writing import render_configuration


@dataclass(frozen=True, slots=True)
class Result:
    """A configuration that an import has written."""

    text: str
    agents: dict[str, dict[str, Any]]
    """The keys of each agent, with those of `agentDefaults`."""
    notes: dict[str, str]
    """The reasons, by `file:line setting`."""

    def command(self, agent: str) -> list[str]:
        """Return the program of an agent and its arguments."""
        keys = self.agents[agent]
        return [keys["executablePath"], *shlex.split(keys.get("commandLineArguments", ""))]

    def keys(self, agent: str, *names: str) -> list[Any]:
        """Return some keys of an agent; None for one that it does not have."""
        return [self.agents[agent].get(name) for name in names]


def write(files: Mapping[str, str | bytes]) -> None:
    """Write files below the current folder."""
    for name, content in files.items():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_bytes(content if isinstance(content, bytes) else dedent(content).removeprefix("\n").encode())
        Path(name).chmod(0o600)


def translated(files: Mapping[str, str | bytes], *names: str, profile: str = "", is_checked: bool = True) -> Result:
    """Write files, and import the named ones, or the first. `check` may find only that this machine lacks something."""
    write(files)
    found = import_configuration([Path(name) for name in names or list(files)[:1]], profile=profile)
    text = render_configuration(found, name="test", directory=Path.cwd())
    if is_checked:
        Path(CLUSTER_FILE).write_text(text)
        assert _faults() == [], text
    document = yaml.safe_load(text)
    defaults, agents = document.get("agentDefaults", {}), {}
    for agent in document["agents"]:
        variables = defaults.get("environmentVariables", {}) | agent.get("environmentVariables", {})
        agents[agent["agentType"]] = defaults | agent | {"environmentVariables": variables}
    notes = [*found.warnings, *(note for agent in found.agents for note in agent.warnings)]
    return Result(text, agents, {f"{note.origin} {note.setting}".strip(): note.reason for note in notes})


def _faults() -> list[str]:
    try:
        return [str(warning) for warning in load_cluster(Path.cwd(), environ=os.environ).warnings]
    except ConfigError as error:
        return [str(fault) for fault in error.faults if not fault.is_lack]


def refusal(files: Mapping[str, str | bytes]) -> str:
    """Write files, and return the message with which the import of the first one is refused."""
    write(files)
    with pytest.raises(ConfigError) as caught:
        import_configuration([Path(next(iter(files)))])
    return str(caught.value)
