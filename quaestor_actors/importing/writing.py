"""Writes the result of an import as `quaestor.cluster.config.yml`, with comments and warnings."""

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

from quaestor_actors.config.keys.placeholders import find_misspelt_placeholder
from quaestor_actors.config.yaml.report import escape_unprintable
from quaestor_actors.config.yaml.values import BOOLEAN_WORDS
from quaestor_actors.core.keys.value_types import EnvFileItem
from quaestor_actors.importing.agents import Caveat, ConfigValue, ImportedAgent, ImportedValue, ImportResult
from quaestor_actors.importing.references import has_placeholders, write_placeholders
from quaestor_actors.importing.source import SourceLine
from quaestor_actors.importing.warning_report import format_places

_FIRST_KEYS: Final = ("executablePath", "commandLineArguments", "workingDirectory", "user", "envFile", "schedule")
_PATH_KEYS: Final = frozenset({"executablePath", "workingDirectory", "envFile"})
_MOVABLE_KEYS: Final = (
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
    "stopSignalTarget",
    "maxShutdownTimeSeconds",
    "clusterShutdownAction",
    "logMaxMegabytes",
    "logFiles",
)
"""They move to `agentDefaults` if all agents set them."""
_MOVABLE_IF_EQUAL: Final = frozenset({"workingDirectory", "user", "umask"})

_PLAIN_SCALAR: Final = re.compile(r"(?:[A-Za-z_/]|--?[A-Za-z]|\.\.?/)(?:[\w./=@%+,'\" -]|:(?! |$))*(?<! )|\.", re.ASCII)
_MAX_COMMENT_WIDTH: Final = 118


def render_configuration(result: ImportResult, *, name: str, directory: Path) -> str:
    """Return the text of a configuration file that will be saved in `directory`."""
    comments = _Comments(result)
    defaults, variables = _find_defaults(result.agents), _find_shared(result.agents, comments)
    lines = [*_format_comments(comments.header, ""), *([""] if comments.header else [])]
    lines += ["# Written by `quaestor import`. A line with NOTE names what was left out, or works in another way here."]
    for difference in result.differences:
        lines += _wrap_comment(f"NOTE {difference}", "")
    lines += [*_format_warnings(result.warnings, "", comments), ""]
    lines += ["clusterConfig:", f"  name: {_format_scalar(name)}", ""]
    if defaults or variables:
        lines += ["agentDefaults:", *(_format_key(key, value, directory, "  ") for key, value in defaults.items())]
        lines += ["  environmentVariables:"] if variables else []
        lines += [*(f"    {_format_scalar(key)}: {_format_scalar(value)}" for key, value in variables.items()), ""]
    lines += ["agents:"]
    for agent in result.agents:
        lines += [
            *_format_comments(comments.pop(agent.origin), "  "),
            f"  - agentType: {_format_scalar(agent.name)}",
        ]
        for key in sorted(
            agent.config_keys, key=lambda key: _FIRST_KEYS.index(key) if key in _FIRST_KEYS else len(_FIRST_KEYS)
        ):
            entry = agent.config_keys[key]
            if (comment_lines := comments.pop(entry.origin)) or defaults.get(key) != entry.value:
                lines += [*_format_comments(comment_lines, "    "), _format_key(key, entry.value, directory, "    ")]
        own = {key: entry for key, entry in agent.variables.items() if key not in variables}
        lines += ["    environmentVariables:"] if own else []
        for key, entry in own.items():
            lines += [
                *_format_comments(comments.pop(entry.origin), "      "),
                f"      {_format_scalar(key)}: {_format_scalar(entry.value)}",
            ]
        lines += [*_format_warnings(agent.warnings, "    ", comments), ""]
    return "\n".join(lines)


class _Comments:
    """The comments of the imported files, indexed by the source line of the setting that they describe.

    In the generated configuration, each comment is written above the key that its setting became. The comments of
    general settings without a counterpart are dropped.
    """

    def __init__(self, result: ImportResult) -> None:
        self.header: list[str] = []
        self._by_origin: dict[SourceLine, list[str]] = {}
        kept = {origin for agent in result.agents for origin in _iter_origins(agent)}
        anchors = sorted(kept | {warning.origin for warning in result.warnings})
        for file, source in result.sources.files.items():
            for line, comment_lines in source.comments.items():
                at = bisect_right(anchors, SourceLine(file, line))
                if at == 0 or anchors[at - 1].file != file:
                    self.header += comment_lines
                elif anchors[at - 1] in kept:
                    self._by_origin.setdefault(anchors[at - 1], []).extend(comment_lines)

    def has(self, origin: SourceLine | None) -> bool:
        return origin in self._by_origin

    def pop(self, origin: SourceLine | None) -> list[str]:
        return self._by_origin.pop(origin, []) if origin else []


def _iter_origins(agent: ImportedAgent) -> Iterator[SourceLine]:
    yield agent.origin
    yield from (warning.origin for warning in agent.warnings)
    yield from (entry.origin for entry in (*agent.config_keys.values(), *agent.variables.values()) if entry.origin)


