"""Turns a validation error into a message: the expected value, the value in the file, and the remedy."""

from __future__ import annotations

import re
import shlex
from difflib import get_close_matches
from typing import TYPE_CHECKING, Final

import yaml

from quaestor_actors.config.keys.synonyms import advice_on, our_key, our_word
from quaestor_actors.config.yaml.values import described, is_null, number_in, shown

if TYPE_CHECKING:
    from collections.abc import Sequence

    from pydantic_core import ErrorDetails

_EXPECTED: Final = {
    "int_type": "a whole number",
    "float_type": "a number",
    "finite_number": "a finite number",
    "bool_type": "true or false",
    "string_type": "text",
    "tuple_type": "a list",
    "dict_type": "a mapping",
}
_BOUNDS: Final = {
    "greater_than": ("gt", "a number above"),
    "greater_than_equal": ("ge", "a number not below"),
    "less_than_equal": ("le", "a number not above"),
}
_LIKE: Final = 0.7
"""The share of equal letters, from 0 to 1. `prot` and `port` are above it, `secrets` and `useTLS` below."""

_FEW: Final = 20
"""The most keys that a message lists."""

_LISTED: Final = 8
"""The most names that a message lists."""


def error_message(error: ErrorDetails, node: yaml.Node) -> str:
    """Return the message for an error of pydantic about the value at a node."""
    kind = error["type"]
    if kind == "rule":
        return error["msg"]
    if kind == "expected":
        return f"expected {error['msg']}, found {described(node)}{_word_hint(error['msg'], node)}"
    if kind in _BOUNDS:
        name, expected = _BOUNDS[kind]
        limit = error.get("ctx", {})[name]
        return f"expected {expected} {limit:.0f}, found {described(node).removeprefix('the number ')}"
    expected = _EXPECTED.get(kind, "another value")
    return f"expected {expected}, found {described(node)}{_hint(kind, node)}"


def _hint(kind: str, node: yaml.Node) -> str:
    match kind, node:
        case "int_type", yaml.ScalarNode() if re.fullmatch(r"\d+ *- *\d+", node.value):
            return " (the lower port comes first)"
        case (("int_type" | "float_type"), yaml.ScalarNode()) if _has_more_than_a_number(node.value):
            return " (write only the number, with a decimal point; the key names the unit)"
        case "string_type", yaml.ScalarNode():
            return " (write '' for empty text)" if is_null(node) else " (put it in quotes)"
        case "string_type", yaml.SequenceNode() if texts := _texts(node):
            return f" (write {shown(shlex.join(texts))})"
        case "string_type", yaml.CollectionNode(flow_style=True):
            return " (put it in quotes)"
        case "dict_type", yaml.SequenceNode() if (texts := _texts(node)) and all("=" in text for text in texts):
            return f" (write {shown(texts[0].replace('=', ': ', 1))}, without `-`)"
        case _:
            return ""


def _has_more_than_a_number(text: str) -> bool:
    return isinstance(number_in(text), str) and re.match(r"\s*[-+]?\.?\d", text) is not None


def _texts(node: yaml.SequenceNode) -> list[str]:
    """Return the items of a list if all of them are text, else an empty list."""
    texts = [item.value for item in node.value if isinstance(item, yaml.ScalarNode)]
    return texts if len(texts) == len(node.value) else []


def _word_hint(words: str, node: yaml.Node) -> str:
    """Return a hint at our word for another tool's word, if it is among the expected words."""
    ours = our_word(node.value, re.findall(r"\w+", words)) if isinstance(node, yaml.ScalarNode) else None
    return "" if ours is None else f" (write {ours})"


def key_hint(node: yaml.Node) -> str:
    """Return a hint at the right form of `name:demo` and `name = demo`; empty: the text is not of that kind."""
    found = re.match(r"([A-Za-z]\w*)\s*[:=]\s*(\S.*)", node.value) if isinstance(node, yaml.ScalarNode) else None
    return "" if found is None else f" (write {shown(f'{found[1]}: {found[2]}')})"


def listed(names: Sequence[str]) -> str:
    """Return names as a message lists them, and `...` for all but the first few."""
    return ", ".join(names[:_LISTED]) + (", ..." if len(names) > _LISTED else "")


def name_hint(name: str, known: Sequence[str]) -> str:
    """Return a hint at the known name that is similar to an unknown one, else a list of the known names."""
    by_lower = {each.lower(): each for each in known}
    close = get_close_matches(name.lower()[:100], by_lower, n=1)
    return f"did you mean {by_lower[close[0]]}?" if close else f"known are {listed(known)}"


def probably_meant(key: str, known: tuple[str, ...]) -> str | None:
    """Return the known key that is similar to an unknown one, or has that name in other tools; None: there is none."""
    if ours := our_key(key, known):
        return ours
    by_lower = {name.lower(): name for name in known}
    close = get_close_matches(key.lower()[:100], by_lower, n=1, cutoff=_LIKE)
    return by_lower[close[0]] if close else None


def unknown_key(key: str, known: tuple[str, ...]) -> str:
    """Return the message for an unknown key."""
    if key == "<<":
        return "YAML 1.2 has no merge key `<<`; use agentDefaults, or write the keys out"
    if our_key(key, known) is None and (note := advice_on(key)):
        return f"unknown key ({note})"
    if meant := probably_meant(key, known):
        is_command = meant == "executablePath" and our_key(key, known) is not None
        more = " Its arguments go into commandLineArguments" if is_command else ""
        return f"unknown key (did you mean {meant}?{more})"
    if len(known) > _FEW:
        return "unknown key (`quaestor schema` lists all keys)"
    return f"unknown key (known are {', '.join(known)})"
