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


class SecretFileRequirement(Enum):
    """Which failures to read a secret file still allow the rest of the cluster to start."""

    ALWAYS = auto()
    """The file is always required: the cluster does not start if it cannot be read.

    Without the file, a part of the cluster would be unprotected, or would refuse every client.
    """
    MAY_NOT_ANSWER = auto()
    MAY_BE_MISSING = auto()
    """The cluster may start although the file is missing or its file system does not respond."""
    MAY_BE_UNREACHABLE = auto()
    """The cluster may start even if the file is missing or cannot be reached.

    This includes a file system that does not respond, a directory without access permission, and a path that is not a
    regular file, as before a volume is mounted.
    """


def read_private_file(
    path: str,
    rules: SecretFileRules,
    requirement: SecretFileRequirement,
    *,
    place: PlaceInFile,
    report: ConfigReport,
    creation_hint: str = "",
    max_bytes: int = -1,
) -> SecretFile | None:
    """Return a secret file, or None after reporting why it cannot be used.

    Args:
        path: the absolute path of the file.
        rules: the rules for its owner, mode and links.
        requirement: whether the rest of the cluster may start without it.
        place: the place of the key that names it.
        report: collects the errors and warnings.
        creation_hint: the instruction for creating the file, for the error message.
        max_bytes: the maximum number of bytes to read; -1: all.
    """
    try:
        file = read_secret_file(report.follow_links(path), rules, max_bytes=max_bytes)
    except OSError as error:
        is_missing = isinstance(error, FileNotFoundError | NotADirectoryError)
        is_refused = isinstance(error, RefusedFileError)
        is_unreachable = not is_refused or isinstance(error, IrregularFileError)
        missing = "; ".join(filter(None, (f"there is no file {path}", creation_hint)))
        message = missing if is_missing else describe_read_error(path, error)
        is_unresponsive = isinstance(error, UnresponsiveError)
        may_wait = {
            SecretFileRequirement.MAY_NOT_ANSWER: is_unresponsive,
            SecretFileRequirement.MAY_BE_MISSING: is_unresponsive or is_missing,
            SecretFileRequirement.MAY_BE_UNREACHABLE: is_unreachable,
        }
        if may_wait.get(requirement):
            report.add_missing_prerequisite(place, message)
        else:
            report.add_error(place, message, may_be_temporary=not is_refused)
        return None
    for warning in file.warnings:
        report.warn(place, escape_unprintable(warning))
    return file
