"""What an import finds: agents with their keys, and notes on everything that has no counterpart."""

from __future__ import annotations

import re
import unicodedata
from dataclasses import dataclass, field
from typing import Final

from quaestor_actors.core.agent.known_programs import recognise_command, recognise_image
from quaestor_actors.core.placeholders import filled
from quaestor_actors.core.spec import KEY_VALUE_STORE, LOAD_BALANCER
from quaestor_actors.importing.references import has_marks
from quaestor_actors.importing.source import Origin, Sources

MOST_AGENTS: Final = 5000

_LONGEST_NAME: Final = 55
"""Leaves room for a number within the 60 characters of a name."""

Value = str | float | bool | list[str] | dict[str, str]


@dataclass(frozen=True, slots=True)
class Entry:
    """A value, and the line from which it comes."""

    value: Value
    origin: Origin | None = None
    """None: it is a default of the other tool."""


@dataclass(frozen=True, slots=True, order=True)
class Note:
    """A setting that was left out, or that works in another way here. It has no value, which may be a secret."""

    origin: Origin
    setting: str
    reason: str


@dataclass(frozen=True, slots=True)
class Wait:
    """An agent waits for a program of the source."""

    program: str
    condition: str
    setting: str
    origin: Origin


@dataclass(slots=True, eq=False)
class Agent:
    """An agent of the new configuration."""

    name: str
    origin: Origin
    program: str = ""
    """The name by which the source refers to it. Several agents may come from one program."""
    image: str = ""
    """The image of its container in the source; empty: it has none."""
    keys: dict[str, Entry] = field(default_factory=dict)
    variables: dict[str, Entry] = field(default_factory=dict)
    waits: list[Wait] = field(default_factory=list)
    notes: list[Note] = field(default_factory=list)

    def set(self, key: str, value: Value, origin: Origin | None = None) -> None:
        """Give a key its value."""
        self.keys[key] = Entry(value, origin)

    def get(self, key: str) -> Value | None:
        """Return the value of a key; None: it has none."""
        return self.keys[key].value if key in self.keys else None

    def note(self, origin: Origin, setting: str, reason: str) -> None:
        """List a setting that was left out, or that works in another way here."""
        self.notes.append(Note(origin, setting, reason))

    def pause_restarts(self, seconds: float, origin: Origin | None, *, factor: float = 1, longest: float = 0) -> None:
        """Set the pause between restarts."""
        self.set("backoffInitialSeconds", seconds, origin)
        self.set("backoffFactor", factor)
        self.set("backoffMaxSeconds", max(seconds, longest))

    def keep_stopped(self, origin: Origin, setting: str) -> None:
        """Let the agent run only when somebody asks for it."""
        if "schedule" in self.keys:
            self.set("schedule", "manual", origin)
            self.note(origin, setting, "became schedule: manual, so the job runs only by hand")
        else:
            self.set("processCount", 0, origin)
            self.note(origin, setting, "became processCount: 0; `quaestor scale` starts the agent")

    def forbid_successors(self) -> None:
        """Keep a well-known database or queue from getting a second process on its data."""
        arguments = self.get("commandLineArguments")
        words = [str(self.get("executablePath") or ""), *(arguments if isinstance(arguments, list) else ())]
        known = recognise_command(words) or recognise_image(self.image)
        if known is None or "schedule" in self.keys:
            return
        count = self.get("processCount")
        key, value = ("maxSurge", 0) if isinstance(count, int | float) and count > 1 else ("neverRunTwice", True)
        self.set(key, value)
        effect = "a change stops the old process before it starts the new one"
        self.note(self.origin, self.program, f"looks like {known}, so it got {key}: {str(value).lower()}; {effect}")

    def make_job(self, schedule: str, origin: Origin) -> None:
        """Let the agent run by a schedule, without the keys that only agents with lasting members have."""
        lasting = ("restart", "probe", "backoff", "stable", "intensity", "period", "ports", "processCount", "recycling")
        for key in [key for key in self.keys if key.startswith((*lasting, "startupWait", "failure", "essential"))]:
            if (given := self.keys.pop(key).origin) and key != "restart":
                self.note(given, key, "a job has one process for each run, without restarts and health checks")
        self.set("schedule", schedule, origin)


