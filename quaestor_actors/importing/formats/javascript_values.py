"""Evaluates the JavaScript operators and built-ins that configurations use, allowing unknown values."""

from __future__ import annotations

import os
import re
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from quaestor_actors.importing.references import (
    UntranslatableSettingError,
    find_sole_variable,
    has_placeholders,
    list_variable_placeholders,
    make_placeholder_keeping_empty_value,
    make_variable_placeholder,
    resolve_path_in_directory,
)
from quaestor_actors.importing.settings import SettingNode, UnknownValue, format_setting_as_text
from quaestor_actors.importing.source import SourceLine

UNKNOWN_JS_VALUE: Final = UnknownValue()

_STRING_ESCAPES: Final = {"n": "\n", "t": "\t", "r": "\r", "b": "\b", "f": "\f", "v": "\v", "\n": ""}


@dataclass(frozen=True, slots=True)
class NodeJsBuiltin:
    """A reference to a built-in object or function of Node.js by its name, such as `path.join`."""

    name: str


class _NumericPlaceholder(str):
    """A JavaScript number that comes from an environment variable, held as a string with a placeholder.

    The separate type keeps `+` from treating it as a string and concatenating it with another number.
    """

    __slots__ = ()


def to_text(value: Any) -> str | None:
    """Convert a string, a number or a boolean to text, or return None for any other value."""
    return (
        format_setting_as_text(SettingNode(value, SourceLine(Path())))
        if isinstance(value, str | float | bool)
        else None
    )


def decode_escape(escape: str) -> str | None:
    """Decode a JavaScript escape sequence, or return None for NUL, an octal escape or an invalid code point."""
    if code := re.fullmatch(r"\\[xu]\{?([0-9a-fA-F]+)\}?", escape):
        return chr(int(code[1], 16)) if 0 < int(code[1], 16) <= ord("\U0010ffff") else None
    return None if escape[1].isdigit() else _STRING_ESCAPES.get(escape[1], escape[1])


def is_truthy(value: Any) -> bool | None:
    """Return whether a value is truthy in JavaScript, or None if that cannot be determined."""
    if value is UNKNOWN_JS_VALUE or (isinstance(value, str) and has_placeholders(value)):
        return None
    return isinstance(value, list | dict) or bool(value)


def apply_logical_operator(left: Any, operator: str, right: Callable[[], Any]) -> Any:
    """Evaluate the JavaScript operator `||`, `??` or `&&`."""
    if operator != "&&" and isinstance(left, str) and (name := find_sole_variable(left)):
        if isinstance(left, _NumericPlaceholder) and operator == "||" and os.environ.get(name) == "0":
            return UNKNOWN_JS_VALUE
        default = right()
        make = make_variable_placeholder if operator == "||" else make_placeholder_keeping_empty_value
        placeholder = (
            UNKNOWN_JS_VALUE
            if to_text(default) is None
            else _make_env_variable_placeholder(name, to_text(default), make)
        )
        return (
            _NumericPlaceholder(placeholder)
            if isinstance(placeholder, str) and isinstance(default, float)
            else placeholder
        )
    truth = is_truthy(left)
    if truth is None:
        return UNKNOWN_JS_VALUE
    takes_right = {"||": not truth, "&&": truth, "??": left is None}[operator]
    return right() if takes_right else left


def apply_binary_operator(left: Any, operator: str, right: Any) -> Any:
    """Evaluate a JavaScript operator for arithmetic, comparison or string concatenation."""
    if isinstance(left, float) and isinstance(right, float) and operator in {"+", "-", "*", "/"}:
        return {
            "+": left + right,
            "-": left - right,
            "*": left * right,
            "/": left / right if right else UNKNOWN_JS_VALUE,
        }[operator]
    first, second = to_text(left), to_text(right)
    if first is None or second is None:
        return UNKNOWN_JS_VALUE
    if operator == "+" and str in {type(left), type(right)}:
        return first + second
    if operator in {"===", "==", "!==", "!="} and type(left) is type(right) and not has_placeholders(first + second):
        return (left == right) == operator.startswith("=")
    return UNKNOWN_JS_VALUE


