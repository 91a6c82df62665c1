"""Decides which rotated files of a log are not read with it."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final

_ROTATED_NAME: Final = re.compile(r"(.+\.log)[.-](?:\d[\d_-]*(?:\.\w+)?|gz|bz2|xz|zst)", re.ASCII)
"""The pattern of the names that quaestor and logrotate give: `A-1.log.2`, `A-1.log.2.gz`, `A-1.log-20261222`."""


def find_unread_file_names(names: Iterable[str]) -> dict[str, set[str]]:
    """Return the rotated files that do not belong to the row `.1`, `.2` and so on, by the name of their log.

    Args:
        names: of all files in the log directory.
    """
    by_log: dict[str, set[str]] = {}
    for name in names:
        if found := _ROTATED_NAME.fullmatch(name):
            by_log.setdefault(found[1], set()).add(name)
    for log, rotated in by_log.items():
        number = 1
        while f"{log}.{number}" in rotated:
            rotated.remove(f"{log}.{number}")
            number += 1
    return {log: rotated for log, rotated in by_log.items() if rotated}
