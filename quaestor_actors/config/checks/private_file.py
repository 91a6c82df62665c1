"""Reads a secret file that the configuration names, and reports problems at the key that names it."""

from __future__ import annotations

from enum import Enum, auto
from typing import TYPE_CHECKING

from quaestor_actors.config.yaml.report import escape_unprintable
from quaestor_actors.util.bounded import UnresponsiveError
from quaestor_actors.util.secret_file import IrregularFileError, RefusedFileError, describe_read_error, read_secret_file

if TYPE_CHECKING:
    from quaestor_actors.config.yaml.report import ConfigReport, PlaceInFile
    from quaestor_actors.util.secret_file import SecretFile, SecretFileRules


class FileNeed(Enum):
    """Which failures to read a secret file still allow the rest of the cluster to start."""

    ALWAYS = auto()
    """Without the file, a part of the cluster would be unprotected, or would refuse every client."""
    MAY_NOT_ANSWER = auto()
    MAY_BE_MISSING = auto()
    """The file may be missing, or its file system may not answer."""
    MAY_BE_UNREACHABLE = auto()
    """Besides that, a directory may deny access, or the path may be no regular file, as before a volume is mounted."""


def read_private_file(
    path: str,
    rules: SecretFileRules,
    need: FileNeed,
    *,
    place: PlaceInFile,
    report: ConfigReport,
    hint: str = "",
    max_bytes: int = -1,
) -> SecretFile | None:
    """Return a secret file, or None after reporting why it cannot be used. `hint` says how to create it."""
    try:
        file = read_secret_file(report.follow_links(path), rules, max_bytes=max_bytes)
    except OSError as error:
        is_missing = isinstance(error, FileNotFoundError | NotADirectoryError)
        is_refused = isinstance(error, RefusedFileError)
        is_unreachable = not is_refused or isinstance(error, IrregularFileError)
        missing = "; ".join(filter(None, (f"there is no file {path}", hint)))
        message = missing if is_missing else describe_read_error(path, error)
        is_unresponsive = isinstance(error, UnresponsiveError)
        may_wait = {
            FileNeed.MAY_NOT_ANSWER: is_unresponsive,
            FileNeed.MAY_BE_MISSING: is_unresponsive or is_missing,
            FileNeed.MAY_BE_UNREACHABLE: is_unreachable,
        }
        if may_wait.get(need):
            report.add_lack(place, message)
        else:
            report.add_error(place, message, may_be_temporary=not is_refused)
        return None
    for warning in file.warnings:
        report.warn(place, escape_unprintable(warning))
    return file