def _find_defaults(agents: list[ImportedAgent]) -> dict[str, ConfigValue]:
    """Compute `agentDefaults` from the most common value of each key that all agents set.

    Jobs are not counted for the keys `probe` and `restart`, which they cannot have.
    """
    defaults: dict[str, ConfigValue] = {}
    for key in _MOVABLE_KEYS:
        values = [
            agent.get_key(key) for agent in agents if not (agent.get_key("schedule") and key in {"probe", "restart"})
        ]
        if values and None not in values:
            value, times = Counter(values).most_common(1)[0]
            is_usual = key not in _MOVABLE_IF_EQUAL or times == len(values)
            if value is not None and times > 1 and is_usual and (key != "probe" or value == "none"):
                defaults[key] = value
    return defaults


def _find_shared(agents: list[ImportedAgent], comments: _Comments) -> dict[str, ConfigValue]:
    """Return the environment variables that all agents set to the same value, which go to `agentDefaults`.

    A variable that has a comment in the source is left out, so that it stays next to its comment. Nothing is
    shared if an agent has an `envFile`, so that it is plain which value wins.
    """

    def is_shared(key: str, entry: ImportedValue) -> bool:
        entries = [agent.variables.get(key) for agent in agents]
        return all(each and each.value == entry.value and not comments.has(each.origin) for each in entries)

    if len(agents) == 1 or any("envFile" in agent.config_keys for agent in agents):
        return {}
    return {key: entry.value for key, entry in agents[0].variables.items() if is_shared(key, entry)}


def _format_key(key: str, value: ConfigValue, directory: Path, indent: str) -> str:
    if isinstance(value, dict):
        text = "{" + ", ".join(f"{_format_flow_item(name)}: {each}" for name, each in value.items()) + "}"
    elif isinstance(value, list):
        text = _format_scalar(" ".join(map(_quote_argument, value)))
    elif isinstance(value, tuple):
        text = "[" + ", ".join(_format_list_item(each, directory) for each in value) + "]"
    else:
        text = _format_scalar(
            _make_relative(value, directory) if key in _PATH_KEYS and isinstance(value, str) else value
        )
    return f"{indent}{key}: {text}"


def _format_list_item(item: str | int | EnvFileItem, directory: Path) -> str:
    if isinstance(item, EnvFileItem):
        path = _format_flow_item(_make_relative(item.path, directory))
        return path if item.format is None else f"{{path: {path}, format: {item.format}}}"
    return _format_scalar(item)


def _make_relative(path: str, directory: Path) -> str:
    """Make a path relative if it is inside the configuration's directory, so that both can move together."""
    if has_placeholders(path) or not Path(path).is_relative_to(directory) or directory == directory.parent:
        return path
    return "." if Path(path) == directory else f"./{Path(path).relative_to(directory)}"


def _quote_argument(word: str) -> str:
    if "'" in word and not re.search(r'["\\]', word) and not find_misspelt_placeholder(word):
        return f'"{word}"'
    quoted = shlex.quote(word)
    while misspelt := find_misspelt_placeholder(quoted):
        quoted = quoted.replace(misspelt[0], misspelt[0].replace("{", "{''"))
    return quoted


def _format_scalar(value: ConfigValue) -> str:
    if not isinstance(value, str):
        return json.dumps(value).removesuffix(".0")
    text = write_placeholders(value)
    if _PLAIN_SCALAR.fullmatch(text) and text.lower() not in {*BOOLEAN_WORDS, "null"}:
        return text
    if re.search(r'["\\]', text) and "'" not in text and text.isprintable():
        return f"'{text}'"
    escaped = (each if each.isprintable() else each.encode("unicode_escape").decode() for each in _escape_quotes(text))
    return f'"{"".join(escaped)}"'


def _escape_quotes(text: str) -> str:
    return text.replace("\\", "\\\\").replace('"', '\\"')


def _format_flow_item(text: str) -> str:
    """Format an item of `[a, b]` or `{a: b}`."""
    scalar = _format_scalar(text)
    return f'"{_escape_quotes(scalar)}"' if scalar == text and "," in text else scalar


def _format_comments(lines: Iterable[str], indent: str) -> list[str]:
    return [f"{indent}# {escape_unprintable(line.expandtabs())}" for line in lines]


def _wrap_comment(text: str, indent: str) -> list[str]:
    text = escape_unprintable(text)
    if len(indent) + len(text) <= _MAX_COMMENT_WIDTH:
        return [f"{indent}# {text}"]
    first, further = f"{indent}# ", f"{indent}#   "
    return textwrap.wrap(
        text,
        _MAX_COMMENT_WIDTH,
        initial_indent=first,
        subsequent_indent=further,
        break_long_words=False,
        break_on_hyphens=False,
    )


def _format_warnings(warnings: Iterable[Caveat], indent: str, comments: _Comments) -> Iterator[str]:
    """Yield the warnings as YAML comments, with one line per file and reason."""
    alike: dict[tuple[Path, str], list[Caveat]] = {}
    for warning in sorted(set(warnings)):
        alike.setdefault((warning.origin.file, warning.reason), []).append(warning)
    for (file, reason), group in alike.items():
        for warning in group:
            yield from _format_comments(comments.pop(warning.origin), indent)
        yield from _wrap_comment(f"NOTE {format_places(file.name, group)}: {reason}", indent)
