"""The data model of an import: the translated agents, and warnings about untranslatable settings."""

from __future__ import annotations

import os
import re
import unicodedata
from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from typing import Final

from quaestor_actors.core import placeholders
from quaestor_actors.core.agent.known_programs import detect_single_instance_image, detect_single_instance_program
from quaestor_actors.core.keys.value_types import EnvFileItem
from quaestor_actors.core.spec import KEY_VALUE_STORE, LOAD_BALANCER
from quaestor_actors.importing.references import (
    has_placeholders,
    list_unwritable,
    list_variables,
)
from quaestor_actors.importing.source import SourceFiles, SourceLine

_MAX_AGENTS: Final = 5000
LONGEST_SECONDS: Final = 2_000_000.0
"""The longest time that a key takes."""

_MAX_NAME_LENGTH: Final = 55
"""Agent names may have 60 characters. The rest is for a suffix such as `-2`, which makes a name unique."""

ConfigValue = str | float | bool | list[str] | tuple[str | int | EnvFileItem, ...] | dict[str, str]
"""The value of a key. A list holds the words of a command, and a tuple the items of a list in YAML."""

COMMAND_KEYS: Final = ("commandLineArguments", "probeCommand", "stopCommand")

_LASTING_KEY_PREFIXES: Final = (
    *("restart", "probe", "backoff", "stable", "intensity", "period", "ports", "processCount", "recycling"),
    *("startupWait", "failure", "essential", "watchdog", "maxSurge"),
)
"""The beginnings of the keys that a job cannot have."""
_OWN_PLACEHOLDERS: Final = (
    placeholders.HOST_NAME_PLACEHOLDER,
    placeholders.PORT_PLACEHOLDER,
    placeholders.MEMBER_NUMBER_PLACEHOLDER,
    placeholders.MEMBER_VALUE_PLACEHOLDER,
)


@dataclass(frozen=True, slots=True)
class ImportedValue:
    value: ConfigValue
    origin: SourceLine | None = None
    """None if the value is a default of the other tool."""


@dataclass(frozen=True, slots=True, order=True)
class Caveat:
    """A setting was left out, or works differently in quaestor. It omits the value, which may be secret."""

    origin: SourceLine
    setting: str
    reason: str


@dataclass(frozen=True, slots=True)
class ImportedDependency:
    program: str
    condition: str
    setting: str
    origin: SourceLine


