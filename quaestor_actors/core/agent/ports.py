"""Fixed ports that pass from one member of an agent to another."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from quaestor_actors.core.member.state import Member, own_name


def find_blocked(ports: Mapping[str, int], everyone: Iterable[Member]) -> frozenset[str]:
    """Return the members whose configured port a process of another member still has.

    Args:
        ports: the configured port of each member.
        everyone: all members and their second processes.
    """
    owners = {port: name for name, port in ports.items()}
    holders = ((each.port, own_name(each.member_id)) for each in everyone if each.process is not None)
    return frozenset(owners[port] for port, name in holders if port in owners and owners[port] != name)
