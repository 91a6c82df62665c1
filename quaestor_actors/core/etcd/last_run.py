"""Decides from etcd's output whether its previous run ended because of damaged data."""

from __future__ import annotations

import re
from typing import Final, NamedTuple

CRASH_COUNT_TO_ASSUME_DAMAGED_DATA: Final = 3
"""The number of etcd crashes in a row after which its data count as damaged.

Some damage shows only as crashes, but so does a bug.
"""

_INCONSISTENCY_MESSAGE: Final = "found data inconsistency with peers"
_HASH_MISMATCH_PATTERN: Final = re.compile(r'"found different hash values from remote peer".*"remote-peer-id":"(\w+)"')
"""The pattern of the etcd log line that names another member whose data differ from this member's.

After such lines etcd exits with `_INCONSISTENCY_MESSAGE`, no matter which of the members has the damaged data. See
`server/etcdserver/corrupt.go` in etcd's source.
"""
_DAMAGE_PATTERN: Final = re.compile(
    r'(?:^panic: |"level":"(?:fatal|panic)").*(?:tocommit\(\d+\) is out of range|crc mismatch|cannot be repaired'
    r"|max entry size limit|snapshot not found|failed to recover v3 backend|invalid database|checksum error)",
    re.MULTILINE,
)
"""The pattern of etcd's fatal errors about damaged or outdated data files.

Files are outdated if they are older than what etcd has confirmed, as after restoring a disk's backup.
"""
_CRASH_PATTERN: Final = re.compile(
    r"^(?:panic|fatal error): (?!.*(?:out of memory|no space left|too many open))", re.MULTILINE
)
"""Matches Go's message for any crash, unless it names a resource shortage."""


class LastEtcdRun(NamedTuple):
    """The signs of a crash or of damaged data in the output of etcd's last run."""

    has_crashed: bool
    reports_damage: bool
    members_with_different_data: frozenset[str]
    """The ids of the etcd members whose data differ from this member's."""

    def has_damaged_data(self, crashes: int) -> bool:
        """Return whether etcd cannot open its files, given the number of runs in a row that have crashed."""
        return self.reports_damage or crashes >= CRASH_COUNT_TO_ASSUME_DAMAGED_DATA

    def differs_from_majority(self, members: int) -> bool:
        """Return whether this etcd member's data are wrong, because they differ from most members' data."""
        return 2 * len(self.members_with_different_data) > members


def parse_last_run(output: str) -> LastEtcdRun:
    """Scan the output of etcd's last run for crashes and signs of damaged data."""
    return LastEtcdRun(
        has_crashed=bool(_CRASH_PATTERN.search(output)),
        reports_damage=bool(_DAMAGE_PATTERN.search(output)),
        members_with_different_data=frozenset(
            _HASH_MISMATCH_PATTERN.findall(output) if _INCONSISTENCY_MESSAGE in output else ()
        ),
    )