@dataclass(slots=True, eq=False)
class ImportedAgent:
    """An agent that was translated from a program in another tool's configuration."""

    name: str
    origin: SourceLine
    program: str = ""
    """The program's name in the other tool's configuration. Several agents may come from one program."""
    image: str = ""
    """The program's container image, if it has one."""
    config_keys: dict[str, ImportedValue] = field(default_factory=dict)
    variables: dict[str, ImportedValue] = field(default_factory=dict)
    dependencies: list[ImportedDependency] = field(default_factory=list)
    warnings: list[Caveat] = field(default_factory=list)
    has_copied_variables: bool = False
    """Whether values of the importing user's variables were copied into its keys."""

    def __post_init__(self) -> None:
        self.config_keys.setdefault("probe", ImportedValue("none"))
        self.config_keys.setdefault("clusterShutdownAction", ImportedValue("Kill"))

    def set_key(self, key: str, value: ConfigValue, origin: SourceLine | None = None) -> None:
        self.config_keys[key] = ImportedValue(value, origin)

    def get_key(self, key: str) -> ConfigValue | None:
        return self.config_keys[key].value if key in self.config_keys else None

    def add_warning(self, origin: SourceLine, setting: str, reason: str) -> None:
        self.warnings.append(Caveat(origin, setting, reason))

    def set_backoff(self, seconds: float, origin: SourceLine | None, *, factor: float = 1, longest: float = 0) -> None:
        self.set_key("backoffInitialSeconds", seconds, origin)
        self.set_key("backoffFactor", factor)
        self.set_key("backoffMaxSeconds", max(seconds, longest))

    def set_normal_codes(self, codes: Iterable[int], origin: SourceLine | None) -> None:
        """Make exit codes count as a normal end, besides 0."""
        if others := sorted(set(codes) - {0}):
            self.set_key("normalExitCodes", tuple(others), origin)

    def disable_autostart(self, origin: SourceLine, setting: str) -> None:
        """Make the agent run only when an operator starts it."""
        if "schedule" in self.config_keys:
            self.set_key("schedule", "manual", origin)
            self.add_warning(origin, setting, "became schedule: manual, so the job runs only by hand")
        else:
            self.set_key("processCount", 0, origin)
            self.add_warning(origin, setting, "became processCount: 0; `quaestor scale` starts the agent")

    def protect_database(self) -> None:
        """Two processes of a well-known database or queue must not run on the same data."""
        arguments = self.get_key("commandLineArguments")
        words = [str(self.get_key("executablePath") or ""), *(arguments if isinstance(arguments, list) else ())]
        known = detect_single_instance_program(words) or detect_single_instance_image(self.image)
        if known is None or "schedule" in self.config_keys:
            return
        count = self.get_key("processCount")
        key, value = ("maxSurge", 0) if isinstance(count, int | float) and count > 1 else ("neverRunTwice", True)
        self.set_key(key, value)
        effect = "a change stops the old process before it starts the new one"
        self.add_warning(
            self.origin, self.program, f"looks like {known}, so it got {key}: {str(value).lower()}; {effect}"
        )

    def limit_durations(self) -> None:
        """Shorten each time that is longer than a key can say."""
        for key, entry in self.config_keys.items():
            if key.endswith("Seconds") and isinstance(entry.value, int | float) and entry.value > LONGEST_SECONDS:
                self.set_key(key, LONGEST_SECONDS, entry.origin)
                self.add_warning(entry.origin or self.origin, key, "became 23 days, the longest time that a key takes")

    def fill_unwritable(self) -> None:
        """Put in the current value of each variable at whose place quaestor would not replace `{env:NAME}`."""

        def insert_values(text: str, name: str, origin: SourceLine) -> str:
            while unwritable := list_unwritable(text):
                placeholder, (variable, value) = unwritable.popitem()
                text = text.replace(placeholder, value or "")
                self.has_copied_variables |= bool(os.environ.get(variable))
                effect = "is MISSING; set it, and import again" if value is None else "keeps the value that it has now"
                self.add_warning(origin, name, f"{variable} follows a $ or stands in braces, so it {effect}")
            return text

        for entries in (self.config_keys, self.variables):
            for name, entry in entries.items():
                origin = entry.origin or self.origin
                if isinstance(entry.value, list):
                    entries[name] = replace(entry, value=[insert_values(word, name, origin) for word in entry.value])
                elif isinstance(entry.value, str):
                    entries[name] = replace(entry, value=insert_values(entry.value, name, origin))

    def warn_of_placeholders(self) -> None:
        """Warn about values that contain `{Port}` or the like, also through a variable. These cannot be escaped."""
        commands = {key: self.config_keys[key] for key in COMMAND_KEYS if key in self.config_keys}
        for name, entry in (commands | self.variables).items():
            text = " ".join(entry.value) if isinstance(entry.value, list) else str(entry.value)
            texts = [text, *(value or "" for _, value in list_variables(text).values())]
            for found in (*_OWN_PLACEHOLDERS, *([placeholders.PID_PLACEHOLDER] if name == "stopCommand" else [])):
                if placeholders.has_placeholder(found, texts):
                    self.add_warning(entry.origin or self.origin, name, f"quaestor replaces its {found}")

    def make_job(self, schedule: str, origin: SourceLine) -> None:
        """This drops the keys that only long-running members have."""
        for key in [key for key in self.config_keys if key.startswith(_LASTING_KEY_PREFIXES)]:
            if (given := self.config_keys.pop(key).origin) and key != "restart":
                self.add_warning(given, key, "a job has one process for each run, without restarts and health checks")
        self.set_key("schedule", schedule, origin)


