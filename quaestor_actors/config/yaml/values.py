"""Reads the values of YAML nodes by the core schema of YAML 1.2, and describes them in messages.

Source of the scalar rules: YAML 1.2.2, section 10.3.2. Only `true` and `false` are booleans.
"""

from __future__ import annotations

import re
from typing import Final

import yaml

from quaestor_actors.config.yaml.loader import PLAIN_TAG
from quaestor_actors.config.yaml.report import one_line
from quaestor_actors.core.secrets.configuration_masking import MASK, masked

Scalar = str | int | float | bool | None
Value = Scalar | tuple["Value", ...] | dict[str, "Value"]

_WEBHOOK_PATH: Final = re.compile(r"(?P<server>https?://[^\s/]+/)\S{8,}")
"""A long path is the password of most webhooks."""
_READ: Final = 1000
"""So much of a long text is searched for secrets: far more than is shown."""

_NULL: Final = frozenset({"", "~", "null", "Null", "NULL"})
_TRUE: Final = frozenset({"true", "True", "TRUE"})
_FALSE: Final = frozenset({"false", "False", "FALSE"})
TRUTHS: Final = {
    **dict.fromkeys(("true", "yes", "on", "y"), True),
    **dict.fromkeys(("false", "no", "off", "n"), False),
}
"""The words for booleans in YAML 1.1, in small letters."""

# The lengths are limited, so that every number is quick to convert and can be printed.
_INTEGER: Final = re.compile(r"[-+]?[0-9]{1,300}", re.ASCII)
_BASED: Final = re.compile(r"0o[0-7]{1,100}|0x[0-9a-fA-F]{1,100}", re.ASCII)
_FLOAT: Final = re.compile(r"[-+]?(?:\.[0-9]+|[0-9]+(?:\.[0-9]*)?)(?:[eE][-+]?[0-9]+)?", re.ASCII)
_SEPARATOR: Final = re.compile(r"(?<=[0-9])_(?=[0-9])")
_SPECIAL: Final = re.compile(r"[-+]?\.(?:inf|Inf|INF)|\.(?:nan|NaN|NAN)", re.ASCII)
_SHOWN: Final = 60


def scalar_value(node: yaml.Node) -> Scalar:
    """Return the value of a scalar node: the meaning of plain text, else the text itself."""
    text: str = node.value
    if node.tag != PLAIN_TAG:
        return text
    if text in _NULL:
        return None
    if text in _TRUE or text in _FALSE:
        return text in _TRUE
    return _number_or_text(text)


def _number_or_text(text: str) -> str | int | float:
    if _INTEGER.fullmatch(text):
        return int(text)
    if _BASED.fullmatch(text):
        return int(text, 0)
    if _FLOAT.fullmatch(text):
        return float(text)
    if _SPECIAL.fullmatch(text):
        return float(text.replace(".", ""))
    return text


def number_in(text: str) -> str | int | float:
    """Return the number in a text where a number is expected, else the text. `1_000` is a number in YAML 1.1."""
    return _number_or_text(_SEPARATOR.sub("", text.strip()))


def truth_in(text: str) -> str | bool:
    """Return the boolean in a text where a boolean is expected, in YAML 1.1 or 1.2, else the text."""
    return TRUTHS.get(text.strip().lower(), text)


def is_null(node: yaml.Node) -> bool:
    """Tell whether the node is an empty value, `null` or `~`."""
    return isinstance(node, yaml.ScalarNode) and scalar_value(node) is None


def plain_value(node: yaml.Node, *, as_written: bool = False) -> Value:
    """Return the node as plain data: lists become tuples, and the keys of mappings text.

    Args:
        node: part of a tree from `read_document`, whose depth is limited.
        as_written: keep the text of numbers and booleans.
    """
    if isinstance(node, yaml.MappingNode):
        pairs = ((key, value) for key, value in node.value if isinstance(key, yaml.ScalarNode))
        return {key.value: plain_value(value, as_written=as_written) for key, value in pairs}
    if isinstance(node, yaml.SequenceNode):
        return tuple(plain_value(item, as_written=as_written) for item in node.value)
    value = scalar_value(node)
    return node.value if as_written and value is not None else value


def shown(text: str) -> str:
    """Return text for one line of a message: without evident secrets, with unprintable characters escaped, and cut.

    Errors of a configuration go on to the launcher's log, the API and alerts.
    """
    line = one_line(_WEBHOOK_PATH.sub(rf"\g<server>{MASK}", masked(text[:_READ])))
    return line if len(line) <= _SHOWN else line[: _SHOWN - 3] + "..."


def described(node: yaml.Node) -> str:
    """Return the description of a value in a message, e.g. `text 'abc'` or `the number 5`."""
    if isinstance(node, yaml.MappingNode):
        return "a mapping"
    if isinstance(node, yaml.SequenceNode):
        return "a list"
    match scalar_value(node):
        case None:
            return "nothing"
        case bool():
            return f"the boolean {node.value}"
        case int() | float():
            return f"the number {shown(node.value)}"
        case str() as text:
            return f"text '{shown(text)}'"
