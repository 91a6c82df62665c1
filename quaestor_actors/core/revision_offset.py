"""The number that is added to the store's revisions before a user sees them, as tokens or as revisions of states.

A new etcd counts from 1, and its API cannot set the revision. So a restore writes an offset into a key beside the keys
that a peers daemon or a coordinator follows. Without a restore there is no such key, and the offset is 0.
"""

from __future__ import annotations

import re

from quaestor_actors.core.store import Deleted, KeyValue

NO_REVISION = -1
"""A revision that no key has, so a condition on it fails."""

_OFFSET_PATTERN = re.compile("[0-9]{1,18}")


def read_offset(entry: KeyValue | Deleted | None) -> int:
    """Return the offset in a key; 0: the key is missing, or another program has overwritten it."""
    return int(entry.value) if isinstance(entry, KeyValue) and _OFFSET_PATTERN.fullmatch(entry.value) else 0


def to_revision(number: int, offset: int) -> int:
    """Return the store's revision for a user's number; `NO_REVISION`: the number is from before the last restore."""
    return number - offset if number > offset else NO_REVISION


def choose_offset(now: float, highest: int) -> int:
    """Return the offset for a restore: the time in microseconds, unless a number is known to be higher.

    The numbers that were handed out between a backup and the loss are unknown. But no etcd makes a million changes a
    second, so they are below the current time, whether they have counted from 1 or from an earlier restore.

    Args:
        now: seconds since the epoch.
        highest: the highest number that is known to have been handed out.
    """
    return max(int(now * 1_000_000), highest)
