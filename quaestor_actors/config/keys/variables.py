"""Replaces `{env:NAME}` and `{env:NAME:-default}` in the values of a document by variables of the environment."""

from __future__ import annotations

import re
import shlex
from typing import TYPE_CHECKING, Final

import yaml

from quaestor_actors.config.keys.entries import join_key_path
from quaestor_actors.config.yaml.loader import STANDARD_TAGS
from quaestor_actors.config.yaml.nodes import get_text, with_value
from quaestor_actors.config.yaml.report import locate_node
from quaestor_actors.config.yaml.values import excerpt, is_null
from quaestor_actors.core.environment import COOKIE_VARIABLE, STORE_PASSWORD_VARIABLE

if TYPE_CHECKING:
    from collections.abc import Callable

    from quaestor_actors.config.yaml.report import ConfigReport, PlaceInFile

_NAME_AND_DEFAULT: Final = r"env:(?P<name>\w*)(?::-(?P<default>(?:[^{}]|\{\w+\})*))?"
"""A default may contain other placeholders, such as `{Port}`."""
_VARIABLE: Final = re.compile(
    rf"\{{(?P<literal>\{{env:[^{{}}]*\}})\}}|(?<!\$)\{{{_NAME_AND_DEFAULT}\}}", re.ASCII | re.IGNORECASE
)
"""It skips `${env:NAME}`, which belongs to log4j, PowerShell and others."""
_MISTYPED_DEFAULT: Final = re.compile(r"(?<![${])\{env:(\w+)[:=|](?!-)([^{}]*)\}", re.ASCII | re.IGNORECASE)

_COMMAND_KEYS: Final = frozenset({"commandlinearguments", "probecommand", "stopcommand", "program"})
"""In the values of these keys, the value of a variable must be quoted."""
_SHELL_PIECE: Final = re.compile(r"""'[^']*'|"(?:\\.|[^"\\])*"|\\.|(?P<open>['"]).*|.""", re.DOTALL)

_ACTOR_SETTINGS: Final = re.compile(r"clusterConfig\.actors\..+\.settings", re.IGNORECASE)
"""Nothing is expanded below this path."""

_CLUSTER_SECRETS: Final = frozenset({COOKIE_VARIABLE, STORE_PASSWORD_VARIABLE})


def expand_variables(root: yaml.Node, look_up: Callable[[str], str | None], report: ConfigReport) -> yaml.Node:
    """Return an expanded copy of a document, whose nodes keep their positions in the file.

    A variable that has neither a value nor a default is an error.
    """

    def expand_node(node: yaml.Node, path: str, key: str) -> yaml.Node:
        node = _restore_text(node)
        if isinstance(node, yaml.MappingNode) and not _ACTOR_SETTINGS.fullmatch(path):
            pairs = [
                (name, expand_node(value, join_key_path(path, get_text(name)), get_text(name)))
                for name, value in node.value
            ]
            return with_value(node, pairs)
        if isinstance(node, yaml.SequenceNode):
            return with_value(node, [expand_node(item, f"{path}[{at}]", "") for at, item in enumerate(node.value)])
        if isinstance(node, yaml.ScalarNode) and "{env:" in node.value.lower():
            is_command = key.lower() in _COMMAND_KEYS and not path.lower().endswith(f"variables.{key.lower()}")
            text = _expand_text(node.value, look_up, locate_node(node, path), report, is_command=is_command)
            return _build_text_node(node, text)
        return node

    return expand_node(root, "", "")


def find_variable_placeholder(text: str) -> str | None:
    found = _VARIABLE.search(text)
    return None if found is None else found[0]


def _build_text_node(node: yaml.Node, text: str) -> yaml.Node:
    return yaml.ScalarNode(STANDARD_TAGS[yaml.ScalarNode], text, node.start_mark, node.end_mark)


def _restore_text(node: yaml.Node) -> yaml.Node:
    """In `port: {env:PORT}`, YAML reads a mapping whose only key has no value. Turn that back into text."""
    if isinstance(node, yaml.MappingNode) and node.flow_style and len(node.value) == 1:
        key, value = node.value[0]
        if is_null(value) and re.fullmatch(_NAME_AND_DEFAULT, get_text(key), re.ASCII | re.IGNORECASE):
            return _build_text_node(node, f"{{{key.value}}}")
    return node


def _expand_text(
    text: str, look_up: Callable[[str], str | None], place: PlaceInFile, report: ConfigReport, *, is_command: bool
) -> str:
    if typo := _MISTYPED_DEFAULT.search(text):
        meant = f"{{env:{typo[1]}:-{typo[2]}}}"
        report.warn(place, f"{excerpt(typo[0])} is not replaced (did you mean {excerpt(meant)}?)")
    filled, end = "", 0
    for found in _VARIABLE.finditer(text):
        filled, end = filled + text[end : found.start()], found.end()
        value = found["literal"] or _resolve(found["name"], found["default"], look_up, place, report)
        if is_command and not value and found["default"] is None and _is_whole_word(filled, text[end:]):
            name = excerpt(found["name"])
            remedy = f"write '{{env:{name}}}' in quotes for an empty argument, or {{env:{name}:-}} for none"
            report.warn(place, f"the variable {name} is empty, so its argument is left out; {remedy}")
        filled += _quote(value, before=filled) if is_command and not found["literal"] else value
    return filled + text[end:]


def _resolve(
    name: str, default: str | None, look_up: Callable[[str], str | None], place: PlaceInFile, report: ConfigReport
) -> str:
    if not name:
        report.add_error(place, "{env:} names no variable; write {env:NAME}")
        return ""
    if name in _CLUSTER_SECRETS:
        report.add_error(place, f"{name} is a secret of the cluster, which no member gets; use another variable")
        return ""
    value = look_up(name)
    if default is not None:
        # As in a shell, the default also replaces an empty value.
        return value or default
    if value is None:
        remedy = f"set it for the launcher, or write a default: {{env:{excerpt(name)}:-VALUE}}"
        report.add_error(place, f"the variable {excerpt(name)} is not set; {remedy}")
    return value or ""


def _is_whole_word(before: str, after: str) -> bool:
    """Return whether the text between two parts of a command line would be a word of its own."""
    pieces = [found[0] for found in _SHELL_PIECE.finditer(before)]
    return (not pieces or pieces[-1].isspace()) and not after[:1].strip()


def _quote(value: str, *, before: str) -> str:
    """Keep a value within one word. A quote that is open in `before` is closed before the value, and opened again."""
    quote = next((found["open"] for found in _SHELL_PIECE.finditer(before) if found["open"]), "")
    if not value or (quoted := shlex.quote(value)) == value:
        return value
    return f"{quote}{quoted}{quote}"
