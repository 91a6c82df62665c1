"""Decides whether a host's etcd data are damaged: by their hash beside that of other hosts, and by etcd's output.

etcd's own checks are not enough. Its hourly comparison makes it refuse all changes, without saying which host's data
are damaged. Its check at the start finds nothing if the host was offline while the others compacted their history.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Sequence
from enum import StrEnum
from typing import Final, NamedTuple

from quaestor_actors.core.etcd.majority import compute_majority

DataDigest = tuple[int, int]
"""The hash of one etcd server's data, and the revision up to which its history is compacted."""

DAMAGE_CRASHES: Final = 3
"""After this many crashes in a row, the data count as damaged. Some damage shows only so, but so does a bug."""

_INCONSISTENCY: Final = "found data inconsistency with peers"
_HASH_MISMATCH: Final = re.compile(r'"found different hash values from remote peer".*"remote-peer-id":"(\w+)"')
"""It names another member whose data differ from this member's.

After such lines etcd exits with `_INCONSISTENCY`, no matter which of the members has the damaged data. See
`server/etcdserver/corrupt.go` in etcd's source.
"""
_DAMAGE: Final = re.compile(
    r'(?:^panic: |"level":"(?:fatal|panic)").*(?:tocommit\(\d+\) is out of range|crc mismatch|cannot be repaired'
    r"|max entry size limit|snapshot not found|failed to recover v3 backend|invalid database|checksum error)",
    re.MULTILINE,
)
"""etcd's fatal errors about files that are damaged, or older than what it has confirmed, as from a disk's backup."""
_CRASH: Final = re.compile(r"^(?:panic|fatal error): (?!.*(?:out of memory|no space left|too many open))", re.MULTILINE)
"""Matches Go's message for any crash, unless it names a resource shortage."""


class DataVerdict(StrEnum):
    CONTINUE = "go on"
    """The host's data match those of a majority, and no server that answers has other data."""
    DISCARD_DATA = "begin anew"
    """The host's data are damaged: a majority has other data."""
    WAIT = "wait"
    """The comparison is not conclusive yet."""


def compare_data(own: DataDigest | None, others: Sequence[DataDigest | None]) -> DataVerdict:
    """A digest is None if its server does not answer."""
    if own is None:
        return DataVerdict.WAIT
    # A server that has not compacted as far as this one has another hash.
    known = Counter([own[0], *(each[0] for each in others if each is not None and each[1] == own[1])])
    ((right, count),) = known.most_common(1)
    if count < compute_majority(1 + len(others)):
        return DataVerdict.WAIT
    if own[0] != right:
        return DataVerdict.DISCARD_DATA
    return DataVerdict.CONTINUE if len(known) == 1 else DataVerdict.WAIT


class LastRun(NamedTuple):
    has_crashed: bool
    reports_damage: bool
    differing_members: frozenset[str]

    def has_damaged_data(self, crashes: int) -> bool:
        """Return whether etcd cannot open its files, given the number of runs in a row that have crashed."""
        return self.reports_damage or crashes >= DAMAGE_CRASHES

    def differs_from_majority(self, members: int) -> bool:
        return 2 * len(self.differing_members) > members


def parse_last_run(output: str) -> LastRun:
    return LastRun(
        has_crashed=bool(_CRASH.search(output)),
        reports_damage=bool(_DAMAGE.search(output)),
        differing_members=frozenset(_HASH_MISMATCH.findall(output) if _INCONSISTENCY in output else ()),
    )
