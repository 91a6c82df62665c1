"""The secrets of the last configurations, so that a failed change of a secret can go back, also after a new launch.

The history lies in the log directory, and has only their digest. The secrets themselves stay in the runtime directory,
which ends with the machine's boot, like the members that use them.
"""

from __future__ import annotations

import json
import os
from collections.abc import Container, Iterable, Mapping
from contextlib import suppress
from dataclasses import replace
from functools import lru_cache
from pathlib import Path
from typing import Any

from quaestor_actors.adapters.records.runtime_directory import make_private, write_atomically
from quaestor_actors.core.configuration import Configuration

NAME = "secrets"
"""The folder in the cluster's runtime directory."""

Files = Mapping[Path, str]
"""The text of each file in that folder."""

_last_values: dict[Path, frozenset[str]] = {}
"""By runtime directory. They stay masked between its removal and the launcher's next look at it."""


def keep(configuration: Configuration, values: Iterable[str], directory: Path, *, also: Container[str]) -> Files:
    """Keep the secrets of a configuration, and forget all others but those with some digests; return all that stay.

    Args:
        configuration: with its secrets.
        values: of the variables in its `envFile`s, without the harmless ones.
        directory: the cluster's runtime directory.
        also: the digests of other secrets that stay.

    Raises:
        OSError: they cannot be written.
        OperationError: the folder is not private.
    """
    folder = directory / NAME
    if configuration.secrets:
        make_private(folder)
        texts = {name: content.decode(errors="surrogateescape") for name, content in configuration.secrets.items()}
        document = {"secrets": texts, "values": sorted(set(values))}
        write_atomically(folder / f"{configuration.secrets_digest}.json", json.dumps(document))
    for file in folder.glob("*.json"):
        if file.stem != configuration.secrets_digest and file.stem not in also:
            file.unlink(missing_ok=True)
    return {file: file.read_text() for file in folder.glob("*.json")}


def write_missing(files: Files) -> None:
    """Write the files again that were removed, once the runtime directory is there.

    Raises:
        OSError: they cannot be written.
        OperationError: the folder is not private.
    """
    for file, text in files.items():
        if not file.exists() and file.parent.parent.is_dir():
            make_private(file.parent)
            write_atomically(file, text)


def restored(configuration: Configuration, directory: Path) -> Configuration:
    """Return a configuration of the history with its secrets. If they are gone, the loader reads the present ones."""
    if not configuration.secrets_digest or configuration.secrets:
        return configuration
    texts = _document(directory / NAME / f"{configuration.secrets_digest}.json").get("secrets", {})
    return replace(configuration, secrets={name: text.encode(errors="surrogateescape") for name, text in texts.items()})


def values_in(directory: Path) -> frozenset[str]:
    """Return the secret values of all `envFile`s that are kept, to mask them."""
    with suppress(FileNotFoundError), os.scandir(directory / NAME) as entries:
        files = frozenset((each.path, each.inode()) for each in entries if each.name.endswith(".json"))
        if values := _read_values(files):
            _last_values[directory] = values
    return _last_values.get(directory, frozenset())


@lru_cache(maxsize=4)
def _read_values(files: frozenset[tuple[str, int]]) -> frozenset[str]:
    """Return the values in some files, each of which is a path and an inode. A file is replaced, never changed."""
    return frozenset(value for path, _ in files for value in _document(Path(path)).get("values", ()))


def _document(file: Path) -> dict[str, Any]:
    try:
        document: dict[str, Any] = json.loads(file.read_bytes())
    except (OSError, ValueError):
        # The launcher has forgotten it, or a boot has ended it.
        return {}
    return document
