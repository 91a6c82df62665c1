"""Chooses the host on which each floating member runs.

A floating agent has `count` members, numbered from 1, and each runs on one of several hosts. A member stays where it is
as long as its host is online, and moves only to a host whose configuration has it. A new member may be placed on any
host, because a new configuration reaches the hosts one after the other.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping
from collections.abc import Set as AbstractSet

from quaestor_actors.core.spec import Floating, Slot


def place_members(
    agents: Iterable[Floating],
    hosts: AbstractSet[str],
    order: Iterable[str],
    current_placement: Mapping[Slot, str | None],
    eligible_hosts: Mapping[Slot, AbstractSet[str]] | None = None,
) -> dict[Slot, str]:
    """Choose a host for each floating member, leaving out the members for which there is none.

    Args:
        agents: All floating agents.
        hosts: The hosts that are online.
        order: All hosts in the order of the configuration. Of two equally good hosts, the first one is chosen.
        current_placement: The current placement; None: the member has to move.
        eligible_hosts: For each member, the hosts whose configuration has it; None: all have all.
    """
    rank = {host: number for number, host in enumerate(order)}
    known = sorted(hosts & rank.keys(), key=rank.__getitem__)
    agents = list(agents)
    placed = {
        slot: host
        for agent in agents
        for slot in agent.slots
        if (host := current_placement.get(slot)) and host in hosts
    }
    for agent in agents:
        for slot in agent.slots:
            eligible = hosts if eligible_hosts is None else eligible_hosts[slot]
            candidates = [host for host in known if host in eligible or slot not in current_placement]
            if slot not in placed and candidates:
                placed[slot] = _choose_best_host(agent, candidates, eligible, placed)
    return placed


def _choose_best_host(agent: Floating, hosts: list[str], eligible: AbstractSet[str], placed: Mapping[Slot, str]) -> str:
    members = Counter(host for slot, host in placed.items() if slot.agent == agent.agent)
    load = Counter(placed.values())
    preference = {host: number for number, host in enumerate(agent.prefer)}

    def rank_host(host: str) -> tuple[int, int, bool, int, int]:
        return (
            members[host] if agent.spread else 0,
            preference.get(host, len(preference)),
            host not in eligible,
            load[host],
            hosts.index(host),
        )

    return min(hosts, key=rank_host)
