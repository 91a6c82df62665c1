"""Imports and checks the Python class of a user-defined actor.

In a running cluster, only that actor's own process imports the class. To check a configuration, this module runs as a
separate program (`python -m quaestor_actors.adapters.actor_class`), so that the user's code never runs in the process
that reads the configuration.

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
    """Import a user's actor class, and check that its constructor accepts these settings.

    Args:
        class_name: `package.module:Class`.
        directory: the last place to search for the module; None: there is no further place.
        settings: the arguments of the constructor, by name.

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
    ClassCheckRequestJson = TypedDict(
        "ClassCheckRequestJson", {"class": str, "folder": str | None, "settings": Mapping[str, object]}
    )
    """The JSON request to check an actor class, with the arguments of `load_actor_class`.

    `main` reads it from its standard input.
    """

    class ClassCheckResultJson(TypedDict, total=False):
        """The JSON result of checking an actor class, with its required capabilities or an error.

        `main` prints it. It has either `requires`, or the other keys.
        """

        requires: list[str]
        problem: str
        mayPass: bool
        """Whether the error may be temporary, because it is only that the actor's module is missing."""


def main() -> int:
    """Load the actor class that standard input names, and print the result as JSON.

    The result holds the capabilities that the class requires, or the error if it cannot be loaded.
    """
    request: ClassCheckRequestJson = json.load(sys.stdin)
    # The module of the class may print. Its output must not mix with the answer.
    answer = os.dup(sys.stdout.fileno())
    null = os.open(os.devnull, os.O_WRONLY)
    os.dup2(null, sys.stdout.fileno())
    result: ClassCheckResultJson
    try:
        found = load_actor_class(request["class"], directory=request["folder"], settings=request["settings"])
        result = {"requires": [str(each) for each in required_by(found)]}
    except ActorClassError as error:
        result = {"problem": str(error), "mayPass": isinstance(error, ActorModuleMissingError)}
    os.write(answer, json.dumps(result).encode())
    return 0
