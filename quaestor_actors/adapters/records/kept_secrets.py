"""Saves the secrets of recent configurations, so that a failed change can be rolled back.

The configuration history in the log directory holds only a digest of the secrets. The secrets themselves are saved in
the runtime directory, which does not survive a reboot.

For a rollback after a new launch, secrets that were read from a file on a disk are also copied to a persistent
directory, which only the launcher uses. Secrets from the environment or from a file in memory are never written to a
disk.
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
from typing import TYPE_CHECKING, TypedDict

from quaestor_actors.adapters.records.runtime_directory import find_home_directory, make_private_directory
from quaestor_actors.core.configuration import Configuration
from quaestor_actors.errors import OperationError
from quaestor_actors.util import bounded, mounts, paths
from quaestor_actors.util.atomic_file import write_atomically

SECRETS_DIRECTORY_NAME = "secrets"
"""In the cluster's runtime directory."""
SECRETS_VARIABLE = "QUAESTOR_SECRETS_DIR"

SecretFiles = Mapping[Path, str]
"""The text of each file in the secrets' directory, by path."""

_last_values: dict[Path, frozenset[str]] = {}
"""The secret values that were last read from each runtime directory.

If the directory is removed, this keeps them masked in output until the launcher next checks the directory.
"""


if TYPE_CHECKING:

    class _SecretsJson(TypedDict, total=False):
        """The JSON form of one configuration's saved secrets. It is empty if the file is missing or damaged."""

        secrets: dict[str, str]
        """The configuration's secrets by name, as text (see `Configuration.secrets`)."""
        values: list[str]
        """The secret values that are masked in output."""


def save_secrets(
    configuration: Configuration, values: Iterable[str], directory: Path, *, digests_to_keep: Container[str]
) -> SecretFiles:
    """Save a configuration's secrets, and return the secret files that remain.

    The secrets of other configurations are deleted, unless they are in `digests_to_keep`.

    `values` are those of the variables in its `envFile`s, without the harmless ones. `directory` is the cluster's
    runtime directory.

    Raises:
        OSError: they cannot be written.
        OperationError: the directory is not private.
    """
    secrets_directory = directory / SECRETS_DIRECTORY_NAME
    if configuration.secrets:
        make_private_directory(secrets_directory)
        texts = {name: content.decode(errors="surrogateescape") for name, content in configuration.secrets.items()}
        document: _SecretsJson = {"secrets": texts, "values": sorted(set(values))}
        write_atomically(secrets_directory / f"{configuration.secrets_digest}.json", json.dumps(document))
    for file in secrets_directory.glob("*.json"):
        if file.stem != configuration.secrets_digest and file.stem not in digests_to_keep:
            file.unlink(missing_ok=True)
    return {file: file.read_text() for file in secrets_directory.glob("*.json")}


def restore_files(files: SecretFiles) -> None:
    """Rewrite the secret files that were removed, if the runtime directory exists.

    Raises:
        OSError: they cannot be written.
        OperationError: the directory is not private.
    """
    for file, text in files.items():
        if not file.exists() and file.parent.parent.is_dir():
            make_private_directory(file.parent)
            write_atomically(file, text)


def find_persistent_directory(environ: Mapping[str, str], logs: Path) -> Path | None:
    """Return the directory that keeps secrets across reboots, or None if this user has no place for it.

    `logs` is the cluster's log directory. Clusters of one name with different histories must not share secrets.
    """
    if chosen := environ.get(SECRETS_VARIABLE):
        base = Path(chosen)
    elif state := environ.get("XDG_STATE_HOME"):
        base = Path(state, "quaestor-secrets")
    elif os.geteuid() == 0:
        base = Path("/var/lib/quaestor-secrets")
    elif (home := find_home_directory(environ)) is not None:
        base = home / ".local" / "state" / "quaestor-secrets"
    else:
        return None
    return base.absolute() / f"{logs.name}-{hashlib.sha256(os.fsencode(paths.make_absolute(logs))).hexdigest()[:8]}"


def copy_to_disk(files: SecretFiles, persistent: Path) -> None:
    """Copy to the directory that survives reboots those secrets that were read from files on a disk.

    All other secrets in that directory are removed.

    Raises:
        OSError: they cannot be written.
        OperationError: the directory is not private.
    """
    before = _read_from_disk(persistent)
    copies = {file.name: before.get(file.name) or _select_from_disk(text) for file, text in files.items()}
    if (wanted := {name: text for name, text in copies.items() if text}) != before:
        bounded.write_with_timeout(persistent, _write_files, persistent, wanted)


