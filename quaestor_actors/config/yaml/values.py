"""Reads the values of YAML nodes by the core schema of YAML 1.2, and describes them in messages.

Source of the scalar rules: YAML 1.2.2, section 10.3.2. Only `true` and `false` are booleans.
"""

from __future__ import annotations

import re
from typing import Final

import yaml

from quaestor_actors.config.yaml.loader import UNQUOTED_SCALAR_TAG
from quaestor_actors.config.yaml.report import escape_unprintable
from quaestor_actors.core.secrets.configuration_masking import SECRET_MASK, mask_secrets

Scalar = str | int | float | bool | None
Value = Scalar | tuple["Value", ...] | dict[str, "Value"]

_WEBHOOK_URL: Final = re.compile(r"(?P<server>https?://[^\s/]+/)\S{8,}")
"""A long path is masked, because webhooks use it as a password."""
_SECRET_SEARCH_LENGTH: Final = 1000
"""So many characters are searched for secrets. That is far more than a message shows."""

_NULL_WORDS: Final = frozenset({"", "~", "null", "Null", "NULL"})
_TRUE_WORDS: Final = frozenset({"true", "True", "TRUE"})
_FALSE_WORDS: Final = frozenset({"false", "False", "FALSE"})
BOOLEAN_WORDS: Final = {
    **dict.fromkeys(("true", "yes", "on", "y"), True),
    **dict.fromkeys(("false", "no", "off", "n"), False),
}
"""The words of YAML 1.1, in lower case."""

# The lengths are limited, so that every number is quick to convert and can be printed.
_INTEGER: Final = re.compile(r"[-+]?[0-9]{1,300}", re.ASCII)
_OCTAL_OR_HEX: Final = re.compile(r"0o[0-7]{1,100}|0x[0-9a-fA-F]{1,100}", re.ASCII)
_FLOAT: Final = re.compile(r"[-+]?(?:\.[0-9]+|[0-9]+(?:\.[0-9]*)?)(?:[eE][-+]?[0-9]+)?", re.ASCII)
_DIGIT_SEPARATOR: Final = re.compile(r"(?<=[0-9])_(?=[0-9])")
_INF_OR_NAN: Final = re.compile(r"[-+]?\.(?:inf|Inf|INF)|\.(?:nan|NaN|NAN)", re.ASCII)
_MAX_EXCERPT_LENGTH: Final = 60


def parse_scalar(node: yaml.Node) -> Scalar:
    """Return a YAML scalar as None, a boolean or a number if it is an unquoted one, or else as text."""
    text: str = node.value
    if node.tag != UNQUOTED_SCALAR_TAG:
        return text
    if text in _NULL_WORDS:
        return None
    if text in _TRUE_WORDS or text in _FALSE_WORDS:
        return text in _TRUE_WORDS
    return _try_number(text)


def _try_number(text: str) -> str | int | float:
    if _INTEGER.fullmatch(text):
        return int(text)
    if _OCTAL_OR_HEX.fullmatch(text):
        return int(text, 0)
    if _FLOAT.fullmatch(text):
        return float(text)
    if _INF_OR_NAN.fullmatch(text):
        return float(text.replace(".", ""))
    return text


def parse_number(text: str) -> str | int | float:
    """Where a number is expected, `1_000` is one, as in YAML 1.1. Other text is returned unchanged."""
    return _try_number(_DIGIT_SEPARATOR.sub("", text.strip()))


def parse_boolean(text: str) -> str | bool:
    """Accept the boolean words of YAML 1.1 and 1.2 in any case. Other text is returned unchanged."""
    return BOOLEAN_WORDS.get(text.strip().lower(), text)


def is_null(node: yaml.Node) -> bool:
    """Return whether the node is an empty value, `null` or `~`."""
    return isinstance(node, yaml.ScalarNode) and parse_scalar(node) is None


def to_plain_value(node: yaml.Node, *, keeps_text: bool = False) -> Value:
    """Convert a part of a tree from `read_document`, whose depth is limited.

    Lists become tuples, and keys text. With `keeps_text`, so do numbers and booleans.
    """
    if isinstance(node, yaml.MappingNode):
        pairs = ((key, value) for key, value in node.value if isinstance(key, yaml.ScalarNode))
        return {key.value: to_plain_value(value, keeps_text=keeps_text) for key, value in pairs}
    if isinstance(node, yaml.SequenceNode):
        return tuple(to_plain_value(item, keeps_text=keeps_text) for item in node.value)
    value = parse_scalar(node)
    return node.value if keeps_text and value is not None else value


def excerpt(text: str) -> str:
    """Cut a text to fit a message, with evident secrets masked and unprintable characters escaped.

    Errors of a configuration also reach the launcher's log, the API and alerts.
    """
    line = escape_unprintable(_WEBHOOK_URL.sub(rf"\g<server>{SECRET_MASK}", mask_secrets(text[:_SECRET_SEARCH_LENGTH])))
    return line if len(line) <= _MAX_EXCERPT_LENGTH else line[: _MAX_EXCERPT_LENGTH - 3] + "..."


def describe_node(node: yaml.Node) -> str:
    """Describe a YAML value for an error message, such as `text 'abc'` or `the number 5`."""
    if isinstance(node, yaml.MappingNode):
        return "a mapping"
    if isinstance(node, yaml.SequenceNode):
        return "a list"
    match parse_scalar(node):
        case None:
            return "nothing"
        case bool():
            return f"the boolean {node.value}"
        case int() | float():
            return f"the number {excerpt(node.value)}"
        case str() as text:
            return f"text '{excerpt(text)}'"
