"""Adds an offset to etcd's revisions, so that fencing tokens keep growing after etcd is restored.

Users see revisions as fencing tokens and as the revision of a state. A restored etcd counts from 1 again, and its API
cannot set the revision.

So a restore stores an offset in etcd, next to the keys that a peers daemon or a coordinator watches. The offset is
added to each revision before a user sees it. Without a restore, it is 0.
"""

from __future__ import annotations

import re

from quaestor_actors.core.store import Deleted, KeyValue

NO_REVISION = -1
"""A revision that no etcd key has, so that a transaction that compares with it fails."""

_OFFSET_PATTERN = re.compile("[0-9]{1,18}")


def parse_revision_offset(entry: KeyValue | Deleted | None) -> int:
    """Return 0 if the key is missing, or if another program has overwritten it."""
    return int(entry.value) if isinstance(entry, KeyValue) and _OFFSET_PATTERN.fullmatch(entry.value) else 0


def to_etcd_revision(number: int, offset: int) -> int:
    """Convert a revision that a user has seen back to etcd's own. One from before the last restore has none."""
    return number - offset if number > offset else NO_REVISION


def choose_revision_offset(now: float, highest: int) -> int:
    """Return the current time in microseconds, or the `highest` number that is known to have been handed out.

    The revisions that users saw after the backup was made are unknown. But no etcd makes a million changes a
    second, so they are below the current time, whether they have counted from 1 or from an earlier restore.
    """
    return max(int(now * 1_000_000), highest)
