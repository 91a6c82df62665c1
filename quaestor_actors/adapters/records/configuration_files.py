"""Writes configuration files that come from another host."""

from __future__ import annotations

import os
import tempfile
from collections.abc import Mapping
from pathlib import Path

from quaestor_actors.errors import OperationError


def write_configuration_files(contents: Mapping[Path, bytes]) -> None:
    """Replace files whose contents differ; a link stays, and the file behind it is replaced.

    Each file keeps its owner and mode. A new one gets those of the first file, which must exist.

    Raises:
        OperationError: a file cannot be written. All are written under other names first, so no file has changed then.
    """
    model = next(iter(contents))
    unfinished: list[tuple[str, str]] = []
    file = model
    try:
        for file, content in contents.items():
            if not file.exists() or file.read_bytes() != content:
                place = os.path.realpath(file)
                Path(place).parent.mkdir(parents=True, exist_ok=True)
                unfinished.append((_write_temporary_file(place, content, file if file.exists() else model), place))
        while unfinished:
            os.replace(*unfinished[0])  # noqa: PTH105 - two texts
            unfinished.pop(0)
    except OSError as error:
        raise OperationError(f"{file} cannot be written: {error.strerror or error}") from error
    finally:
        for temporary, _ in unfinished:
            os.unlink(temporary)  # noqa: PTH108 - a text


def _write_temporary_file(place: str, content: bytes, model: Path) -> str:
    """Write a temporary file next to a path, with the owner and mode of `model`; return its name."""
    directory, name = os.path.split(place)
    descriptor, temporary = tempfile.mkstemp(prefix=f".{name}.", dir=directory)
    try:
        with os.fdopen(descriptor, "wb") as file:
            file.write(content)
            file.flush()
            found = model.stat()
            os.fchown(descriptor, found.st_uid, found.st_gid)
            os.fchmod(descriptor, found.st_mode)
            # After a loss of power the file has either content, and is not empty.
            os.fsync(descriptor)
    except OSError:
        os.unlink(temporary)  # noqa: PTH108 - a text
        raise
    return temporary
