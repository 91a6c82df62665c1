"""The secrets of the last configurations, so that a failed change of a secret can go back, also after a new launch.

The history lies in the log directory, and has only their digest. The secrets themselves stay in the runtime directory,
which ends with the machine's boot. Those that come from a file on a disk have a copy in a lasting directory, which only
the launcher uses. Those from the environment or from a file in memory never reach a disk.
"""

from __future__ import annotations

import hashlib
import json
import os
from collections.abc import Container, Iterable, Mapping
from contextlib import suppress
from dataclasses import replace
from functools import lru_cache
from pathlib import Path
from typing import Any

from quaestor_actors.adapters.records.runtime_directory import home_of, make_private, write_atomically
from quaestor_actors.core.configuration import Configuration
from quaestor_actors.errors import OperationError
from quaestor_actors.util import bounded, mounts, paths

NAME = "secrets"
"""The folder in the cluster's runtime directory."""
DIRECTORY_VARIABLE = "QUAESTOR_SECRETS_DIR"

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


def find_lasting_directory(environ: Mapping[str, str], logs: Path) -> Path | None:
    """Return the directory that keeps secrets over a boot; None: this user has no place for it.

    Args:
        environ: the launcher's environment.
        logs: the cluster's log directory. Clusters of one name with different histories must not share secrets.
    """
    if chosen := environ.get(DIRECTORY_VARIABLE):
        base = Path(chosen)
    elif state := environ.get("XDG_STATE_HOME"):
        base = Path(state, "quaestor-secrets")
    elif os.geteuid() == 0:
        base = Path("/var/lib/quaestor-secrets")
    elif (home := home_of(environ)) is not None:
        base = home / ".local" / "state" / "quaestor-secrets"
    else:
        return None
    return base.absolute() / f"{logs.name}-{hashlib.sha256(os.fsencode(paths.absolute(logs))).hexdigest()[:8]}"


def copy_to_disk(files: Files, lasting: Path) -> None:
    """Copy those of the kept secrets that come from a disk into the lasting directory, and remove all others there.

    Raises:
        OSError: they cannot be written.
        OperationError: the directory is not private.
    """
    before = bounded.read(lasting, _read_lasting, lasting)
    copies = {file.name: before.get(file.name) or _select_from_disk(text) for file, text in files.items()}
    if (wanted := {name: text for name, text in copies.items() if text}) != before:
        bounded.write(lasting, _write_lasting, lasting, wanted)


def copy_from_disk(lasting: Path, directory: Path) -> None:
    """Put the secrets of the lasting directory into a runtime directory that lacks them.

    Raises:
        OSError: they cannot be read or written.
        OperationError: one of the directories is not private.
    """
    write_missing(
        {directory / NAME / name: text for name, text in bounded.read(lasting, _read_lasting, lasting).items()}
    )


def _select_from_disk(text: str) -> str:
    """Return the text of a kept file with only the secrets that are on a disk anyway; empty: there are none."""
    document = _parse(text)
    secrets = document.get("secrets", {})
    on_disk = {name: content for name, content in secrets.items() if _is_on_disk(name, content)}
    values = [
        value for value in document.get("values", ()) if on_disk == secrets or any(value in on_disk[n] for n in on_disk)
    ]
    return json.dumps({"secrets": on_disk, "values": values}) if on_disk else ""


def _is_on_disk(name: str, content: str) -> bool:
    """Return whether a secret is the content of a file on a disk now; a variable's name is no absolute path."""
    try:
        return (
            name.startswith("/")
            and not mounts.may_be_in_memory(paths.stat(name).st_dev)
            and bounded.read(name, paths.read_regular, name).decode(errors="surrogateescape") == content
        )
    except OSError:
        return False


def _read_lasting(lasting: Path) -> dict[str, str]:
    if not os.path.isdir(lasting):  # noqa: PTH112 - `Path.is_dir` raises if a parent may not be entered
        return {}
    make_private(lasting, variables=DIRECTORY_VARIABLE)
    return {file.name: paths.read_regular(file).decode(errors="replace") for file in lasting.glob("*.json")}


def _write_lasting(lasting: Path, texts: Mapping[str, str]) -> None:
    make_private(lasting, variables=DIRECTORY_VARIABLE)
    for name, text in texts.items():
        write_atomically(lasting / name, text, is_synced=True)
    # Also the temporary file of a writer that was killed.
    for file in lasting.glob("*.json*"):
        if file.name not in texts:
            file.unlink(missing_ok=True)


def restored(configuration: Configuration, directory: Path, lasting: Path | None = None) -> Configuration:
    """Return a configuration of the history with its secrets. Where they are gone, the loader reads the current ones.

    Args:
        configuration: without its secrets.
        directory: the cluster's runtime directory.
        lasting: its lasting directory, for a launcher that has not copied the secrets from there yet.
    """
    if not configuration.secrets_digest or configuration.secrets:
        return configuration
    name = f"{configuration.secrets_digest}.json"
    document = _document(directory / NAME / name)
    if not document and lasting is not None:
        # `copy_from_disk` reports that later.
        with suppress(OSError, OperationError):
            document = _parse(bounded.read(lasting, _read_lasting, lasting).get(name, ""))
    texts = document.get("secrets", {})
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
        return _parse(file.read_bytes())
    except OSError:
        # The launcher has forgotten it, or a boot has ended it.
        return {}


def _parse(text: str | bytes) -> dict[str, Any]:
    try:
        document: dict[str, Any] = json.loads(text)
    except ValueError:
        return {}
    return document
