"""The known bugs of etcd versions that affect quaestor, and the arguments that avoid one of them.

They are taken from etcd's changelogs.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from quaestor_actors.core.etcd.flags import GENERATED_FLAGS

Version = tuple[int, ...]
VersionRanges = tuple[tuple[Version, Version], ...]
"""For each release series, the first version with a bug, and the first one without it."""

LEASE_EXPIRY_BUG: Final[VersionRanges] = (((0,), (3, 4, 31)), ((3, 5), (3, 5, 13)))
"""The versions in which a leader whose disk has hung revokes leases that are kept alive."""
EARLY_ACK_BUG: Final[VersionRanges] = (((0,), (3, 4, 21)), ((3, 5), (3, 5, 5)))
"""The versions in which a single server confirms a change before that is on its disk.

See https://github.com/etcd-io/etcd/issues/14370.
"""
LOST_WRITE_BUG: Final[VersionRanges] = (((3, 5), (3, 5, 3)),)
"""The versions in which a killed server may lose a change (https://github.com/etcd-io/etcd/issues/13766)."""

_ATTENDED_WORKAROUND: Final = ("--backend-batch-interval=1000h", "--experimental-compaction-batch-limit=1000000000")
WORKAROUND: Final = ("--backend-batch-interval=1000h", "--backend-batch-limit=1")


def has_bug(bug: VersionRanges, version: Version) -> bool:
    """Return whether a version has a bug; an unknown version, which is empty, has none."""
    return any(first <= version < end for first, end in bug)


def list_workaround_arguments(version: Version, *, is_attended: bool) -> tuple[str, ...]:
    """Return the arguments that keep a killed etcd from losing a write, if its version has that bug.

    The versions with `LOST_WRITE_BUG` record which change was made last before they make it. If the database is saved
    between these two steps, and the server is then killed, the change is lost. With these arguments no timer saves the
    database, but only the thread that makes changes, after a complete change. Later changes are safe in etcd's log, as
    always.

    With `is_attended`, the peers daemon has etcd save its database every few seconds, and compact its history in small
    steps (`upkeep`). Otherwise etcd saves it after each change, so that many changes at once take 4 to 5 times as long.
    """
    if not has_bug(LOST_WRITE_BUG, version):
        return ()
    return _ATTENDED_WORKAROUND if is_attended else WORKAROUND


def strip_workaround(arguments: Sequence[str]) -> tuple[str, ...]:
    """Remove the workaround that the configuration has appended to the generated arguments."""
    derived, rest = tuple(arguments[: len(GENERATED_FLAGS)]), tuple(arguments[len(GENERATED_FLAGS) :])
    return derived + (rest[len(WORKAROUND) :] if rest[: len(WORKAROUND)] == WORKAROUND else rest)


def parse_version(version: str) -> Version:
    """Return the leading numbers of a version."""
    leading = []
    for part in version.split("."):
        digits = part[: len(part) - len(part.lstrip("0123456789"))]
        if not digits:
            break
        leading.append(int(digits))
    return tuple(leading)