@dataclass(slots=True)
class ImportResult:
    sources: SourceFiles
    profile: str = ""
    """The NAME in pm2's `env_NAME` that the user has chosen."""
    source_tool_name: str = ""
    """Such as `systemd`."""
    name: str = ""
    """The project's name in the imported configuration, or else the name of its directory."""
    program_count: int = 0
    """It includes the programs that did not become an agent."""
    agents: list[ImportedAgent] = field(default_factory=list)
    warnings: list[Caveat] = field(default_factory=list)
    """The warnings that concern no single agent."""
    differences: list[str] = field(default_factory=list)
    """Sentences on how quaestor always behaves differently from the tool."""
    _taken_names: set[str] = field(default_factory=lambda: {LOAD_BALANCER.lower(), KEY_VALUE_STORE.lower()})

    def add_warning(self, origin: SourceLine, setting: str, reason: str) -> None:
        self.warnings.append(Caveat(origin, setting, reason))

    @property
    def is_private(self) -> bool:
        """Whether the result has text that not every user of this machine may read."""
        return not self.sources.are_world_readable or any(agent.has_copied_variables for agent in self.agents)

    def add_agent(self, name: str, origin: SourceLine, *, program: str = "") -> ImportedAgent:
        """Add and return a new agent without a probe, whose members stop with the cluster."""
        return self.add(ImportedAgent(name, origin, program or name))

    def add(self, agent: ImportedAgent) -> ImportedAgent:
        """Give an agent a valid and unique name, and add it. Too many agents are a `ConfigError`."""
        if len(self.agents) == _MAX_AGENTS:
            raise agent.origin.build_error(
                f"more than {_MAX_AGENTS} agents are too many for one cluster; import a part"
            )
        stem = sanitize_name(agent.name) or "program"
        own, number = stem, 1
        while own.lower() in self._taken_names:
            number += 1
            own = f"{stem}-{number}"
        self._taken_names.add(own.lower())
        if own != agent.name:
            reason = f"became {own}: names are unique, and need no quotes in a shell"
            agent.add_warning(agent.origin, "the name", reason)
        agent.name = own
        self.agents.append(agent)
        return agent

    def resolve_dependencies(self) -> None:
        """Set each agent's `dependsOn`, and warn of dependencies that cannot work."""
        by_program: dict[str, list[ImportedAgent]] = {}
        for agent in self.agents:
            by_program.setdefault(agent.program, []).append(agent)
        for agent in self.agents:
            conditions: dict[str, str] = {}
            for dependency in agent.dependencies:
                targets = by_program.get(dependency.program, [])
                if reason := _explain_dropped(dependency, targets):
                    agent.add_warning(dependency.origin, dependency.setting, reason)
                else:
                    conditions |= {target.name: dependency.condition for target in targets}
            if conditions:
                agent.set_key("dependsOn", conditions, agent.dependencies[0].origin)


def _explain_dropped(dependency: ImportedDependency, targets: list[ImportedAgent]) -> str:
    if not targets:
        return f"{dependency.program} is not among the imported programs, so nothing waits for it"
    if targets[0].get_key("schedule") or targets[0].get_key("processCount") == 0:
        return f"{dependency.program} does not start with the cluster, so nothing waits for it"
    if dependency.condition == "completed" and targets[0].get_key("restart") == "permanent":
        return f"{dependency.program} always restarts and never completes, so nothing waits for it"
    return ""


def sanitize_name(text: str) -> str:
    """Convert a text into an agent name that needs no shell quotes and cannot be read as a selector.

    The result is empty if no character is usable.
    """
    text = "" if has_placeholders(text) else unicodedata.normalize("NFC", text)
    return re.sub(r"[^\w.-]+", "-", text).strip(".-")[:_MAX_NAME_LENGTH]
