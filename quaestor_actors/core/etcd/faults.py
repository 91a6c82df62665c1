"""The faults of etcd's versions that matter here, from its changelogs, and the arguments that avoid one of them."""

from __future__ import annotations

from typing import Final

Version = tuple[int, ...]
Spans = tuple[tuple[Version, Version], ...]
"""For each line of versions, the first one with the fault, and the first one without it."""

HANGS: Final[Spans] = (((0,), (3, 4, 31)), ((3, 5), (3, 5, 13)))
"""A leader whose disk has hung ends leases that are kept alive."""
ANSWERS_EARLY: Final[Spans] = (((0,), (3, 4, 21)), ((3, 5), (3, 5, 5)))
"""A server without others confirms a change before that is on its disk (https://github.com/etcd-io/etcd/issues/14370).
"""
FORGETS: Final[Spans] = (((3, 5), (3, 5, 3)),)
"""A server that was killed may have forgotten a change (https://github.com/etcd-io/etcd/issues/13766)."""

_ATTENDED: Final = ("--backend-batch-interval=1000h", "--experimental-compaction-batch-limit=1000000000")
UNATTENDED: Final = ("--backend-batch-interval=1000h", "--backend-batch-limit=1")


def has(fault: Spans, version: Version) -> bool:
    """Return whether a version has a fault; an unknown version, which is empty, has none."""
    return any(first <= version < end for first, end in fault)


def careful_arguments(version: Version, *, is_attended: bool) -> tuple[str, ...]:
    """Return the arguments with which a killed server forgets nothing; most versions need none.

    The versions with `FORGETS` note which change was made last before they make it. If the database is saved in
    between, and the server killed then, the change is lost. With these arguments no timer saves the database, but only
    the thread that makes changes, after one of them. The log has the changes since then, as always.

    Args:
        version: that of etcd.
        is_attended: the peers daemon has etcd save its database every few seconds, and forget old changes in small
            steps (`upkeep`). Otherwise etcd saves it after each change, so that many changes at once take 4 to 5 times
            as long.
    """
    if not has(FORGETS, version):
        return ()
    return _ATTENDED if is_attended else UNATTENDED


def numbers(version: str) -> Version:
    """Return the leading numbers of a version."""
    leading = []
    for part in version.split("."):
        digits = part[: len(part) - len(part.lstrip("0123456789"))]
        if not digits:
            break
        leading.append(int(digits))
    return tuple(leading)
