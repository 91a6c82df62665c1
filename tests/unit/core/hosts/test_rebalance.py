"""The moves of `quaestor hosts rebalance`."""

from __future__ import annotations

from collections import Counter
from itertools import product

import pytest

from quaestor_actors.core.hosts.placement import plan_rebalance
from quaestor_actors.core.spec import Floating

HOSTS = "abc"


def rebalance(agents: list[Floating], places: str, hosts: str = HOSTS) -> str:
    """Return the host of each member after the moves. A host's name is one letter."""
    placement = dict(zip((slot for agent in agents for slot in agent.slots), places, strict=True))
    return "".join((placement | plan_rebalance(agents, placement, dict.fromkeys(placement, hosts))).values())


@pytest.mark.parametrize(
    ("agent", "before", "after"),
    [
        (Floating(agent="A", count=2), "cb", "cb"),
        (Floating(agent="A", count=2, prefer=("c",)), "cc", "ac"),
        (Floating(agent="A", count=2, prefer=("c",), spread=False), "ab", "cc"),
        (Floating(agent="A", count=2, prefer=("c", "b")), "ba", "bc"),
    ],
)
def test__rebalance__follows_spread_and_then_prefer(agent: Floating, before: str, after: str) -> None:
    assert rebalance([agent], before) == after


def test__single_members_of_several_agents__are_spread_over_the_eligible_hosts() -> None:
    agents = [Floating(agent=name, count=1) for name in "ABC"]
    assert (rebalance(agents, "aaa"), rebalance(agents, "aaa", "ac")) == ("bca", "caa")


def test__any_placement__ends_balanced_and_no_host_both_loses_and_gets_a_member_of_an_agent() -> None:
    agents = [Floating(agent="A", count=4), Floating(agent="B", count=2, prefer=("b", "c"))]
    for before in map("".join, product(HOSTS, repeat=6)):
        after = rebalance(agents, before)
        assert (sorted(after[:4]), sorted(after[4:])) == ([*"aabc"], [*"bc"])
        for old, new in ((before[:4], after[:4]), (before[4:], after[4:])):
            assert sum(map(str.__ne__, old, new, strict=True)) == (Counter(new) - Counter(old)).total()
