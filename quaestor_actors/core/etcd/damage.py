"""Decides whether a host's etcd data are damaged, by comparing their hash with that of other hosts.

etcd's own checks are not enough. Its hourly comparison makes it refuse all changes, without saying which host's data
are damaged. Its check at the start finds nothing if the host was offline while the others compacted their history.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from enum import StrEnum

from quaestor_actors.core.etcd.majority import compute_majority

HashAndCompactedRevision = tuple[int, int]
"""The hash of one etcd server's data, and the revision up to which its history is compacted."""


class DataComparisonVerdict(StrEnum):
    """The action that a host takes after comparing its etcd data with those of the other hosts."""

    CONTINUE = "go on"
    """The host's data match those of a majority, and no server that answers has other data."""
    DISCARD_DATA = "begin anew"
    """The host's data are damaged: a majority has other data."""
    WAIT = "wait"
    """The host waits, because the comparison of the etcd data is not conclusive yet."""


def check_data_consistency(
    own: HashAndCompactedRevision | None, others: Sequence[HashAndCompactedRevision | None]
) -> DataComparisonVerdict:
    """Compare a host's etcd data with the other hosts', and return whether to keep, discard or wait.

    Args:
        own: the digest of its data; None: its etcd does not answer.
        others: those of all other servers.
    """
    if own is None:
        return DataComparisonVerdict.WAIT
    # A server that has not compacted as far as this one has another hash.
    known = Counter([own[0], *(each[0] for each in others if each is not None and each[1] == own[1])])
    ((right, count),) = known.most_common(1)
    if count < compute_majority(1 + len(others)):
        return DataComparisonVerdict.WAIT
    if own[0] != right:
        return DataComparisonVerdict.DISCARD_DATA
    return DataComparisonVerdict.CONTINUE if len(known) == 1 else DataComparisonVerdict.WAIT