def copy_from_disk(persistent: Path, directory: Path) -> None:
    """Copy the secrets of the persistent directory into a runtime directory that does not have them.

    Raises:
        OSError: they cannot be read or written.
        OperationError: one of the directories is not private.
    """
    texts = _read_from_disk(persistent)
    restore_files({directory / SECRETS_DIRECTORY_NAME / name: text for name, text in texts.items()})


def _select_from_disk(text: str) -> str:
    """Keep only those secrets of a saved file that come from files on a disk. Return an empty string for none."""
    document = _parse(text)
    secrets = document.get("secrets", {})
    on_disk = {name: content for name, content in secrets.items() if _is_on_disk(name, content)}
    values = [
        value for value in document.get("values", ()) if on_disk == secrets or any(value in on_disk[n] for n in on_disk)
    ]
    selection: _SecretsJson = {"secrets": on_disk, "values": values}
    return json.dumps(selection) if on_disk else ""


def _is_on_disk(name: str, content: str) -> bool:
    """Return whether a secret's name is the path of a file on a disk that still has this content.

    The result is False for a secret from an environment variable, because its name is not an absolute path.
    """
    try:
        return (
            name.startswith("/")
            and not mounts.may_be_in_memory(paths.stat(name).st_dev)
            and bounded.read_with_timeout(name, paths.read_regular_file, name).decode(errors="surrogateescape")
            == content
        )
    except OSError:
        return False


def _read_from_disk(persistent: Path) -> dict[str, str]:
    return bounded.read_with_timeout(persistent, _read_files, persistent)


def _read_files(persistent: Path) -> dict[str, str]:
    if not os.path.isdir(persistent):  # noqa: PTH112 - `Path.is_dir` raises if a parent may not be entered
        return {}
    make_private_directory(persistent, variables=SECRETS_VARIABLE)
    return {file.name: paths.read_regular_file(file).decode(errors="replace") for file in persistent.glob("*.json")}


def _write_files(persistent: Path, texts: Mapping[str, str]) -> None:
    make_private_directory(persistent, variables=SECRETS_VARIABLE)
    for name, text in texts.items():
        write_atomically(persistent / name, text, is_synced=True)
    # Also the temporary file of a writer that was killed.
    for file in persistent.glob("*.json*"):
        if file.name not in texts:
            file.unlink(missing_ok=True)


def fill_in_saved_secrets(
    configuration: Configuration, directory: Path, persistent: Path | None = None
) -> Configuration:
    """Return a configuration from the history with its saved secrets filled in.

    If the saved secrets no longer exist, they stay empty, and the configuration's loader reads the current ones.

    Args:
        configuration: the configuration as the history stores it, without its secrets.
        directory: the cluster's runtime directory.
        persistent: its persistent directory, for a launcher that has not copied the secrets from there yet.
    """
    if not configuration.secrets_digest or configuration.secrets:
        return configuration
    name = f"{configuration.secrets_digest}.json"
    document = _read_file(directory / SECRETS_DIRECTORY_NAME / name)
    if not document and persistent is not None:
        # `copy_from_disk` reports that later.
        with suppress(OSError, OperationError):
            document = _parse(_read_from_disk(persistent).get(name, ""))
    texts = document.get("secrets", {})
    return replace(configuration, secrets={name: text.encode(errors="surrogateescape") for name, text in texts.items()})


def read_secret_values(directory: Path) -> frozenset[str]:
    """Return the secret values from all saved `envFile`s, so that they can be masked in output."""
    with suppress(FileNotFoundError), os.scandir(directory / SECRETS_DIRECTORY_NAME) as entries:
        files = frozenset((each.path, each.inode()) for each in entries if each.name.endswith(".json"))
        if values := _read_values(files):
            _last_values[directory] = values
    return _last_values.get(directory, frozenset())


@lru_cache(maxsize=4)
def _read_values(files: frozenset[tuple[str, int]]) -> frozenset[str]:
    """Each file comes with its inode. That reveals a change, because these files are always replaced, never edited."""
    return frozenset(value for path, _ in files for value in _read_file(Path(path)).get("values", ()))


def _read_file(file: Path) -> _SecretsJson:
    try:
        return _parse(file.read_bytes())
    except OSError:
        # The launcher has forgotten it, or a boot has ended it.
        return {}


def _parse(text: str | bytes) -> _SecretsJson:
    try:
        document: _SecretsJson = json.loads(text)
    except ValueError:
        return {}
    return document
