"""The file with the open incidents and the unsent messages of all receivers. It outlives the tree and the machine."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any

from quaestor_actors.adapters.records.runtime_directory import write_atomically
from quaestor_actors.core.alerts.delivery import Letter
from quaestor_actors.core.alerts.incidents import Incident
from quaestor_actors.core.alerts.message import Message
from quaestor_actors.core.spec import IncidentKind
from quaestor_actors.errors import OperationError
from quaestor_actors.util import bounded, paths

NAME = "alerts.json"
"""In the cluster's log directory."""
VERSION = 1


@dataclass(frozen=True, slots=True, kw_only=True)
class Remembered:
    """The contents of the file."""

    incidents: Mapping[str, tuple[Incident, ...]] = field(default_factory=dict)
    """By receiver."""
    letters: Mapping[str, tuple[Letter, ...]] = field(default_factory=dict)
    """Likewise."""
    hosts: frozenset[str] = frozenset()
    """Those that should be there."""


def load(directory: Path) -> Remembered:
    """Return what was saved last; nothing if there is no file, or one of another version.

    Raises:
        OperationError: the file is damaged, or another user's.
    """
    path = directory / NAME
    try:
        document = json.loads(bounded.read(path, paths.read_regular, path).decode())
        if document["version"] != VERSION:
            return Remembered()
        receivers = document["receivers"]
        return Remembered(
            incidents={name: tuple(map(_incident, each["incidents"])) for name, each in receivers.items()},
            letters={name: tuple(map(_letter, each["letters"])) for name, each in receivers.items()},
            hosts=frozenset(map(str, document["hosts"])),
        )
    except FileNotFoundError:
        return Remembered()
    except OSError as error:
        raise OperationError(f"cannot read {path}: {error.strerror}") from error
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise OperationError(f"{path} is damaged ({error!r}); remove it, and open incidents are told again") from error


def save(directory: Path, remembered: Remembered) -> None:
    """Write the file.

    Raises:
        OSError: it cannot be written.
    """
    document = {
        "version": VERSION,
        "receivers": {
            name: {
                "incidents": [asdict(each) | {"stages": sorted(each.stages)} for each in incidents],
                "letters": [_plain(each) for each in remembered.letters[name]],
            }
            for name, incidents in remembered.incidents.items()
        },
        "hosts": sorted(remembered.hosts),
    }
    bounded.write(directory / NAME, write_atomically, directory / NAME, json.dumps(document))


def _plain(letter: Letter) -> dict[str, Any]:
    # The monotonic clock begins anew with the machine, and then it is sent at once.
    return {name: value for name, value in asdict(letter).items() if name != "due_at"}


def _incident(document: dict[str, Any]) -> Incident:
    return Incident(
        subjects=tuple(document["subjects"]),
        kind=IncidentKind(document["kind"]),
        since=float(document["since"]),
        stages=frozenset(document["stages"]),
    )


def _letter(document: dict[str, Any]) -> Letter:
    return Letter(
        number=int(document["number"]),
        message=Message(**document["message"]),
        at=float(document["at"]),
        tries=int(document["tries"]),
        problem=str(document["problem"]),
    )
