"""Writes an import as the text of `quaestor.cluster.config.yml`, with the comments of the source and with the notes."""

from __future__ import annotations

import json
import re
import shlex
import textwrap
from bisect import bisect_right
from collections import Counter
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Final

from quaestor_actors.config.keys.placeholders import misspelt_placeholder
from quaestor_actors.config.yaml.report import one_line
from quaestor_actors.config.yaml.values import TRUTHS
from quaestor_actors.importing.agents import Agent, Entry, Import, Note, Value
from quaestor_actors.importing.notes import listed
from quaestor_actors.importing.references import has_marks, written
from quaestor_actors.importing.source import Origin

_VARIABLES: Final = "environmentVariables"
_FIRST: Final = ("executablePath", "commandLineArguments", "workingDirectory", "user", "envFile", "schedule")
_COMMANDS: Final = frozenset({"commandLineArguments", "probeCommand"})
_PATHS: Final = frozenset({"executablePath", "workingDirectory", "envFile"})
_SHARED: Final = (
    "workingDirectory",
    "user",
    "umask",
    "probe",
    "restart",
    "stableSeconds",
    "backoffInitialSeconds",
    "backoffFactor",
    "backoffMaxSeconds",
    "stopSignal",
    "maxShutdownTimeSeconds",
    "clusterShutdownAction",
    "logMaxMegabytes",
    "logFiles",
)
"""The keys that go to `agentDefaults` if all agents have them."""
_IF_ALL_AGREE: Final = frozenset({"workingDirectory", "user", "umask"})

_PLAIN: Final = re.compile(r"(?:[A-Za-z_/]|--?[A-Za-z]|\.\.?/)(?:[\w./=@%+,'\" -]|:(?! |$))*(?<! )|\.", re.ASCII)
_WIDTH: Final = 118


def configuration_text(found: Import, *, name: str, folder: Path) -> str:
    """Return the text of the configuration that will lie in a folder."""
    comments = _Comments(found)
    defaults, variables = _defaults(found.agents), _shared_variables(found.agents, comments)
    lines = [*_commented(comments.head, ""), *([""] if comments.head else [])]
    lines += ["# Written by `quaestor import`. A line with NOTE names what was left out, or works in another way here."]
    for difference in found.differences:
        lines += _wrapped(f"NOTE {difference}", "")
    lines += [*_notes(found.notes, "", comments), "", "clusterConfig:", f"  name: {_scalar(name)}", ""]
    if defaults or variables:
        lines += ["agentDefaults:", *(_line(key, value, folder, "  ") for key, value in defaults.items())]
        lines += [f"  {_VARIABLES}:"] if variables else []
        lines += [*(f"    {_scalar(key)}: {_scalar(value)}" for key, value in variables.items()), ""]
    lines += ["agents:"]
    for agent in found.agents:
        lines += [*_commented(comments.take(agent.origin), "  "), f"  - agentType: {_scalar(agent.name)}"]
        for key in sorted(agent.keys, key=lambda key: _FIRST.index(key) if key in _FIRST else len(_FIRST)):
            entry = agent.keys[key]
            if (said := comments.take(entry.origin)) or defaults.get(key) != entry.value:
                lines += [*_commented(said, "    "), _line(key, entry.value, folder, "    ")]
        own = {key: entry for key, entry in agent.variables.items() if key not in variables}
        lines += [f"    {_VARIABLES}:"] if own else []
        for key, entry in own.items():
            lines += [
                *_commented(comments.take(entry.origin), "      "),
                f"      {_scalar(key)}: {_scalar(entry.value)}",
            ]
        lines += [*_notes(agent.notes, "    ", comments), ""]
    return "\n".join(lines)


class _Comments:
    """The comments of the sources, each at the line of the source whose translation it will stand above."""

    def __init__(self, found: Import) -> None:
        self.head: list[str] = []
        self._at: dict[Origin, list[str]] = {}
        kept = {origin for agent in found.agents for origin in _origins(agent)}
        anchors = sorted(kept | {note.origin for note in found.notes})
        for file, source in found.sources.files.items():
            for line, said in source.comments.items():
                at = bisect_right(anchors, Origin(file, line))
                if at == 0 or anchors[at - 1].file != file:
                    self.head += said
                elif anchors[at - 1] in kept:
                    self._at.setdefault(anchors[at - 1], []).extend(said)

    def has(self, origin: Origin | None) -> bool:
        return origin in self._at

    def take(self, origin: Origin | None) -> list[str]:
        return self._at.pop(origin, []) if origin else []


