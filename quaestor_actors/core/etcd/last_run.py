"""Decides from etcd's output whether its previous run has ended because of its data."""

from __future__ import annotations

import re
from typing import Final, NamedTuple

CRASHES_MEANING_DAMAGE: Final = 3
"""The number of crashes in a row that counts as damage. Some damage shows only so, but so does a bug."""

_INCONSISTENCY_MESSAGE: Final = "found data inconsistency with peers"
_HASH_MISMATCH_PATTERN: Final = re.compile(r'"found different hash values from remote peer".*"remote-peer-id":"(\w+)"')
"""Matches the lines that name each member whose data differ (`server/etcdserver/corrupt.go`).

etcd exits with `_INCONSISTENCY_MESSAGE` if its data differ from those of any other member, whichever of them is
damaged.
"""
_DAMAGE_PATTERN: Final = re.compile(
    r'(?:^panic: |"level":"(?:fatal|panic)").*(?:tocommit\(\d+\) is out of range|crc mismatch|cannot be repaired'
    r"|max entry size limit|snapshot not found|failed to recover v3 backend|invalid database|checksum error)",
    re.MULTILINE,
)
"""Matches etcd's last words if its files are damaged, or older than what it confirmed, as from a disk's backup."""
_CRASH_PATTERN: Final = re.compile(
    r"^(?:panic|fatal error): (?!.*(?:out of memory|no space left|too many open))", re.MULTILINE
)
"""Matches Go's message for any crash, unless it names a resource shortage."""


class LastEtcdRun(NamedTuple):
    """What the output of one run shows."""

    has_crashed: bool
    reports_damage: bool
    differing_members: frozenset[str]
    """The members whose data differ from those of this one."""

    def is_damaged(self, crashes: int) -> bool:
        """Return whether etcd cannot open its files, given the number of runs in a row that have crashed."""
        return self.reports_damage or crashes >= CRASHES_MEANING_DAMAGE

    def is_outvoted(self, members: int) -> bool:
        """Return whether the data of this member are the wrong ones: those of most members differ from them."""
        return 2 * len(self.differing_members) > members


def parse_last_run(output: str) -> LastEtcdRun:
    """Return what etcd's output since its start shows."""
    return LastEtcdRun(
        has_crashed=bool(_CRASH_PATTERN.search(output)),
        reports_damage=bool(_DAMAGE_PATTERN.search(output)),
        differing_members=frozenset(_HASH_MISMATCH_PATTERN.findall(output) if _INCONSISTENCY_MESSAGE in output else ()),
    )
