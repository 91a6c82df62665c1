"""Decides whether etcd allows the removal of a host."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from quaestor_actors.core.etcd.majority import compute_majority, format_address_list
from quaestor_actors.core.etcd.voters import EtcdVoter


def explain_refused_removal(voters: Sequence[EtcdVoter], host: str, *, drained: Collection[str] = ()) -> str:
    """Return why a host's member cannot leave etcd, with the remedy; or "" if it can, or if the host has none.

    A majority must confirm the removal, and the members that stay need a majority of their own. For that one, the
    `drained` hosts do not count, because they may be switched off at any time.
    """
    others = [each for each in voters if each.host != host]
    if len(others) == len(voters):
        return ""
    if not others:
        return f"{host} has the only member of etcd; let another host join etcd first"
    if sum(each.is_serving for each in voters) < compute_majority(len(voters)):
        return (
            f"etcd needs {compute_majority(len(voters))} of its {len(voters)} members to remove one, and has no "
            "majority; start the missing hosts. If they are lost for good, `quaestor status` says how to continue alone"
        )
    missing = [
        f"{each.host} {'is drained' if each.is_serving else 'does not serve'}"
        for each in others
        if not each.is_serving or each.host in drained
    ]
    if len(others) - len(missing) < compute_majority(len(others)):
        return (
            f"etcd would lose its majority without {host}: it would need {compute_majority(len(others))} of "
            f"{len(others)} members, and {format_address_list(missing)}; first bring back or remove what is missing"
        )
    return ""
