"""Says how many of etcd's hosts are a majority, and which of them are missing."""

from __future__ import annotations

from collections.abc import Iterable, Sequence


def compute_majority(hosts: int) -> int:
    return hosts // 2 + 1


def describe_missing_majority(hosts: int, lost: Sequence[str], *, unusable: int = 0) -> str:
    """Return why etcd's hosts have no majority, or "" if they may have one.

    `unusable` is the number of hosts that answer, but cannot vote.
    """
    missing = compute_majority(hosts) - (hosts - len(lost) - unusable)
    if missing <= 0:
        return ""
    return (
        f"no majority: {format_address_list(lost)} {'does' if len(lost) == 1 else 'do'} not answer, "
        f"and {missing} must come back"
    )


def format_address_list(addresses: Iterable[str]) -> str:
    """Join addresses for use in a sentence, as in `a, b and c`."""
    *others, last = sorted(addresses)
    return f"{', '.join(others)} and {last}" if others else last
