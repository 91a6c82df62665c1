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
    list_unwritable_placeholders,
    list_variable_placeholders,
)
from quaestor_actors.importing.source import SourceFiles, SourceLine

MAX_IMPORTED_AGENTS: Final = 5000
LONGEST_SECONDS: Final = 2_000_000.0
"""The longest time that a key takes."""

_MAX_AGENT_NAME_LENGTH: Final = 55
"""The maximum length of the name that an imported agent gets.

Agent names may have 60 characters. The rest is reserved for a suffix such as `-2`, which makes a name unique.
"""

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
    """An imported configuration value, with the source line that it comes from."""

    value: ConfigValue
    origin: SourceLine | None = None
    """The source line of the value, or None if the value is a default of the other tool."""


@dataclass(frozen=True, slots=True, order=True)
class TranslationWarning:
    """A warning that an imported setting was left out or works differently in quaestor.

    It omits the value, which may be secret.
    """

    origin: SourceLine
    setting: str
    reason: str


@dataclass(frozen=True, slots=True)
class ImportedDependency:
    """An imported agent's dependency on another program in the source configuration."""

    required_program_name: str
    condition: str
    source_setting_name: str
    origin: SourceLine


@dataclass(slots=True, eq=False)
class ImportedAgent:
    """An agent that was translated from a program in another tool's configuration."""

    name: str
    origin: SourceLine
    program: str = ""
    """The program's name in the other tool's configuration. Several agents may come from one program."""
    image: str = ""
    """The container image of the imported program, or an empty string if it has none."""
    config_keys: dict[str, ImportedValue] = field(default_factory=dict)
    environment_variables: dict[str, ImportedValue] = field(default_factory=dict)
    dependencies: list[ImportedDependency] = field(default_factory=list)
    warnings: list[TranslationWarning] = field(default_factory=list)
    has_values_from_environment: bool = False
    """Whether values of the importing user's variables were copied into its keys."""

    def __post_init__(self) -> None:
        self.config_keys.setdefault("probe", ImportedValue("none"))
        self.config_keys.setdefault("clusterShutdownAction", ImportedValue("Kill"))

    def set_key(self, key: str, value: ConfigValue, origin: SourceLine | None = None) -> None:
        """Set one of the agent's configuration keys, and record the source line of the value."""
        self.config_keys[key] = ImportedValue(value, origin)

    def get_key_value(self, key: str) -> ConfigValue | None:
        """Return the value of one of the agent's configuration keys, or None if it is not set."""
        return self.config_keys[key].value if key in self.config_keys else None

    def add_warning(self, origin: SourceLine, setting: str, reason: str) -> None:
        """Record a warning about a setting that was left out or works differently in quaestor."""
        self.warnings.append(TranslationWarning(origin, setting, reason))

    def set_backoff(self, seconds: float, origin: SourceLine | None, *, factor: float = 1, longest: float = 0) -> None:
        """Set the keys for the backoff between restarts."""
        self.set_key("backoffInitialSeconds", seconds, origin)
        self.set_key("backoffFactor", factor)
        self.set_key("backoffMaxSeconds", max(seconds, longest))

    def set_normal_exit_codes(self, codes: Iterable[int], origin: SourceLine | None) -> None:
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

    def forbid_successor_for_databases(self) -> None:
        """Keep the old and new process from overlapping if the program is a well-known database or queue.

        Two processes must not run on the same data.
        """
        arguments = self.get_key_value("commandLineArguments")
        words = [str(self.get_key_value("executablePath") or ""), *(arguments if isinstance(arguments, list) else ())]
        known = detect_single_instance_program(words) or detect_single_instance_image(self.image)
        if known is None or "schedule" in self.config_keys:
            return
        count = self.get_key_value("processCount")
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

    def insert_unwritable_variables(self) -> None:
        """Put in the current value of each variable at whose place quaestor would not replace `{env:NAME}`."""

        def insert_values(text: str, name: str, origin: SourceLine) -> str:
            while unwritable := list_unwritable_placeholders(text):
                placeholder, (variable, value) = unwritable.popitem()
                text = text.replace(placeholder, value or "")
                self.has_values_from_environment |= bool(os.environ.get(variable))
                effect = "is MISSING; set it, and import again" if value is None else "keeps the value that it has now"
                self.add_warning(origin, name, f"{variable} follows a $ or stands in braces, so it {effect}")
            return text

        for entries in (self.config_keys, self.environment_variables):
            for name, entry in entries.items():
                origin = entry.origin or self.origin
                if isinstance(entry.value, list):
                    entries[name] = replace(entry, value=[insert_values(word, name, origin) for word in entry.value])
                elif isinstance(entry.value, str):
                    entries[name] = replace(entry, value=insert_values(entry.value, name, origin))

    def warn_about_placeholders(self) -> None:
        """Warn about values that contain `{Port}` or the like, also through a variable. These cannot be escaped."""
        commands = {key: self.config_keys[key] for key in COMMAND_KEYS if key in self.config_keys}
        for name, entry in (commands | self.environment_variables).items():
            text = " ".join(entry.value) if isinstance(entry.value, list) else str(entry.value)
            texts = [text, *(value or "" for _, value in list_variable_placeholders(text).values())]
            for found in (*_OWN_PLACEHOLDERS, *([placeholders.PID_PLACEHOLDER] if name == "stopCommand" else [])):
                if placeholders.has_placeholder(found, texts):
                    self.add_warning(entry.origin or self.origin, name, f"quaestor replaces its {found}")

    def convert_to_scheduled_job(self, schedule: str, origin: SourceLine) -> None:
        """Turn the agent into a job with a schedule, and drop the keys that only long-running members have."""
        for key in [key for key in self.config_keys if key.startswith(_LASTING_KEY_PREFIXES)]:
            if (given := self.config_keys.pop(key).origin) and key != "restart":
                self.add_warning(given, key, "a job has one process for each run, without restarts and health checks")
        self.set_key("schedule", schedule, origin)