def _make_env_variable_placeholder(
    name: str, default: str | None = None, make: Callable[[str, str | None], str] = make_variable_placeholder
) -> str | UnknownValue:
    try:
        return make(name, default)
    except UntranslatableSettingError:
        return UNKNOWN_JS_VALUE


def override_by_environment(name: str, node: SettingNode) -> SettingNode:
    """Return what an object's entry becomes when `...process.env` follows it."""
    text = to_text(node.value)
    if text is None or find_sole_variable(text) == name:
        return node
    value = _make_env_variable_placeholder(name, text, make_placeholder_keeping_empty_value)
    return node if value is UNKNOWN_JS_VALUE and name not in os.environ else SettingNode(value, node.origin)


def look_up_property(owner: Any, name: str, file: Path) -> Any:
    """Evaluate the JavaScript property access `owner.name` in the given file."""
    if isinstance(owner, dict):
        is_complete = not any(key.startswith("... (") for key in owner)
        return owner[name].value if name in owner else None if is_complete else UNKNOWN_JS_VALUE
    if isinstance(owner, list) and re.fullmatch("[0-9]{1,9}", name):
        return owner[int(name)].value if int(name) < len(owner) else None
    if not isinstance(owner, NodeJsBuiltin):
        return UNKNOWN_JS_VALUE
    if owner.name == "process.env":
        return _make_env_variable_placeholder(name)
    known = {
        "process.platform": "linux",
        "process.execPath": "node",
        "import.meta.dirname": str(file.parent),
        "import.meta.url": str(file),
    }
    return known.get(f"{owner.name}.{name}", NodeJsBuiltin(f"{owner.name}.{name}"))


def call_builtin(function: Any, arguments: list[Any], current_directory: Path) -> Any:
    """Evaluate a call of a Node.js built-in function."""
    name = function.name if isinstance(function, NodeJsBuiltin) else ""
    if name == "Object.assign" and arguments and all(isinstance(each, dict) for each in arguments):
        for each in arguments[1:]:
            arguments[0] |= each
        return arguments[0]
    if name.startswith("console."):
        return None
    if name in {"String", "Boolean", "Number", "parseInt", "Object.freeze", "url.fileURLToPath"} and arguments:
        return _call_type_conversion(name, arguments[0])
    return (
        _call_path_function(name, arguments, str(current_directory))
        if all(isinstance(each, str) for each in arguments)
        else UNKNOWN_JS_VALUE
    )


def _call_type_conversion(name: str, value: Any) -> Any:
    if name == "String":
        return UNKNOWN_JS_VALUE if to_text(value) is None else str(to_text(value))
    if name == "Boolean":
        return UNKNOWN_JS_VALUE if is_truthy(value) is None else is_truthy(value)
    if name in {"Number", "parseInt"} and isinstance(value, str):
        if not has_placeholders(value):
            return float(value) if re.fullmatch("[0-9]+", value) else UNKNOWN_JS_VALUE
        # The program gets the variable's text, so that must be the number as JavaScript prints it.
        texts = (text for _, text in list_variable_placeholders(value).values() if text is not None)
        is_plain = all(re.fullmatch("0|-?[1-9][0-9]{0,14}", text) for text in texts)
        return _NumericPlaceholder(value) if is_plain else UNKNOWN_JS_VALUE
    return value


def _call_path_function(name: str, texts: list[str], directory: str) -> Any:
    match name, texts:
        case "process.cwd", []:
            return directory
        case "os.homedir", []:
            return make_variable_placeholder("HOME")
        case "path.dirname", [path] if not has_placeholders(path):
            return str(Path(path).parent)
        case "path.join", [_, *_]:
            joined = "/".join(filter(None, texts))
            return joined if has_placeholders(joined) else os.path.normpath(joined)
        case "path.resolve", _:
            for text in texts:
                directory = resolve_path_in_directory(directory, text)
            return directory
        case _:
            return UNKNOWN_JS_VALUE
