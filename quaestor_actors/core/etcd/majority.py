"""Says how many of etcd's hosts are a majority, and which of them are missing."""

from __future__ import annotations

from collections.abc import Iterable, Sequence


def majority_of(hosts: int) -> int:
    """Return how many hosts have to be there."""
    return hosts // 2 + 1


def lack_of_majority(hosts: int, lost: Sequence[str], *, unusable: int = 0) -> str:
    """Return why the hosts have no majority; empty: they may have one. `unusable` hosts answer, and cannot vote."""
    missing = majority_of(hosts) - (hosts - len(lost) - unusable)
    if missing <= 0:
        return ""
    return f"no majority: {names(lost)} {'does' if len(lost) == 1 else 'do'} not answer, and {missing} must come back"


def names(addresses: Iterable[str]) -> str:
    """Return addresses as a part of a sentence."""
    *others, last = sorted(addresses)
    return f"{', '.join(others)} and {last}" if others else last
