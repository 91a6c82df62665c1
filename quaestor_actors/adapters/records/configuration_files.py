"""Saves configuration files that were received or edited over this host's own files."""

from __future__ import annotations

import os
from collections.abc import Iterable, Mapping
from pathlib import Path

from quaestor_actors.errors import OperationError
from quaestor_actors.util.atomic_file import write_temporary_replacement


def write_configuration_files(contents: Mapping[Path, bytes]) -> None:
    """Write configuration files, replacing only those whose contents differ.

    If a path is a symlink, its target is replaced and the link is kept. Each file keeps its owner and mode. A new file
    gets those of the first file in `contents`, which must exist.

    Raises:
        OperationError: a file cannot be written. All are written under other names first, so no file has changed then.
    """
    model = next(iter(contents))
    unfinished: dict[Path, Path] = {}
    file = model
    try:
        for file, content in contents.items():
            if not file.exists() or file.read_bytes() != content:
                target = Path(os.path.realpath(file))
                target.parent.mkdir(parents=True, exist_ok=True)
                found = (file if file.exists() else model).stat()
                unfinished[target] = write_temporary_replacement(
                    target, content, mode=found.st_mode, owner=(found.st_uid, found.st_gid), is_synced=True
                )
        for target, temporary in unfinished.items():
            temporary.replace(target)
    except OSError as error:
        raise OperationError(f"{file} cannot be written: {error.strerror or error}") from error
    finally:
        for temporary in unfinished.values():
            temporary.unlink(missing_ok=True)


def require_replaceable(files: Iterable[Path]) -> None:
    """Raise an `OperationError` if this user cannot replace one of the files."""
    for file in files:
        if not os.access(directory := Path(os.path.realpath(file)).parent, os.W_OK):
            raise OperationError(
                f"{file} cannot be written, because the cluster's user cannot write in {directory}; make the change in "
                "that file yourself"
            )
