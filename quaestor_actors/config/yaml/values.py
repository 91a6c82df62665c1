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

_WEBHOOK_URL_PATTERN: Final = re.compile(r"(?P<server>https?://[^\s/]+/)\S{8,}")
"""The pattern of a URL with a long path, which is masked because webhooks use it as a password."""
_SECRET_SEARCH_LENGTH: Final = 1000
"""The number of leading characters of a text that are searched for secrets to mask.

That is far more than a message shows.
"""

_NULL_WORDS: Final = frozenset({"", "~", "null", "Null", "NULL"})
_TRUE_WORDS: Final = frozenset({"true", "True", "TRUE"})
_FALSE_WORDS: Final = frozenset({"false", "False", "FALSE"})
BOOLEAN_WORDS: Final = {
    **dict.fromkeys(("true", "yes", "on", "y"), True),
    **dict.fromkeys(("false", "no", "off", "n"), False),
}
"""The boolean for each of YAML 1.1's boolean words, in lower case."""

# The lengths are limited, so that every number is quick to convert and can be printed.
_INTEGER_PATTERN: Final = re.compile(r"[-+]?[0-9]{1,300}", re.ASCII)
_OCTAL_OR_HEX_PATTERN: Final = re.compile(r"0o[0-7]{1,100}|0x[0-9a-fA-F]{1,100}", re.ASCII)
_FLOAT_PATTERN: Final = re.compile(r"[-+]?(?:\.[0-9]+|[0-9]+(?:\.[0-9]*)?)(?:[eE][-+]?[0-9]+)?", re.ASCII)
_DIGIT_SEPARATOR_PATTERN: Final = re.compile(r"(?<=[0-9])_(?=[0-9])")
_INF_OR_NAN_PATTERN: Final = re.compile(r"[-+]?\.(?:inf|Inf|INF)|\.(?:nan|NaN|NAN)", re.ASCII)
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
    return _parse_number_or_keep_text(text)


def _parse_number_or_keep_text(text: str) -> str | int | float:
    if _INTEGER_PATTERN.fullmatch(text):
        return int(text)
    if _OCTAL_OR_HEX_PATTERN.fullmatch(text):
        return int(text, 0)
    if _FLOAT_PATTERN.fullmatch(text):
        return float(text)
    if _INF_OR_NAN_PATTERN.fullmatch(text):
        return float(text.replace(".", ""))
    return text


def parse_number(text: str) -> str | int | float:
    """Parse a text as a number, or return the text if it is not one.

    It is for values where a number is expected. `1_000` is a number, as in YAML 1.1.
    """
    return _parse_number_or_keep_text(_DIGIT_SEPARATOR_PATTERN.sub("", text.strip()))


def parse_boolean(text: str) -> str | bool:
    """Parse the value of a boolean key, such as `true`, `no` or `on`, in any case.

    All boolean words of YAML 1.1 and 1.2 are accepted. Any other text is returned unchanged.
    """
    return BOOLEAN_WORDS.get(text.strip().lower(), text)


def is_null(node: yaml.Node) -> bool:
    """Return whether the node is an empty value, `null` or `~`."""
    return isinstance(node, yaml.ScalarNode) and parse_scalar(node) is None


def to_plain_value(node: yaml.Node, *, keeps_text: bool = False) -> Value:
    """Convert a YAML node to Python values, with tuples for lists and strings for mapping keys.

    Args:
        node: part of a tree from `read_document`, whose depth is limited.
        keeps_text: keep the text of numbers and booleans.
    """
    if isinstance(node, yaml.MappingNode):
        pairs = ((key, value) for key, value in node.value if isinstance(key, yaml.ScalarNode))
        return {key.value: to_plain_value(value, keeps_text=keeps_text) for key, value in pairs}
    if isinstance(node, yaml.SequenceNode):
        return tuple(to_plain_value(item, keeps_text=keeps_text) for item in node.value)
    value = parse_scalar(node)
    return node.value if keeps_text and value is not None else value


def format_safe_excerpt(text: str) -> str:
    """Return a short excerpt of a text that is safe to show in an error message.

    Evident secrets are masked, unprintable characters are escaped, and the text is cut to fit one line.

    Errors of a configuration also reach the launcher's log, the API and alerts.
    """
    line = escape_unprintable(
        _WEBHOOK_URL_PATTERN.sub(rf"\g<server>{SECRET_MASK}", mask_secrets(text[:_SECRET_SEARCH_LENGTH]))
    )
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
            return f"the number {format_safe_excerpt(node.value)}"
        case str() as text:
            return f"text '{format_safe_excerpt(text)}'"
