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
from quaestor_actors.config.yaml.values import format_safe_excerpt, is_null
from quaestor_actors.core.environment import COOKIE_VARIABLE, STORE_PASSWORD_VARIABLE

if TYPE_CHECKING:
    from collections.abc import Callable

    from quaestor_actors.config.yaml.report import ConfigReport, PlaceInFile

_ENV_NAME_AND_DEFAULT_PATTERN: Final = r"env:(?P<name>\w*)(?::-(?P<default>(?:[^{}]|\{\w+\})*))?"
"""The pattern of `env:NAME:-default`, the text between the braces of a variable placeholder.

A default may contain other placeholders, such as `{Port}`.
"""
_VARIABLE_PATTERN: Final = re.compile(
    rf"\{{(?P<literal>\{{env:[^{{}}]*\}})\}}|(?<!\$)\{{{_ENV_NAME_AND_DEFAULT_PATTERN}\}}", re.ASCII | re.IGNORECASE
)
"""The pattern of a placeholder such as `{env:NAME}`.

It skips `${env:NAME}`, which belongs to log4j, PowerShell and others.
"""
_MISTYPED_ENV_DEFAULT_PATTERN: Final = re.compile(r"(?<![${])\{env:(\w+)[:=|](?!-)([^{}]*)\}", re.ASCII | re.IGNORECASE)

_COMMAND_KEYS: Final = frozenset({"commandlinearguments", "probecommand", "stopcommand", "program"})
"""The configuration keys whose values are command lines, in which variable values must be quoted."""
_UNCLOSED_SHELL_QUOTE_PATTERN: Final = re.compile(r"""'[^']*'|"(?:\\.|[^"\\])*"|\\.|(?P<open>['"]).*|.""", re.DOTALL)

_ACTOR_SETTINGS_PATH_PATTERN: Final = re.compile(r"clusterConfig\.actors\..+\.settings", re.IGNORECASE)
"""The pattern that matches the path `clusterConfig.actors.NAME.settings` in a configuration.

`{env:NAME}` is not expanded below that path.
"""

_CLUSTER_SECRET_VARIABLES: Final = frozenset({COOKIE_VARIABLE, STORE_PASSWORD_VARIABLE})


def expand_variables(root: yaml.Node, look_up_variable: Callable[[str], str | None], report: ConfigReport) -> yaml.Node:
    """Return a YAML document with each `{env:NAME}` replaced by the environment variable's value.

    The nodes keep their positions in the file.

    Args:
        root: the document; it is not changed.
        look_up_variable: returns the value of a variable, or None if it is not set.
        report: gets an error for each variable that has neither a value nor a default.
    """

    def expand_node(node: yaml.Node, path: str, key: str) -> yaml.Node:
        node = _convert_env_mapping_to_string(node)
        if isinstance(node, yaml.MappingNode) and not _ACTOR_SETTINGS_PATH_PATTERN.fullmatch(path):
            pairs = [
                (name, expand_node(value, join_key_path(path, get_text(name)), get_text(name)))
                for name, value in node.value
            ]
            return with_value(node, pairs)
        if isinstance(node, yaml.SequenceNode):
            return with_value(node, [expand_node(item, f"{path}[{at}]", "") for at, item in enumerate(node.value)])
        if isinstance(node, yaml.ScalarNode) and "{env:" in node.value.lower():
            is_command = key.lower() in _COMMAND_KEYS and not path.lower().endswith(f"variables.{key.lower()}")
            return _build_text_node(
                node,
                _expand_variables_in_text(
                    node.value, look_up_variable, locate_node(node, path), report, is_command=is_command
                ),
            )
        return node

    return expand_node(root, "", "")


def find_variable_placeholder(text: str) -> str | None:
    """Return the first `{env:NAME}` placeholder in a text, or None if there is none."""
    found = _VARIABLE_PATTERN.search(text)
    return None if found is None else found[0]


def _build_text_node(node: yaml.Node, text: str) -> yaml.Node:
    return yaml.ScalarNode(STANDARD_TAGS[yaml.ScalarNode], text, node.start_mark, node.end_mark)


def _convert_env_mapping_to_string(node: yaml.Node) -> yaml.Node:
    """Turn an unquoted `{env:NAME}`, which YAML has parsed as a mapping, back into text.

    In `port: {env:PORT}`, YAML reads a mapping whose only key has no value.
    """
    if isinstance(node, yaml.MappingNode) and node.flow_style and len(node.value) == 1:
        key, value = node.value[0]
        if is_null(value) and re.fullmatch(_ENV_NAME_AND_DEFAULT_PATTERN, get_text(key), re.ASCII | re.IGNORECASE):
            return _build_text_node(node, f"{{{key.value}}}")
    return node


def _expand_variables_in_text(
    text: str,
    look_up_variable: Callable[[str], str | None],
    place: PlaceInFile,
    report: ConfigReport,
    *,
    is_command: bool,
) -> str:
    if typo := _MISTYPED_ENV_DEFAULT_PATTERN.search(text):
        report.warn(
            place,
            f"{format_safe_excerpt(typo[0])} is not replaced (did you mean "
            f"{format_safe_excerpt(f'{{env:{typo[1]}:-{typo[2]}}}')}?)",
        )
    filled, end = "", 0
    for found in _VARIABLE_PATTERN.finditer(text):
        filled, end = filled + text[end : found.start()], found.end()
        value = found["literal"] or _resolve_variable(found["name"], found["default"], look_up_variable, place, report)
        if is_command and not value and found["default"] is None and _is_whole_word(filled, text[end:]):
            name = format_safe_excerpt(found["name"])
            remedy = f"write '{{env:{name}}}' in quotes for an empty argument, or {{env:{name}:-}} for none"
            report.warn(place, f"the variable {name} is empty, so its argument is left out; {remedy}")
        filled += _quote_for_command_line(value, before=filled) if is_command and not found["literal"] else value
    return filled + text[end:]


def _resolve_variable(
    name: str,
    default: str | None,
    look_up_variable: Callable[[str], str | None],
    place: PlaceInFile,
    report: ConfigReport,
) -> str:
    if not name:
        report.add_error(place, "{env:} names no variable; write {env:NAME}")
        return ""
    if name in _CLUSTER_SECRET_VARIABLES:
        report.add_error(place, f"{name} is a secret of the cluster, which no member gets; use another variable")
        return ""
    value = look_up_variable(name)
    if default is not None:
        # As in a shell, the default also replaces an empty value.
        return value or default
    if value is None:
        remedy = f"set it for the launcher, or write a default: {{env:{format_safe_excerpt(name)}:-VALUE}}"
        report.add_error(place, f"the variable {format_safe_excerpt(name)} is not set; {remedy}")
    return value or ""


def _is_whole_word(before: str, after: str) -> bool:
    """Return whether the text between two parts of a command line would be a word of its own."""
    pieces = [found[0] for found in _UNCLOSED_SHELL_QUOTE_PATTERN.finditer(before)]
    return (not pieces or pieces[-1].isspace()) and not after[:1].strip()


def _quote_for_command_line(value: str, *, before: str) -> str:
    """Quote a variable's value so that it stays within one word of a command line.

    If the text in `before` has opened a quote, the result closes that quote before the value and opens it again
    afterwards.
    """
    quote = next((found["open"] for found in _UNCLOSED_SHELL_QUOTE_PATTERN.finditer(before) if found["open"]), "")
    if not value or (quoted := shlex.quote(value)) == value:
        return value
    return f"{quote}{quoted}{quote}"
