"""Decides whether the data of a host are damaged, by comparing them with those of the others.

etcd itself compares them each hour, and then refuses all changes without saying which are damaged. Its check at the
start finds nothing if a host was away while the others have forgotten old changes.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from enum import StrEnum

from quaestor_actors.core.etcd.majority import majority_of

Digest = tuple[int, int]
"""The hash of all data, and the revision before which everything is forgotten."""


class Duty(StrEnum):
    """What a host does."""

    GO_ON = "go on"
    """Its data are those of a majority, and no server that answers has others."""
    BEGIN_ANEW = "begin anew"
    """Its data are damaged: a majority has others."""
    WAIT = "wait"
    """This cannot be said now."""


def duty(own: Digest | None, others: Sequence[Digest | None]) -> Duty:
    """Return what a host does.

    Args:
        own: the digest of its data; None: its etcd does not answer.
        others: those of all other servers.
    """
    if own is None:
        return Duty.WAIT
    # A server that has yet to forget as much as this one has another hash.
    known = Counter([own[0], *(each[0] for each in others if each is not None and each[1] == own[1])])
    ((right, count),) = known.most_common(1)
    if count < majority_of(1 + len(others)):
        return Duty.WAIT
    if own[0] != right:
        return Duty.BEGIN_ANEW
    return Duty.GO_ON if len(known) == 1 else Duty.WAIT
