"""Fixed ports that pass from one member of an agent to another."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from quaestor_actors.core.member.state import Member, own_name


def find_blocked(ports: Mapping[str, int], everyone: Sequence[Member], kept: Mapping[str, int]) -> frozenset[str]:
    """Return the members whose configured port another member still has, or will start with.

    Args:
        ports: the configured port of each member.
        everyone: all members and their second processes.
        kept: the ports of the members that start with the last good specification.
    """
    owners = {port: name for name, port in ports.items()}
    holders = [(each.port, own_name(each.member_id)) for each in everyone if each.process is not None]
    holders += [(kept.get(each.member_id), each.member_id) for each in everyone if each.wanted]
    return frozenset(owners[port] for port, name in holders if port in owners and owners[port] != name)
