"""Replaces `{env:NAME}` and `{env:NAME:-default}` in the values of a document by variables of the environment."""

from __future__ import annotations

import re
import shlex
from typing import TYPE_CHECKING, Final

import yaml

from quaestor_actors.config.keys.entries import key_path
from quaestor_actors.config.yaml.loader import STANDARD_TAGS
from quaestor_actors.config.yaml.report import place_of
from quaestor_actors.config.yaml.values import is_null, shown
from quaestor_actors.core.environment import COOKIE_VARIABLE, STORE_PASSWORD_VARIABLE

if TYPE_CHECKING:
    from collections.abc import Callable

    from quaestor_actors.config.yaml.report import Place, Report

_INSIDE: Final = r"env:(?P<name>\w*)(?::-(?P<default>(?:[^{}]|\{\w+\})*))?"
"""A default may contain other placeholders, such as `{Port}`."""
_VARIABLE: Final = re.compile(
    rf"\{{(?P<literal>\{{env:[^{{}}]*\}})\}}|(?<!\$)\{{{_INSIDE}\}}", re.ASCII | re.IGNORECASE
)
"""`${env:NAME}` belongs to programs, such as log4j and PowerShell."""
_WITHOUT_DASH: Final = re.compile(r"(?<![${])\{env:(\w+)[:=|](?!-)([^{}]*)\}", re.ASCII | re.IGNORECASE)

_COMMANDS: Final = frozenset({"commandlinearguments", "probecommand", "program"})
"""Keys whose values are split into words."""
_QUOTING: Final = re.compile(r"""'[^']*'|"(?:\\.|[^"\\])*"|\\.|(?P<open>['"]).*|.""", re.DOTALL)

_SETTINGS: Final = re.compile(r"clusterConfig\.actors\..+\.settings", re.IGNORECASE)
"""The arguments of a user's class are its own text."""

_OF_THE_CLUSTER: Final = frozenset({COOKIE_VARIABLE, STORE_PASSWORD_VARIABLE})


def with_variables(root: yaml.Node, value_of: Callable[[str], str | None], report: Report) -> yaml.Node:
    """Return a document with the values of its variables. Its nodes keep their places.

    Args:
        root: the document; it is not changed.
        value_of: returns the value of a variable; None: it is not set.
        report: takes a fault for each variable that has neither a value nor a default.
    """

    def replaced(node: yaml.Node, path: str, key: str) -> yaml.Node:
        node = _as_text(node)
        if isinstance(node, yaml.MappingNode) and not _SETTINGS.fullmatch(path):
            pairs = [(name, replaced(value, key_path(path, _name(name)), _name(name))) for name, value in node.value]
            return yaml.MappingNode(node.tag, pairs, node.start_mark, node.end_mark, node.flow_style)
        if isinstance(node, yaml.SequenceNode):
            items = [replaced(item, f"{path}[{at}]", "") for at, item in enumerate(node.value)]
            return yaml.SequenceNode(node.tag, items, node.start_mark, node.end_mark, node.flow_style)
        if isinstance(node, yaml.ScalarNode) and "{env:" in node.value.lower():
            is_command = key.lower() in _COMMANDS and not path.lower().endswith(f"variables.{key.lower()}")
            return _text(node, _filled(node.value, value_of, place_of(node, path), report, is_command=is_command))
        return node

    return replaced(root, "", "")


def variable_in(text: str) -> str | None:
    """Return the first part of a text that `with_variables` would replace; None: there is none."""
    found = _VARIABLE.search(text)
    return None if found is None else found[0]


def _name(key: yaml.Node) -> str:
    return key.value if isinstance(key, yaml.ScalarNode) else ""


def _text(node: yaml.Node, text: str) -> yaml.Node:
    return yaml.ScalarNode(STANDARD_TAGS[yaml.ScalarNode], text, node.start_mark, node.end_mark)


def _as_text(node: yaml.Node) -> yaml.Node:
    """Return `port: {env:PORT}` as text. Without quotes, YAML reads it as a mapping whose only key has no value."""
    if isinstance(node, yaml.MappingNode) and node.flow_style and len(node.value) == 1:
        key, value = node.value[0]
        if is_null(value) and re.fullmatch(_INSIDE, _name(key), re.ASCII | re.IGNORECASE):
            return _text(node, f"{{{key.value}}}")
    return node


def _filled(text: str, value_of: Callable[[str], str | None], place: Place, report: Report, *, is_command: bool) -> str:
    if slip := _WITHOUT_DASH.search(text):
        report.warn(place, f"{shown(slip[0])} is not replaced (did you mean {shown(f'{{env:{slip[1]}:-{slip[2]}}}')}?)")
    filled, end = "", 0
    for found in _VARIABLE.finditer(text):
        filled, end = filled + text[end : found.start()], found.end()
        value = found["literal"] or _value(found["name"], found["default"], value_of, place, report)
        filled += _within_word(value, before=filled) if is_command and not found["literal"] else value
    return filled + text[end:]


def _value(name: str, default: str | None, value_of: Callable[[str], str | None], place: Place, report: Report) -> str:
    if not name:
        report.fault(place, "{env:} names no variable; write {env:NAME}")
        return ""
    if name in _OF_THE_CLUSTER:
        report.fault(place, f"{name} is a secret of the cluster, which no member gets; use another variable")
        return ""
    value = value_of(name)
    if default is not None:
        # As in a shell, the default also replaces an empty value.
        return value or default
    if value is None:
        remedy = f"set it for the launcher, or write a default: {{env:{shown(name)}:-VALUE}}"
        report.fault(place, f"the variable {shown(name)} is not set; {remedy}")
    return value or ""


def _within_word(value: str, *, before: str) -> str:
    """Return a value as part of a command, quoted so that it neither ends its word nor a quote that is open there."""
    quote = next((found["open"] for found in _QUOTING.finditer(before) if found["open"]), "")
    if not value or (quoted := shlex.quote(value)) == value:
        return value
    return f"{quote}{quoted}{quote}"
