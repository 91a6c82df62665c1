"""Chooses the host on which each floating member runs.

A floating agent has `count` members, numbered from 1, and each runs on one of several hosts. A member stays where it is
as long as its host is online, and moves only to a host whose configuration has it. A new member may be placed on any
host, because a new configuration reaches the hosts one after the other.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from collections.abc import Set as AbstractSet

from quaestor_actors.core.spec import Floating, Slot


def place_members(
    agents: Iterable[Floating],
    hosts: AbstractSet[str],
    order: Iterable[str],
    current_placement: Mapping[Slot, str | None],
    eligible_hosts: Mapping[Slot, AbstractSet[str]] | None = None,
    *,
    avoided_hosts: AbstractSet[str] = frozenset(),
) -> dict[Slot, str]:
    """Choose a host for each floating member, leaving out the members for which there is none.

    Args:
        hosts: The hosts that are online.
        order: All hosts in the order of the configuration. Of two equally good hosts, the first one is chosen.
        current_placement: The current placement; None: the member has to move.
        eligible_hosts: For each member, the hosts whose configuration has it; None: all have all.
        avoided_hosts: The hosts that get a member only if no other one has it.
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
    load = Counter(placed.values())
    for agent in agents:
        members = Counter(placed[slot] for slot in agent.slots if slot in placed)
        for slot in agent.slots:
            eligible = hosts if eligible_hosts is None else eligible_hosts[slot]
            candidates = [host for host in known if host in eligible or slot not in current_placement]
            if eligible - avoided_hosts:
                candidates = [host for host in candidates if host not in avoided_hosts]
            if slot not in placed and candidates:
                best = placed[slot] = _choose_host(agent, candidates, eligible, members, load)
                members[best] += 1
                load[best] += 1
    return placed


def _choose_host(
    agent: Floating, hosts: list[str], eligible: AbstractSet[str], members: Counter[str], load: Counter[str]
) -> str:
    """Return the best host, given each host's number of this agent's `members`, and of all: its `load`."""

    def rank_host(host: str) -> tuple[int, int, bool, int, int]:
        return (
            members[host] if agent.spread else 0,
            _rank_preference(agent, host),
            host not in eligible,
            load[host],
            hosts.index(host),
        )

    return min(hosts, key=rank_host)


def plan_rebalance(
    agents: Sequence[Floating], placement: Mapping[Slot, str], eligible_hosts: Mapping[Slot, Sequence[str]]
) -> dict[Slot, str]:
    """Return the moves after which no member would get a better host if it were placed anew.

    No host both loses and gets a member of the same agent, unless the hosts' configurations differ.

    `placement` has the members that may move, and `eligible_hosts` the hosts that can run each of them, in the order of
    the configuration.
    """
    placed = dict(placement)
    while (move := _find_best_move(agents, placed, eligible_hosts)) is not None:
        slot, host = move
        source = placed[slot]
        # Rather than two members of an agent that follow each other, one goes the whole way.
        moved = [each for each in placed if each.agent == slot.agent and placed[each] != placement[each]]
        slot = next((each for each in moved if placed[each] == source and host in eligible_hosts[each]), slot)
        back = next((each for each in moved if placement[each] == host and placed[each] in eligible_hosts[slot]), slot)
        placed[slot], placed[back] = placed[back], host
    return {slot: host for slot, host in placed.items() if host != placement[slot]}


def _find_best_move(
    agents: Sequence[Floating], placed: Mapping[Slot, str], eligible_hosts: Mapping[Slot, Sequence[str]]
) -> tuple[Slot, str] | None:
    """Return the move that gains most: first by `spread`, then by `prefer`, then by the hosts' numbers of members."""
    best, best_change, load = None, (0, 0, 0), Counter(placed.values())
    for agent in agents:
        own = {slot: placed[slot] for slot in agent.slots if slot in placed}
        members = Counter(own.values())
        for slot, source in own.items():
            for host in eligible_hosts[slot]:
                change = (
                    members[host] + 1 - members[source] if agent.spread else 0,
                    _rank_preference(agent, host) - _rank_preference(agent, source),
                    load[host] + 1 - load[source],
                )
                if change < best_change:
                    best, best_change = (slot, host), change
    return best


def _rank_preference(agent: Floating, host: str) -> int:
    return agent.prefer.index(host) if host in agent.prefer else len(agent.prefer)
