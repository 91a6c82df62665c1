"""Turns a validation error into a message: the expected value, the value in the file, and the remedy."""

from __future__ import annotations

import re
import shlex
from difflib import get_close_matches
from typing import TYPE_CHECKING, Final

import yaml

from quaestor_actors.config.keys.synonyms import find_advice, translate_key, translate_value
from quaestor_actors.config.yaml.values import describe_node, excerpt, is_null, parse_number

if TYPE_CHECKING:
    from collections.abc import Sequence

    from pydantic_core import ErrorDetails

_EXPECTED_VALUES: Final = {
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
_TYPO_SIMILARITY: Final = 0.7
"""`prot` and `port` are more similar than this, and `secrets` and `useTLS` are less."""

_MAX_LISTED_KEYS: Final = 20
_MAX_LISTED_NAMES: Final = 8


def describe_invalid(error: ErrorDetails, node: yaml.Node) -> str:
    kind = error["type"]
    if kind == "rule":
        return error["msg"]
    if kind == "expected":
        return f"expected {error['msg']}, found {describe_node(node)}{_suggest_value(error['msg'], node)}"
    if kind in _BOUNDS:
        name, expected = _BOUNDS[kind]
        limit = error.get("ctx", {})[name]
        return f"expected {expected} {limit:.0f}, found {describe_node(node).removeprefix('the number ')}"
    expected = _EXPECTED_VALUES.get(kind, "another value")
    return f"expected {expected}, found {describe_node(node)}{_suggest_type(kind, node)}"


def _suggest_type(kind: str, node: yaml.Node) -> str:
    match kind, node:
        case "int_type", yaml.ScalarNode() if re.fullmatch(r"\d+ *- *\d+", node.value):
            return " (the lower port comes first)"
        case (("int_type" | "float_type"), yaml.ScalarNode()) if _has_unit(node.value):
            return " (write only the number, with a decimal point; the key names the unit)"
        case "string_type", yaml.ScalarNode():
            return " (write '' for empty text)" if is_null(node) else " (put it in quotes)"
        case "string_type", yaml.SequenceNode() if texts := _list_texts(node):
            return f" (write {excerpt(shlex.join(texts))})"
        case "string_type", yaml.CollectionNode(flow_style=True):
            return " (put it in quotes)"
        case "dict_type", yaml.SequenceNode() if (texts := _list_texts(node)) and all("=" in text for text in texts):
            return f" (write {excerpt(texts[0].replace('=', ': ', 1))}, without `-`)"
        case _:
            return ""


def _has_unit(text: str) -> bool:
    return isinstance(parse_number(text), str) and re.match(r"\s*[-+]?\.?\d", text) is not None


def _list_texts(node: yaml.SequenceNode) -> list[str]:
    """Return the items of a list if all of them are text, else an empty list."""
    texts = [item.value for item in node.value if isinstance(item, yaml.ScalarNode)]
    return texts if len(texts) == len(node.value) else []


def _suggest_value(words: str, node: yaml.Node) -> str:
    """Suggest one of the expected words for a value that is written as another tool spells it."""
    ours = translate_value(node.value, re.findall(r"\w+", words)) if isinstance(node, yaml.ScalarNode) else None
    return "" if ours is None else f" (write {ours})"


def suggest_key_syntax(node: yaml.Node) -> str:
    """Suggest `name: demo` for text like `name:demo` or `name = demo`."""
    found = re.match(r"([A-Za-z]\w*)\s*[:=]\s*(\S.*)", node.value) if isinstance(node, yaml.ScalarNode) else None
    return "" if found is None else f" (write {excerpt(f'{found[1]}: {found[2]}')})"


def format_name_list(names: Sequence[str]) -> str:
    return ", ".join(names[:_MAX_LISTED_NAMES]) + (", ..." if len(names) > _MAX_LISTED_NAMES else "")


def suggest_name(name: str, known: Sequence[str]) -> str:
    by_lower = {each.lower(): each for each in known}
    close = get_close_matches(name.lower()[:100], by_lower, n=1)
    return f"did you mean {by_lower[close[0]]}?" if close else f"known are {format_name_list(known)}"


def guess_key(key: str, known: tuple[str, ...]) -> str | None:
    """Return the known key that is spelled similarly, or that has this name in other tools."""
    if ours := translate_key(key, known):
        return ours
    by_lower = {name.lower(): name for name in known}
    close = get_close_matches(key.lower()[:100], by_lower, n=1, cutoff=_TYPO_SIMILARITY)
    return by_lower[close[0]] if close else None


def describe_unknown_key(key: str, known: tuple[str, ...]) -> str:
    if key == "<<":
        return "YAML 1.2 has no merge key `<<`; use agentDefaults, or write the keys out"
    if translate_key(key, known) is None and (advice := find_advice(key)):
        return f"unknown key ({advice})"
    if meant := guess_key(key, known):
        is_command = meant == "executablePath" and translate_key(key, known) is not None
        more = " Its arguments go into commandLineArguments" if is_command else ""
        return f"unknown key (did you mean {meant}?{more})"
    if len(known) > _MAX_LISTED_KEYS:
        return "unknown key (`quaestor schema` lists all keys)"
    return f"unknown key (known are {', '.join(known)})"
