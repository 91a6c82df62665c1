"""Decides from etcd's output whether its previous run has ended because of its data."""

from __future__ import annotations

import re
from typing import Final, NamedTuple

CRASHES: Final = 3
"""So many crashes in a row count as damage. Some damage shows only in this way, but so does a bug."""

_INCONSISTENT: Final = "found data inconsistency with peers"
_DIFFERENT: Final = re.compile(r'"found different hash values from remote peer".*"remote-peer-id":"(\w+)"')
"""etcd ends with the first words if its data differ from those of any other member, whichever of them is damaged. The
second ones name each such member (`server/etcdserver/corrupt.go`)."""
_DAMAGED: Final = re.compile(
    r'(?:^panic: |"level":"(?:fatal|panic)").*(?:tocommit\(\d+\) is out of range|crc mismatch|cannot be repaired'
    r"|max entry size limit|snapshot not found|failed to recover v3 backend|invalid database|checksum error)",
    re.MULTILINE,
)
"""etcd ends with these words if its files are damaged, or older than what it has confirmed, as from a disk's backup."""
_CRASHED: Final = re.compile(
    r"^(?:panic|fatal error): (?!.*(?:out of memory|no space left|too many open))", re.MULTILINE
)
"""Go's words for any crash, unless it names a shortage."""


class LastRun(NamedTuple):
    """What the output of one run shows."""

    has_crashed: bool
    names_damage: bool
    differing: frozenset[str]
    """The members whose data differ from those of this one."""

    def is_damaged(self, crashes: int) -> bool:
        """Return whether etcd cannot open its files, after so many runs in a row have crashed."""
        return self.names_damage or crashes >= CRASHES

    def is_outvoted(self, members: int) -> bool:
        """Return whether the data of this member are the wrong ones: those of most members differ from them."""
        return 2 * len(self.differing) > members


def parse_last_run(output: str) -> LastRun:
    """Return what etcd's output since its start shows."""
    return LastRun(
        has_crashed=bool(_CRASHED.search(output)),
        names_damage=bool(_DAMAGED.search(output)),
        differing=frozenset(_DIFFERENT.findall(output) if _INCONSISTENT in output else ()),
    )
