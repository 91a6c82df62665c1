"""Describes the members of a cluster's etcd by host, and decides whether etcd can do without one host."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from quaestor_actors.core.etcd.majority import compute_majority, format_address_list
from quaestor_actors.util.data_classes import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class EtcdVoter:
    """A member that counts for etcd's majority."""

    host: str
    """The name of its host in the cluster, or its address if no host has that address."""
    member_id: str
    endpoint: tuple[str, int] | None = None
    """The address for clients at which it has answered, or None if it has not."""
    is_serving: bool = False
    """Whether it has answered a read that a majority has confirmed."""
    is_leader: bool = False


def explain_lost_majority(voters: Sequence[EtcdVoter], host: str, *, drained: Collection[str] = ()) -> str:
    """Return why etcd has no majority while a host's member is down, or "" if it has one or the host has no member.

    The `drained` hosts do not count, because they may be switched off at any time.
    """
    others = [each for each in voters if each.host != host]
    missing = [
        f"{each.host} {'is drained' if each.is_serving else 'does not serve'}"
        for each in others
        if not each.is_serving or each.host in drained
    ]
    majority = compute_majority(len(voters))
    if len(others) == len(voters) or len(others) - len(missing) >= majority:
        return ""
    if not others:
        return f"{host} has the only member of etcd"
    reason = f"etcd has no majority without {host}: it needs {majority} of its {len(voters)} members"
    return f"{reason}, and {format_address_list(missing)}" if missing else reason


def choose_next_leader(voters: Sequence[EtcdVoter], host: str, *, drained: Collection[str] = ()) -> EtcdVoter | None:
    """Return a serving member on another host, if possible on one that is not drained, or None if there is none."""
    others = (each for each in voters if each.is_serving and each.host != host)
    return min(others, key=lambda each: each.host in drained, default=None)
