"""Imports and checks the Python class of a user-defined actor.

In a running cluster, only that actor's own process imports the class. To check a configuration, this module runs as a
program, so that the user's code never runs in the process that reads the configuration. A running launcher starts it by
this name, also after an upgrade of the package. So it must not move.

The check does not instantiate the class, because a constructor may open something that can be open only once, such as a
device.
"""

from __future__ import annotations

import inspect
import json
import os
import sys
from collections.abc import Mapping
from typing import TYPE_CHECKING, TypedDict

from quaestor_actors.actor import Actor, required_by
from quaestor_actors.errors import ActorClassError, ActorModuleMissingError
from quaestor_actors.util.user_code import UserImportError, UserModuleMissingError, import_by_path


def load_actor_class(class_name: str, *, directory: str | None, settings: Mapping[str, object]) -> type[Actor]:
    """Import `package.module:Class`, searching `directory` last, and check that its constructor takes the settings.

    Raises:
        ActorClassError: the class cannot be imported, is not an actor, or takes other settings.
    """
    if directory is not None and directory not in sys.path:
        # At the end, so that no file there hides another module.
        sys.path.append(directory)
    try:
        found = import_by_path(
            class_name, first_remedy="" if directory is None else "put it beside the configuration, "
        )
    except UserModuleMissingError as error:
        raise ActorModuleMissingError(str(error)) from error
    except UserImportError as error:
        raise ActorClassError(str(error)) from error
    if not (isinstance(found, type) and issubclass(found, Actor)):
        raise ActorClassError(f"{class_name} is not a subclass of quaestor_actors.actor.Actor")
    try:
        inspect.signature(found).bind(**settings)
    except TypeError as error:
        raise ActorClassError(f"{class_name} does not take these settings: {error}") from error
    return found


if TYPE_CHECKING:
    _Request = TypedDict("_Request", {"class": str, "folder": str | None, "settings": Mapping[str, object]})

    class _Result(TypedDict, total=False):
        """It has either the capabilities that the class `requires`, or the other keys."""

        requires: list[str]
        problem: str
        mayPass: bool
        """Only the module is missing, which may be temporary."""


def main() -> int:
    request: _Request = json.load(sys.stdin)
    # The module of the class may print. Its output must not mix with the answer.
    answer = os.dup(sys.stdout.fileno())
    null = os.open(os.devnull, os.O_WRONLY)
    os.dup2(null, sys.stdout.fileno())
    result: _Result
    try:
        found = load_actor_class(request["class"], directory=request["folder"], settings=request["settings"])
        result = {"requires": [str(each) for each in required_by(found)]}
    except ActorClassError as error:
        result = {"problem": str(error), "mayPass": isinstance(error, ActorModuleMissingError)}
    os.write(answer, json.dumps(result).encode())
    return 0


if __name__ == "__main__":
    sys.exit(main())
