"""Checks the file with the cookie that all hosts of a cluster share."""

from __future__ import annotations

import shlex
from typing import TYPE_CHECKING, Final

from quaestor_actors.config.checks.private_file import Need, read_private_file
from quaestor_actors.core.environment import COOKIE_VARIABLE
from quaestor_actors.util.paths import absolute
from quaestor_actors.util.secret_file import PRIVATE

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

    from quaestor_actors.config.keys.models import ClusterKeys
    from quaestor_actors.config.keys.sections import Section
    from quaestor_actors.config.yaml.report import Place, Report

COOKIE_BYTES: Final = 32
"""The length of the key that is derived from it."""


def check_cookie_file(
    section: Section[ClusterKeys], *, is_needed: bool, folder: Path, environ: Mapping[str, str], report: Report
) -> str | None:
    """Return the absolute path of the cookie; None: no file is named. Report an unusable one.

    Args:
        section: the keys of `clusterConfig`.
        is_needed: whether there are other hosts, which need the same cookie.
        folder: the folder in which relative paths start.
        environ: the environment of this process. With a cookie in it, the file is not checked.
        report: takes the faults.
    """
    is_checked = COOKIE_VARIABLE not in environ and "cookieFile" not in section.broken
    if section.keys.cookie_file is None:
        if is_needed and is_checked:
            message = (
                f"needs cookieFile, which all hosts share; {_how_to_make('cookie')}, and copy it to the others, "
                f"or set {COOKIE_VARIABLE} in the environment"
            )
            report.fault(section.place_of("hosts"), message)
        return None
    path = absolute(folder / section.keys.cookie_file)
    if is_checked:
        _check_file(path, place=section.place_of("cookieFile"), report=report)
    return path


def _how_to_make(path: str) -> str:
    return f"make one on one host with: (umask 077; head -c {COOKIE_BYTES} /dev/urandom > {shlex.quote(path)})"


def _check_file(path: str, *, place: Place, report: Report) -> None:
    to_make = f"{_how_to_make(path)}, and copy it to the others"
    file = read_private_file(
        path, PRIVATE, Need.ALWAYS, to_make=to_make, place=place, report=report, max_bytes=COOKIE_BYTES
    )
    if file is not None and (size := file.status.st_size) != COOKIE_BYTES:
        report.fault(place, f"{path} has {size} bytes instead of {COOKIE_BYTES}; {_how_to_make(path)}")