@dataclass(slots=True)
class Import:
    """The result of an import."""

    sources: Sources
    profile: str = ""
    """The NAME of pm2's `env_NAME` that the user has chosen."""
    kind: str = ""
    """The name of the tool."""
    name: str = ""
    """The name that the source has for the whole, or that of its folder."""
    programs: int = 0
    """How many programs the source has, with those that became no agent."""
    agents: list[Agent] = field(default_factory=list)
    notes: list[Note] = field(default_factory=list)
    """Those that concern no single agent."""
    differences: list[str] = field(default_factory=list)
    """What works in another way here although no setting of the source names it."""
    _names: set[str] = field(default_factory=lambda: {LOAD_BALANCER.lower(), KEY_VALUE_STORE.lower()})

    def note(self, origin: Origin, setting: str, reason: str) -> None:
        """List a setting that concerns no single agent."""
        self.notes.append(Note(origin, setting, reason))

    def add(self, name: str, origin: Origin, *, program: str = "") -> Agent:
        """Return a new agent for a plain program, which ends with the cluster.

        Raises:
            ConfigError: there are too many agents.
        """
        if len(self.agents) == MOST_AGENTS:
            raise origin.error(f"more than {MOST_AGENTS} agents are too many for one cluster; import a part")
        stem = plain_name(name) or "program"
        own, number = stem, 1
        while own.lower() in self._names:
            number += 1
            own = f"{stem}-{number}"
        self._names.add(own.lower())
        agent = Agent(own, origin, program or name)
        if own != name:
            agent.note(origin, "the name", f"became {own}: names are unique, and need no quotes in a shell")
        agent.set("probe", "none")
        agent.set("clusterShutdownAction", "Kill")
        self.agents.append(agent)
        return agent

    def note_placeholders(self) -> None:
        """List the texts of the source that happen to have a placeholder of ours, which nothing can escape."""
        for agent in self.agents:
            commands = {key: agent.keys[key] for key in ("commandLineArguments", "probeCommand") if key in agent.keys}
            for name, entry in (commands | agent.variables).items():
                if (text := str(entry.value)) != filled(text, host_name="", port=None):
                    agent.note(entry.origin or agent.origin, name, "quaestor replaces its {Port} and {HostName}")

    def link(self) -> None:
        """Turn what the agents wait for into `dependsOn`."""
        by_program: dict[str, list[Agent]] = {}
        for agent in self.agents:
            by_program.setdefault(agent.program, []).append(agent)
        for agent in self.agents:
            conditions: dict[str, str] = {}
            for wait in agent.waits:
                targets = by_program.get(wait.program, [])
                if reason := _why_not(wait, targets):
                    agent.note(wait.origin, wait.setting, reason)
                else:
                    conditions |= {target.name: wait.condition for target in targets}
            if conditions:
                agent.set("dependsOn", conditions, agent.waits[0].origin)


def _why_not(wait: Wait, targets: list[Agent]) -> str:
    if not targets:
        return f"{wait.program} is not among the imported programs, so nothing waits for it"
    if targets[0].get("schedule") or targets[0].get("processCount") == 0:
        return f"{wait.program} does not start with the cluster, so nothing waits for it"
    if wait.condition == "completed" and targets[0].get("restart") == "permanent":
        return f"{wait.program} always restarts and never completes, so nothing waits for it"
    return ""


def plain_name(text: str) -> str:
    """Return a text as a name that needs no quotes in a shell and is no selector; empty: nothing is left of it."""
    text = "" if has_marks(text) else unicodedata.normalize("NFC", text)
    return re.sub(r"[^\w.-]+", "-", text).strip(".-")[:_LONGEST_NAME]
