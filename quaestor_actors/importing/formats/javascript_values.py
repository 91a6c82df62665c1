"""The operators and the built-in functions of JavaScript that configurations use, on values that may be unknown."""

from __future__ import annotations

import os
import re
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from quaestor_actors.importing.references import NoCounterpartError, has_marks, path_in, reference, sole_name
from quaestor_actors.importing.settings import Node, Unknown, as_text
from quaestor_actors.importing.source import Origin

UNKNOWN: Final = Unknown()

_ESCAPES: Final = {"n": "\n", "t": "\t", "r": "\r", "b": "\b", "f": "\f", "v": "\v", "\n": ""}


@dataclass(frozen=True, slots=True)
class Builtin:
    """An object or a function of Node.js, by its name: `path.join`."""

    name: str


class _Number(str):
    """A text with marks that stands for a number: `+` does not join it with another number."""

    __slots__ = ()


def text_of(value: Any) -> str | None:
    """Return a single value as text; None: it is something else."""
    return as_text(Node(value, Origin(Path()))) if isinstance(value, str | float | bool) else None


def unescaped(escape: str) -> str | None:
    """Return the character of an escape; None: no program can get it."""
    if code := re.fullmatch(r"\\[xu]\{?([0-9a-fA-F]+)\}?", escape):
        return chr(int(code[1], 16)) if 0 < int(code[1], 16) <= ord("\U0010ffff") else None
    return None if escape[1].isdigit() else _ESCAPES.get(escape[1], escape[1])


def is_truthy(value: Any) -> bool | None:
    """Return whether a value counts as true; None: that is unknown."""
    if value is UNKNOWN or (isinstance(value, str) and has_marks(value)):
        return None
    return isinstance(value, list | dict) or bool(value)


def with_default(left: Any, operator: str, right: Callable[[], Any]) -> Any:
    """Return the result of `||`, `??` or `&&`."""
    if operator != "&&" and isinstance(left, str) and (name := sole_name(left)):
        default = right()
        mark = UNKNOWN if text_of(default) is None else _variable(name, text_of(default))
        return _Number(mark) if isinstance(mark, str) and isinstance(default, float) else mark
    truth = is_truthy(left)
    if truth is None:
        return UNKNOWN
    takes_right = {"||": not truth, "&&": truth, "??": left is None}[operator]
    return right() if takes_right else left


def computed(left: Any, operator: str, right: Any) -> Any:
    """Return the result of arithmetic, of a comparison, or of joining texts."""
    if isinstance(left, float) and isinstance(right, float) and operator in {"+", "-", "*", "/"}:
        return {"+": left + right, "-": left - right, "*": left * right, "/": left / right if right else UNKNOWN}[
            operator
        ]
    first, second = text_of(left), text_of(right)
    if first is None or second is None:
        return UNKNOWN
    if operator == "+" and str in {type(left), type(right)}:
        return first + second
    if operator in {"===", "==", "!==", "!="} and type(left) is type(right) and not has_marks(first + second):
        return (left == right) == operator.startswith("=")
    return UNKNOWN


def _variable(name: str, default: str | None = None) -> str | Unknown:
    try:
        return reference(name, default)
    except NoCounterpartError:
        return UNKNOWN


def member_of(owner: Any, name: str, file: Path) -> Any:
    """Return `owner.name` in a file."""
    if isinstance(owner, dict):
        is_complete = not any(key.startswith("... (") for key in owner)
        return owner[name].value if name in owner else None if is_complete else UNKNOWN
    if isinstance(owner, list) and re.fullmatch("[0-9]{1,9}", name):
        return owner[int(name)].value if int(name) < len(owner) else None
    if not isinstance(owner, Builtin):
        return UNKNOWN
    if owner.name == "process.env":
        return _variable(name)
    known = {
        "process.platform": "linux",
        "process.execPath": "node",
        "import.meta.dirname": str(file.parent),
        "import.meta.url": str(file),
    }
    return known.get(f"{owner.name}.{name}", Builtin(f"{owner.name}.{name}"))


def called(function: Any, arguments: list[Any], file: Path) -> Any:
    """Return the result of a built-in function in a file."""
    name = function.name if isinstance(function, Builtin) else ""
    if name == "Object.assign" and arguments and all(isinstance(each, dict) for each in arguments):
        for each in arguments[1:]:
            arguments[0] |= each
        return arguments[0]
    if name.startswith("console."):
        return None
    if name in {"String", "Boolean", "Number", "parseInt", "Object.freeze", "url.fileURLToPath"} and arguments:
        return _converted(name, arguments[0])
    return _of_paths(name, arguments, str(file.parent)) if all(isinstance(each, str) for each in arguments) else UNKNOWN


def _converted(name: str, value: Any) -> Any:
    if name == "String":
        return UNKNOWN if text_of(value) is None else str(text_of(value))
    if name == "Boolean":
        return UNKNOWN if is_truthy(value) is None else is_truthy(value)
    if name in {"Number", "parseInt"} and isinstance(value, str):
        return _Number(value) if has_marks(value) else float(value) if re.fullmatch("[0-9]+", value) else UNKNOWN
    return value


def _of_paths(name: str, texts: list[str], folder: str) -> Any:
    match name, texts:
        case "process.cwd", []:
            return folder
        case "os.homedir", []:
            return reference("HOME")
        case "path.dirname", [path] if not has_marks(path):
            return str(Path(path).parent)
        case "path.join", [_, *_]:
            joined = "/".join(filter(None, texts))
            return joined if has_marks(joined) else os.path.normpath(joined)
        case "path.resolve", _:
            for text in texts:
                folder = path_in(folder, text)
            return folder
        case _:
            return UNKNOWN
