"""Says how many of etcd's hosts are a majority, and which of them are missing."""

from __future__ import annotations

from collections.abc import Iterable, Sequence


def compute_majority(hosts: int) -> int:
    """Return the smallest number of hosts that is a majority."""
    return hosts // 2 + 1


def describe_missing_majority(hosts: int, lost: Sequence[str], *, unusable: int = 0) -> str:
    """Return why the hosts have no majority; empty: they may have one. `unusable` hosts answer, and cannot vote."""
    missing = compute_majority(hosts) - (hosts - len(lost) - unusable)
    if missing <= 0:
        return ""
    return (
        f"no majority: {format_address_list(lost)} {'does' if len(lost) == 1 else 'do'} not answer, "
        f"and {missing} must come back"
    )


def format_address_list(addresses: Iterable[str]) -> str:
    """Return addresses as a part of a sentence."""
    *others, last = sorted(addresses)
    return f"{', '.join(others)} and {last}" if others else last