def _origins(agent: Agent) -> Iterator[Origin]:
    yield agent.origin
    yield from (note.origin for note in agent.notes)
    yield from (entry.origin for entry in (*agent.keys.values(), *agent.variables.values()) if entry.origin)


def _defaults(agents: list[Agent]) -> dict[str, Value]:
    """Return the most common value of each key that all agents have. Jobs ignore the keys that they cannot have."""
    defaults: dict[str, Value] = {}
    for key in _SHARED:
        values = [agent.get(key) for agent in agents if not (agent.get("schedule") and key in {"probe", "restart"})]
        if values and None not in values:
            value, times = Counter(values).most_common(1)[0]
            is_usual = key not in _IF_ALL_AGREE or times == len(values)
            if value is not None and times > 1 and is_usual and (key != "probe" or value == "none"):
                defaults[key] = value
    return defaults


def _shared_variables(agents: list[Agent], comments: _Comments) -> dict[str, Value]:
    """Return the variables that all agents have. With a comment they stay at their agents."""

    def is_shared(key: str, entry: Entry) -> bool:
        entries = [agent.variables.get(key) for agent in agents]
        return all(each and each.value == entry.value and not comments.has(each.origin) for each in entries)

    if len(agents) == 1:
        return {}
    return {key: entry.value for key, entry in agents[0].variables.items() if is_shared(key, entry)}


def _line(key: str, value: Value, folder: Path, indent: str) -> str:
    if isinstance(value, dict):
        text = "{" + ", ".join(f"{_item(name)}: {each}" for name, each in value.items()) + "}"
    elif isinstance(value, list) and key in _COMMANDS:
        text = _scalar(" ".join(map(_word, value)))
    elif isinstance(value, list):
        text = "[" + ", ".join(_item(_path(each, folder)) for each in value) + "]"
    else:
        text = _scalar(_path(value, folder) if key in _PATHS and isinstance(value, str) else value)
    return f"{indent}{key}: {text}"


def _path(path: str, folder: Path) -> str:
    """Return a path within the folder of the configuration relative to it, so that both can move together."""
    if has_marks(path) or not Path(path).is_relative_to(folder) or folder == folder.parent:
        return path
    return "." if Path(path) == folder else f"./{Path(path).relative_to(folder)}"


def _word(word: str) -> str:
    """Return an argument in the quotes that it needs."""
    if "'" in word and not re.search(r'["\\]', word) and not misspelt_placeholder(word):
        return f'"{word}"'
    quoted = shlex.quote(word)
    while misspelt := misspelt_placeholder(quoted):
        quoted = quoted.replace(misspelt[0], misspelt[0].replace("{", "{''"))
    return quoted


def _scalar(value: Value) -> str:
    if not isinstance(value, str):
        return json.dumps(value).removesuffix(".0")
    text = written(value)
    if _PLAIN.fullmatch(text) and text.lower() not in {*TRUTHS, "null"}:
        return text
    if re.search(r'["\\]', text) and "'" not in text and text.isprintable():
        return f"'{text}'"
    escaped = (each if each.isprintable() else each.encode("unicode_escape").decode() for each in _escaped(text))
    return f'"{"".join(escaped)}"'


def _escaped(text: str) -> str:
    return text.replace("\\", "\\\\").replace('"', '\\"')


def _item(text: str) -> str:
    """Return a text for a list or a mapping in brackets."""
    scalar = _scalar(text)
    return f'"{_escaped(scalar)}"' if scalar == text and "," in text else scalar


def _commented(lines: Iterable[str], indent: str) -> list[str]:
    return [f"{indent}# {one_line(line.expandtabs())}" for line in lines]


def _wrapped(text: str, indent: str) -> list[str]:
    text = one_line(text)
    if len(indent) + len(text) <= _WIDTH:
        return [f"{indent}# {text}"]
    first, further = f"{indent}# ", f"{indent}#   "
    return textwrap.wrap(
        text, _WIDTH, initial_indent=first, subsequent_indent=further, break_long_words=False, break_on_hyphens=False
    )


def _notes(notes: Iterable[Note], indent: str, comments: _Comments) -> Iterator[str]:
    """Yield the notes; those of one file with the same reason share a line."""
    alike: dict[tuple[Path, str], list[Note]] = {}
    for note in sorted(set(notes)):
        alike.setdefault((note.origin.file, note.reason), []).append(note)
    for (file, reason), group in alike.items():
        for note in group:
            yield from _commented(comments.take(note.origin), indent)
        yield from _wrapped(f"NOTE {listed(file.name, group)}: {reason}", indent)
