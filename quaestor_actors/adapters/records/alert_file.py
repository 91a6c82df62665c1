"""Stores the open incidents and the unsent notifications of all alert receivers in a file.

The file outlives the supervision tree and a reboot.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import field
from pathlib import Path
from typing import Annotated, Any

from quaestor_actors.core.alerts.crashes import CrashSeries
from quaestor_actors.core.alerts.delivery import PendingNotification
from quaestor_actors.core.alerts.incidents import Incident, add_implied_stages
from quaestor_actors.errors import OperationError
from quaestor_actors.util import bounded, paths, records
from quaestor_actors.util.atomic_file import write_atomically
from quaestor_actors.util.data_classes import dataclass
from quaestor_actors.util.records import Key

ALERT_FILE_NAME = "alerts.json"
"""In the cluster's log directory."""
FORMAT_VERSION = 1


@dataclass(frozen=True, slots=True, kw_only=True)
class SavedReceiver:
    """What one receiver knows, and what it has yet to get."""

    incidents: tuple[Incident, ...] = ()
    notifications: Annotated[tuple[PendingNotification, ...], Key("letters")] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class SavedAlerts:
    receivers: Mapping[str, SavedReceiver] = field(default_factory=dict)
    hosts: frozenset[str] = frozenset()
    """The hosts that are expected to be in the cluster."""
    crashes: Mapping[str, CrashSeries] = field(default_factory=dict)
    """The recent crashes, by subject."""

    def get_receiver(self, name: str) -> SavedReceiver:
        return self.receivers.get(name, SavedReceiver())


def load_alerts(directory: Path) -> SavedAlerts:
    """Return what is saved. That is nothing without a file, or with one of another version.

    Raises:
        OperationError: the file is damaged, or another user's.
    """
    path = directory / ALERT_FILE_NAME
    try:
        document = json.loads(bounded.read_with_timeout(path, paths.read_regular_file, path).decode())
        if document["version"] != FORMAT_VERSION:
            return SavedAlerts()
        for incident in _list_incidents(document):
            # 0.2.0 has the same stages for all subjects, and knows no crash loops.
            stages = tuple(add_implied_stages(incident["stages"]))
            incident.setdefault("name", incident["subjects"][0])
            incident.setdefault("open", dict.fromkeys(incident["subjects"], stages))
        return records.decode(SavedAlerts, document)
    except FileNotFoundError:
        return SavedAlerts()
    except OSError as error:
        raise OperationError(f"cannot read {path}: {error.strerror}") from error
    except records.DAMAGED as error:
        raise OperationError(
            f"{path} is damaged ({error!r}); remove it (open incidents are then reported again)"
        ) from error


def save_alerts(directory: Path, saved: SavedAlerts) -> None:
    """Raise an OSError if it cannot be written."""
    document = {"version": FORMAT_VERSION, **records.encode(saved)}
    for incident in _list_incidents(document):
        # Earlier versions need this key after a downgrade.
        incident["stages"] = sorted(set[str]().union(*incident["open"].values()))
    path = directory / ALERT_FILE_NAME
    bounded.write_with_timeout(path, write_atomically, path, json.dumps(document))


def _list_incidents(document: dict[str, Any]) -> list[dict[str, Any]]:
    return [incident for receiver in document["receivers"].values() for incident in receiver["incidents"]]
