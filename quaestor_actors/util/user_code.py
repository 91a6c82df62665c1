"""Imports a class that the configuration names as `package.module:Class`, and explains why that fails."""

from __future__ import annotations

from collections.abc import Iterable
from difflib import get_close_matches
from functools import reduce
from importlib import import_module


class UserImportError(Exception):
    """A user's class cannot be imported. The message says why."""


class UserModuleMissingError(UserImportError):
    """The module does not exist. That may be temporary, as with a disk that is mounted late."""


def import_by_path(import_path: str, *, first_remedy: str = "") -> object:
    """Import the module of `package.module:Class`, and return its attribute.

    `first_remedy` begins the advice for a missing module.

    Raises:
        UserImportError: the module is missing, fails, or lacks the attribute.
    """
    module_name, _, attribute = import_path.partition(":")
    try:
        module = import_module(module_name)
    except (Exception, SystemExit) as error:
        if isinstance(error, ModuleNotFoundError) and error.name and f"{module_name}.".startswith(f"{error.name}."):
            remedy = f"{first_remedy}install it beside quaestor-actors, or add its directory to PYTHONPATH"
            raise UserModuleMissingError(f"there is no module {error.name}; {remedy}") from error
        raise UserImportError(f"{module_name} cannot be imported: {summarize_exception(error)}") from error
    try:
        return reduce(getattr, attribute.split("."), module)
    except AttributeError as error:
        public = [name for name, value in vars(module).items() if isinstance(value, type) and not name.startswith("_")]
        raise UserImportError(f"{module_name} has no {attribute}{suggest_close_name(attribute, public)}") from error


def suggest_close_name(word: str, known: Iterable[str]) -> str:
    """Return ` (did you mean NAME?)`, or an empty string if no known name is close."""
    close = get_close_matches(word, list(known), n=1)
    return f" (did you mean {close[0]}?)" if close else ""


def summarize_exception(error: BaseException) -> str:
    """Return the type of an exception, with the start of its message."""
    first_line = str(error).partition("\n")[0][:200]
    return f"{type(error).__name__}: {first_line}" if first_line else type(error).__name__