@dataclass(slots=True)
class ImportResult:
    """The agents and warnings that result from importing another tool's configuration."""

    sources: SourceFiles
    pm2_environment_name: str = ""
    """The pm2 environment that the user has chosen, which is the NAME in pm2's `env_NAME`."""
    source_tool_name: str = ""
    """The name of the tool whose configuration is imported, such as `systemd`."""
    name: str = ""
    """The project's name in the imported configuration, or else the name of its directory."""
    program_count: int = 0
    """The number of programs in the source, including those that did not become an agent."""
    agents: list[ImportedAgent] = field(default_factory=list)
    warnings: list[TranslationWarning] = field(default_factory=list)
    """The warnings that concern no single agent."""
    behaviour_differences: list[str] = field(default_factory=list)
    """The sentences that tell the user how quaestor always behaves differently from the imported tool."""
    _used_agent_names: set[str] = field(default_factory=lambda: {LOAD_BALANCER.lower(), KEY_VALUE_STORE.lower()})

    def add_warning(self, origin: SourceLine, setting: str, reason: str) -> None:
        """Record a warning about a setting that concerns no single agent."""
        self.warnings.append(TranslationWarning(origin, setting, reason))

    @property
    def is_private(self) -> bool:
        """Whether the result has text that not every user of this machine may read."""
        return not self.sources.are_world_readable or any(agent.has_values_from_environment for agent in self.agents)

    def add_agent(self, name: str, origin: SourceLine, *, program: str = "") -> ImportedAgent:
        """Add and return a new agent without a probe, whose members stop with the cluster."""
        return self.add_translated_agent(ImportedAgent(name, origin, program or name))

    def add_translated_agent(self, agent: ImportedAgent) -> ImportedAgent:
        """Give an agent a valid and unique name, add it, and return it.

        Raises:
            ConfigError: there are too many agents.
        """
        if len(self.agents) == MAX_IMPORTED_AGENTS:
            raise agent.origin.build_error(
                f"more than {MAX_IMPORTED_AGENTS} agents are too many for one cluster; import a part"
            )
        stem = sanitize_name(agent.name) or "program"
        own, number = stem, 1
        while own.lower() in self._used_agent_names:
            number += 1
            own = f"{stem}-{number}"
        self._used_agent_names.add(own.lower())
        if own != agent.name:
            reason = f"became {own}: names are unique, and need no quotes in a shell"
            agent.add_warning(agent.origin, "the name", reason)
        agent.name = own
        self.agents.append(agent)
        return agent

    def resolve_dependencies(self) -> None:
        """Set each agent's `dependsOn` key from its imported dependencies, and warn about those that cannot work."""
        by_program: dict[str, list[ImportedAgent]] = {}
        for agent in self.agents:
            by_program.setdefault(agent.program, []).append(agent)
        for agent in self.agents:
            conditions: dict[str, str] = {}
            for dependency in agent.dependencies:
                targets = by_program.get(dependency.required_program_name, [])
                if reason := _explain_why_dependency_is_dropped(dependency, targets):
                    agent.add_warning(dependency.origin, dependency.source_setting_name, reason)
                else:
                    conditions |= {target.name: dependency.condition for target in targets}
            if conditions:
                agent.set_key("dependsOn", conditions, agent.dependencies[0].origin)


def _explain_why_dependency_is_dropped(dependency: ImportedDependency, targets: list[ImportedAgent]) -> str:
    if not targets:
        return f"{dependency.required_program_name} is not among the imported programs, so nothing waits for it"
    if targets[0].get_key_value("schedule") or targets[0].get_key_value("processCount") == 0:
        return f"{dependency.required_program_name} does not start with the cluster, so nothing waits for it"
    if dependency.condition == "completed" and targets[0].get_key_value("restart") == "permanent":
        return f"{dependency.required_program_name} always restarts and never completes, so nothing waits for it"
    return ""


def sanitize_name(text: str) -> str:
    """Convert a text into an agent name that needs no shell quotes and cannot be read as a selector.

    The result is empty if no character is usable.
    """
    text = "" if has_placeholders(text) else unicodedata.normalize("NFC", text)
    return re.sub(r"[^\w.-]+", "-", text).strip(".-")[:_MAX_AGENT_NAME_LENGTH]
