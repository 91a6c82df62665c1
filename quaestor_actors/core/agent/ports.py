"""Finds members that cannot start yet, because another member still has their fixed port."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from quaestor_actors.core.member.state import SupervisedMember, strip_successor_suffix


def find_members_with_occupied_port(
    ports: Mapping[str, int], all_processes: Sequence[SupervisedMember], previous_ports: Mapping[str, int]
) -> frozenset[str]:
    """Return the members that cannot start because another member uses, or is about to use, their port.

    Args:
        ports: the configured port of each member.
        all_processes: all members and their second processes.
        previous_ports: the ports of the members that start with the last good specification.
    """
    owners = {port: name for name, port in ports.items()}
    holders = [
        (each.port, strip_successor_suffix(each.member_id)) for each in all_processes if each.process is not None
    ]
    holders += [(previous_ports.get(each.member_id), each.member_id) for each in all_processes if each.should_run]
    return frozenset(owners[port] for port, name in holders if port in owners and owners[port] != name)
