"""Reads a secret file that the configuration names, and reports its errors and warnings at the place of its key."""

from __future__ import annotations

from enum import Enum, auto
from typing import TYPE_CHECKING

from quaestor_actors.config.yaml.report import one_line
from quaestor_actors.util.bounded import UnresponsiveError
from quaestor_actors.util.secret_file import IrregularFileError, RefusedFileError, describe_failure, read_secret_file

if TYPE_CHECKING:
    from quaestor_actors.config.yaml.report import Place, Report
    from quaestor_actors.util.secret_file import Rules, SecretFile


class Need(Enum):
    """In which state of a file the rest of the cluster may start."""

    ALWAYS = auto()
    """In none but a usable one, because a part of the cluster would be open, or closed to everybody."""
    MAY_NOT_ANSWER = auto()
    MAY_BE_MISSING = auto()
    """Also if it is missing."""
    MAY_BE_UNREACHABLE = auto()
    """Also if its directory cannot be entered, or something else has its name, as before a volume is mounted."""


def read_private_file(
    path: str, rules: Rules, need: Need, *, place: Place, report: Report, to_make: str = "", max_bytes: int = -1
) -> SecretFile | None:
    """Return a file; None: it cannot be used, and the report says why.

    Args:
        path: of the file, absolute.
        rules: for its owner, mode and links.
        need: whether the rest of the cluster may start without it.
        place: of the key that names it.
        report: takes the errors and warnings.
        to_make: for people, how to make it.
        max_bytes: the most to read; -1: all.
    """
    try:
        file = read_secret_file(path, rules, max_bytes=max_bytes)
    except OSError as error:
        is_missing = isinstance(error, FileNotFoundError | NotADirectoryError)
        is_refused = isinstance(error, RefusedFileError)
        is_unreachable = not is_refused or isinstance(error, IrregularFileError)
        missing = "; ".join(filter(None, (f"there is no file {path}", to_make)))
        message = missing if is_missing else describe_failure(path, error)
        is_silent = isinstance(error, UnresponsiveError)
        may_wait = {
            Need.MAY_NOT_ANSWER: is_silent,
            Need.MAY_BE_MISSING: is_silent or is_missing,
            Need.MAY_BE_UNREACHABLE: is_unreachable,
        }
        if may_wait.get(need):
            report.lack(place, message)
        else:
            report.fault(place, message, may_pass=not is_refused)
        return None
    for warning in file.warnings:
        report.warn(place, one_line(warning))
    return file
