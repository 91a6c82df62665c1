"""Turns the numbered processes of a program into the members of one agent.

Each process is translated by itself, with the number that the other tool gives it. Where the results differ, they get
`{MemberNumber}` or `{MemberValue}`, so every member gets the same text as its process did.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import cache
from itertools import product, takewhile
from typing import Final, TypeVar

from quaestor_actors.core.spec import MAX_MEMBERS
from quaestor_actors.importing.agents import COMMAND_KEYS, ConfigValue, ImportedAgent, ImportResult
from quaestor_actors.importing.references import MEMBER_NUMBER_PLACEHOLDER, MEMBER_VALUE_PLACEHOLDER

_Series = tuple[str, ...]
"""One text for each member."""
_Item = TypeVar("_Item")

_MIN_LISTED_MEMBERS: Final = 10
"""The least number of members that get a value, so that the agent can grow. It is the first number of two digits."""


class _UnlikeError(Exception):
    """The processes of a program differ in a way that the members of one agent cannot."""


def add_program(
    result: ImportResult,
    template: ImportedAgent,
    count_setting: str,
    translate: Callable[[ImportedAgent, int], None],
    *,
    label_variable: str = "",
) -> list[ImportedAgent]:
    """Add one agent for all processes of a program, or one for each if they differ too much. Return the agents.

    Args:
        result: gets the agents.
        template: the program's name and line, its warnings so far, and `processCount` if the source names one.
        count_setting: the name of the setting that became `processCount`.
        translate: fills an agent with the settings of the process that has an index, which counts from 0.
        label_variable: a variable that the tool sets by itself. It is left out if it alone would split the agent.
    """

    @cache
    def translate_process(index: int) -> ImportedAgent:
        agent = replace(
            template,
            config_keys=dict(template.config_keys),
            variables={},
            dependencies=[],
            warnings=list(template.warnings),
        )
        translate(agent, index)
        return agent

    first = translate_process(0)
    entry = template.config_keys.get("processCount")
    if entry is None or _list_values(first) == _list_values(translate_process(1)):
        return [result.add(first)]
    count, origin = int(str(entry.value)), entry.origin or template.origin
    sizes = (min(max(2 * count, _MIN_LISTED_MEMBERS), MAX_MEMBERS), max(count, _MIN_LISTED_MEMBERS), max(count, 1))
    for left_out, size in (
        () if "schedule" in first.config_keys else product(dict.fromkeys(("", label_variable)), sizes)
    ):
        try:
            agent = _merge_processes([_remove_variable(translate_process(index), left_out) for index in range(size)])
        except _UnlikeError:
            continue
        if left_out:
            agent.add_warning(origin, count_setting, f"the members get no {left_out}: its numbers have another form")
        if lists := [key for key in ("memberValues", "ports") if isinstance(agent.get_key(key), tuple)]:
            reason = f"`quaestor scale` goes up to {size} members; for more, extend {' and '.join(lists)}"
            agent.add_warning(origin, count_setting, reason)
        return [result.add(agent)]
    agents = [translate_process(index) for index in range(count)]
    for index, agent in enumerate(agents):
        if agent.get_key("processCount"):
            del agent.config_keys["processCount"]
        agent.warnings = [warning for warning in agent.warnings if warning.setting != "processCount"]
        if count > 1:
            agent.name += f"-{index + 1}"
            reason = (
                "became one agent for each process, because they differ in more than members can; do not scale these"
            )
            agent.add_warning(origin, count_setting, reason)
    return [result.add(agent) for agent in agents]


def _remove_variable(agent: ImportedAgent, name: str) -> ImportedAgent:
    variables = {key: entry for key, entry in agent.variables.items() if key != name}
    return replace(agent, variables=variables)


def _list_values(agent: ImportedAgent) -> list[dict[str, ConfigValue]]:
    return [{name: entry.value for name, entry in entries.items()} for entries in (agent.config_keys, agent.variables)]


def _merge_processes(processes: Sequence[ImportedAgent]) -> ImportedAgent:
    """Return the agent whose members get the values of these processes, or raise `_UnlikeError`."""
    numbers = tuple(str(index + 1) for index in range(len(processes)))
    others: set[_Series] = set()

    def is_member_number(series: _Series) -> bool:
        # With fewer members, `0{MemberNumber}` would pass for a number of two digits.
        return len(series) >= _MIN_LISTED_MEMBERS and _split_ends(series)[1] == numbers

    def collect_series(series: _Series) -> str:
        if not is_member_number(series):
            others.add(series)
        return ""

    def write_placeholder(series: _Series) -> str:
        before, _, after = _split_ends(series)
        if is_member_number(series):
            return f"{before}{MEMBER_NUMBER_PLACEHOLDER}{after}"
        return MEMBER_VALUE_PLACEHOLDER if len(others) == 1 else f"{before}{MEMBER_VALUE_PLACEHOLDER}{after}"

    _merge_settings(processes, collect_series)
    agent = _merge_settings(processes, write_placeholder)
    if others:
        agent.set_key("memberValues", _require_same([*others] if len(others) == 1 else _list_middles(others)))
    return agent


def _list_middles(several: set[_Series]) -> list[_Series]:
    return [_split_ends(series)[1] for series in several]


def _merge_settings(processes: Sequence[ImportedAgent], write_series: Callable[[_Series], str]) -> ImportedAgent:
    """Return the settings of all processes as one agent, with `write_series` for each number that differs."""

    def merge_texts(texts: Sequence[object]) -> str:
        pieces = _list_columns([re.split("([0-9]+)", str(text)) for text in texts])
        text = "".join(
            write_series(series) if at % 2 and len(set(series)) > 1 else _require_same(series)
            for at, series in enumerate(pieces)
        )
        # quaestor leaves `${MemberNumber}` as it is.
        if f"${MEMBER_NUMBER_PLACEHOLDER}" in text or f"${MEMBER_VALUE_PLACEHOLDER}" in text:
            raise _UnlikeError
        return text

    def merge_key(key: str) -> ConfigValue:
        values = [each.config_keys[key].value for each in processes]
        if key in COMMAND_KEYS:
            return [merge_texts(words) for words in _list_columns([each for each in values if isinstance(each, list)])]
        if key == "ports":
            # An agent lists one port for each member, and no spare one.
            ports = tuple(dict.fromkeys(each for each in values if isinstance(each, int)))
            _require_same([len(ports), len(processes), processes[0].get_key("processCount")])
            return ports
        return _require_same(values)

    first = processes[0]
    _require_same([(each.config_keys.keys(), each.variables.keys()) for each in processes])
    return replace(
        first,
        config_keys={key: replace(entry, value=merge_key(key)) for key, entry in first.config_keys.items()},
        variables={
            name: replace(entry, value=merge_texts([each.variables[name].value for each in processes]))
            for name, entry in first.variables.items()
        },
    )


def _split_ends(series: _Series) -> tuple[str, _Series, str]:
    """Return the beginning that all texts share, the rest of each, and the end that they share."""
    before = _find_beginning(series)
    rests = [text.removeprefix(before) for text in series]
    after = _find_beginning([rest[::-1] for rest in rests])[::-1]
    return before, tuple(rest.removesuffix(after) for rest in rests), after


def _find_beginning(texts: Sequence[str]) -> str:
    """Return the beginning that all texts share."""
    shared = takewhile(lambda letters: len(set(letters)) == 1, zip(*texts, strict=False))
    return "".join(letters[0] for letters in shared)


def _list_columns(rows: Sequence[Sequence[str]]) -> list[_Series]:
    _require_same([len(row) for row in rows])
    return list(zip(*rows, strict=True))


def _require_same(items: Sequence[_Item]) -> _Item:
    if any(item != items[0] for item in items):
        raise _UnlikeError
    return items[0]
