"""Evaluates the JavaScript operators and built-ins that configurations use, allowing unknown values."""

from __future__ import annotations

import os
import re
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from quaestor_actors.importing.references import (
    UntranslatableError,
    find_sole_variable,
    has_placeholders,
    list_variables,
    make_placeholder,
    make_unset_default,
    resolve_path,
)
from quaestor_actors.importing.settings import SettingNode, UnknownValue, format_node
from quaestor_actors.importing.source import SourceLine

UNKNOWN: Final = UnknownValue()

_STRING_ESCAPES: Final = {"n": "\n", "t": "\t", "r": "\r", "b": "\b", "f": "\f", "v": "\v", "\n": ""}


@dataclass(frozen=True, slots=True)
class Builtin:
    """An object or function of Node.js, such as `path.join`."""

    name: str


class _NumericPlaceholder(str):
    """A JavaScript number that comes from an environment variable, held as a string with a placeholder.

    The separate type keeps `+` from treating it as a string and concatenating it with another number.
    """

    __slots__ = ()


def to_text(value: Any) -> str | None:
    return format_node(SettingNode(value, SourceLine(Path()))) if isinstance(value, str | float | bool) else None


def decode_escape(escape: str) -> str | None:
    """Return None for NUL, an octal escape or an invalid code point."""
    if code := re.fullmatch(r"\\[xu]\{?([0-9a-fA-F]+)\}?", escape):
        return chr(int(code[1], 16)) if 0 < int(code[1], 16) <= ord("\U0010ffff") else None
    return None if escape[1].isdigit() else _STRING_ESCAPES.get(escape[1], escape[1])


def is_truthy(value: Any) -> bool | None:
    """Return None if that cannot be worked out."""
    if value is UNKNOWN or (isinstance(value, str) and has_placeholders(value)):
        return None
    return isinstance(value, list | dict) or bool(value)


def apply_logical(left: Any, operator: str, right: Callable[[], Any]) -> Any:
    """Evaluate `||`, `??` or `&&`."""
    if operator != "&&" and isinstance(left, str) and (name := find_sole_variable(left)):
        if isinstance(left, _NumericPlaceholder) and operator == "||" and os.environ.get(name) == "0":
            return UNKNOWN
        default = right()
        make = make_placeholder if operator == "||" else make_unset_default
        placeholder = UNKNOWN if to_text(default) is None else _refer_to(name, to_text(default), make)
        return (
            _NumericPlaceholder(placeholder)
            if isinstance(placeholder, str) and isinstance(default, float)
            else placeholder
        )
    truth = is_truthy(left)
    if truth is None:
        return UNKNOWN
    takes_right = {"||": not truth, "&&": truth, "??": left is None}[operator]
    return right() if takes_right else left


def apply_binary(left: Any, operator: str, right: Any) -> Any:
    if isinstance(left, float) and isinstance(right, float) and operator in {"+", "-", "*", "/"}:
        results = {"+": left + right, "-": left - right, "*": left * right, "/": left / right if right else UNKNOWN}
        return results[operator]
    first, second = to_text(left), to_text(right)
    if first is None or second is None:
        return UNKNOWN
    if operator == "+" and str in {type(left), type(right)}:
        return first + second
    if operator in {"===", "==", "!==", "!="} and type(left) is type(right) and not has_placeholders(first + second):
        return (left == right) == operator.startswith("=")
    return UNKNOWN


def _refer_to(
    name: str, default: str | None = None, make: Callable[[str, str | None], str] = make_placeholder
) -> str | UnknownValue:
    try:
        return make(name, default)
    except UntranslatableError:
        return UNKNOWN


def override_by_environment(name: str, node: SettingNode) -> SettingNode:
    """Return what an object's entry becomes when `...process.env` follows it."""
    text = to_text(node.value)
    if text is None or find_sole_variable(text) == name:
        return node
    value = _refer_to(name, text, make_unset_default)
    return node if value is UNKNOWN and name not in os.environ else SettingNode(value, node.origin)


def get_property(owner: Any, name: str, file: Path) -> Any:
    if isinstance(owner, dict):
        is_complete = not any(key.startswith("... (") for key in owner)
        return owner[name].value if name in owner else None if is_complete else UNKNOWN
    if isinstance(owner, list) and re.fullmatch("[0-9]{1,9}", name):
        return owner[int(name)].value if int(name) < len(owner) else None
    if not isinstance(owner, Builtin):
        return UNKNOWN
    if owner.name == "process.env":
        return _refer_to(name)
    known = {
        "process.platform": "linux",
        "process.execPath": "node",
        "import.meta.dirname": str(file.parent),
        "import.meta.url": str(file),
    }
    return known.get(f"{owner.name}.{name}", Builtin(f"{owner.name}.{name}"))


def call_builtin(function: Any, arguments: list[Any], current_directory: Path) -> Any:
    name = function.name if isinstance(function, Builtin) else ""
    if name == "Object.assign" and arguments and all(isinstance(each, dict) for each in arguments):
        for each in arguments[1:]:
            arguments[0] |= each
        return arguments[0]
    if name.startswith("console."):
        return None
    if name in {"String", "Boolean", "Number", "parseInt", "Object.freeze", "url.fileURLToPath"} and arguments:
        return _convert(name, arguments[0])
    return (
        _call_on_paths(name, arguments, str(current_directory))
        if all(isinstance(each, str) for each in arguments)
        else UNKNOWN
    )


def _convert(name: str, value: Any) -> Any:
    if name == "String":
        return UNKNOWN if to_text(value) is None else str(to_text(value))
    if name == "Boolean":
        return UNKNOWN if is_truthy(value) is None else is_truthy(value)
    if name in {"Number", "parseInt"} and isinstance(value, str):
        if not has_placeholders(value):
            return float(value) if re.fullmatch("[0-9]+", value) else UNKNOWN
        # The program gets the variable's text, so that must be the number as JavaScript prints it.
        texts = (text for _, text in list_variables(value).values() if text is not None)
        is_plain = all(re.fullmatch("0|-?[1-9][0-9]{0,14}", text) for text in texts)
        return _NumericPlaceholder(value) if is_plain else UNKNOWN
    return value


def _call_on_paths(name: str, texts: list[str], directory: str) -> Any:
    match name, texts:
        case "process.cwd", []:
            return directory
        case "os.homedir", []:
            return make_placeholder("HOME")
        case "path.dirname", [path] if not has_placeholders(path):
            return str(Path(path).parent)
        case "path.join", [_, *_]:
            joined = "/".join(filter(None, texts))
            return joined if has_placeholders(joined) else os.path.normpath(joined)
        case "path.resolve", _:
            for text in texts:
                directory = resolve_path(directory, text)
            return directory
        case _:
            return UNKNOWN
