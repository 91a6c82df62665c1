"""Stores the numbered changes of the list of hosts. The file is in the log directory, because it outlives a boot."""

from __future__ import annotations

import json
from functools import partial
from pathlib import Path
from typing import Final

from quaestor_actors.core.hosts.list_versions import HostVersion, HostVersions
from quaestor_actors.util import bounded, paths, records
from quaestor_actors.util.atomic_file import write_atomically

HOST_VERSIONS_FILE_NAME: Final = "host-list.json"
_FORMAT: Final = 1

_write_synced = partial(write_atomically, is_synced=True)


def load_host_versions(path: Path) -> HostVersions | None:
    """Return the versions in a file, or None if it does not exist.

    Raises:
        OSError: the file cannot be read.
        ValueError: it is damaged, or has another format.
    """
    try:
        document = json.loads(bounded.read_with_timeout(path, paths.read_regular_file, path))
        if document["format"] != _FORMAT:
            raise ValueError(f"it has format {document['format']}")
        return {each.name: each for each in records.decode(tuple[HostVersion, ...], document["hosts"])}
    except FileNotFoundError:
        return None
    except (KeyError, TypeError) as error:
        raise ValueError("it is damaged") from error


def save_host_versions(path: Path, versions: HostVersions) -> None:
    """Raise an OSError if the file cannot be written."""
    document = {"format": _FORMAT, "hosts": versions.values()}
    bounded.write_with_timeout(path, _write_synced, path, records.dumps(document))
