"""Hosts agree on silences, whatever they have missed and whatever their clocks say."""

from __future__ import annotations

from itertools import permutations

from quaestor_actors.core.alerts.silences import (
    SilenceView,
    build_next_version,
    list_silences_in_force,
    merge_silences,
)


def version(until: float, *known: SilenceView, at: float, agent: str = "Web") -> SilenceView:
    """Return what an operator sets at a time, on a host that knows these versions."""
    return build_next_version(SilenceView(agent=agent, host="", until=until, by="jo"), known, at=at)


def test__ended_silence__does_not_come_back_from_a_host_that_was_away() -> None:
    first = version(1000.0, at=100.0)
    # This host's clock is behind.
    ended = version(0.0, first, at=50.0)
    kept = merge_silences([ended], at=999.0)
    assert list_silences_in_force([first, *kept], at=999.0) == ()
    assert merge_silences([first, *kept], at=1000.0) == ()


def test__shorter_silence__replaces_a_longer_one_in_any_order() -> None:
    long, short, other = version(1000.0, at=1.0), version(20.0, at=2.0), version(500.0, at=2.0, agent="Db")
    (merged,) = {merge_silences(each, at=10.0) for each in permutations([long, short, short, other])}
    assert [(each.target, each.until) for each in merged] == [("Db", 500.0), ("Web", 20.0)]
    assert list_silences_in_force([*merge_silences(merged, at=30.0), long], at=30.0) == (other,)


def test__silence__covers_its_agent_on_its_host() -> None:
    failures = [("Web", "a1"), ("Web", "a3"), ("Db", "a3"), ("", "a3"), ("", "")]
    silences = [SilenceView(agent=agent, host=host, until=1.0, by="") for agent in ("Web", "") for host in ("a3", "")]
    assert {each.target: [int(each.covers(*failure)) for failure in failures] for each in silences} == {
        "Web@a3": [0, 1, 0, 0, 0],
        "Web": [1, 1, 0, 0, 0],
        "@a3": [0, 1, 1, 1, 0],
        "all": [1, 1, 1, 1, 1],
    }
