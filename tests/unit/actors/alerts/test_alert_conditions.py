"""Which of several hosts reports what all of them see."""

from __future__ import annotations

from dataclasses import replace

import pytest
from support.census import find_mentions
from support.large_trees import build_large_tree

from quaestor_actors.actors.alerts.alert_conditions import (
    RECOVERY_PERIOD_S,
    SAME_INCIDENT_WINDOW_S,
    LatestClusterViews,
    drop_duplicates,
    find_cluster_conditions,
    find_lost_hosts,
    update_expected,
)
from quaestor_actors.actors.messages.view import HostView, RegistryView, TreeView
from quaestor_actors.core.alerts.incidents import AlertCondition
from quaestor_actors.core.hosts.membership import HOST_LEFT_REASON

NOW = 10_000.0
AWAY = RegistryView(store="etcd at h:2379", state="degraded", since=NOW, reason="refused", locations=0, registered=0)


def hosts(*states: str, since: float = 0.0, reason: str = "") -> dict[str, HostView]:
    """Return the hosts a1, a2 and so on, in these states."""
    names = [f"a{number}" for number in range(1, len(states) + 1)]
    return {
        name: HostView(name=name, address=f"{name}:7071", state=state, since=since, reason=reason, is_current=True)
        for name, state in zip(names, states, strict=True)
    }


def found(*states: str, own: str, known: str = "a1 a2 a3", since: float = 0.0) -> list[str]:
    """Return what a host reports of others, and with a question mark what it leaves open."""
    told = find_lost_hosts(hosts(*states, since=since), frozenset(known.split()), own=own, at=NOW)
    return [f"{each}?" if isinstance(each, str) else each.subject + "?" * bool(each.reporters) for each in told]


def test__lost_hosts__are_reported_by_the_first_that_is_there() -> None:
    assert found("lost", "here", "joined", own="a2") == ["host a1"]
    assert found("lost", "joined", "here", own="a3") == ["host a1?"]
    assert found("lost", "lost", "here", own="a3") == ["host a1", "host a2"]


def test__removed_agents_and_hosts__nothing_of_them_stays() -> None:
    views, tree = LatestClusterViews(), build_large_tree(1)
    views.set_tree(tree)
    views.set_tree(replace(tree, members=(), agents=(), actors=()))
    assert find_mentions(views, "Sleeper0") == []
    assert update_expected(hosts("here", "joined", "joined"), frozenset({"a2", "gone"})) == {"a2", "a3"}


def test__awaited_host__is_lost_only_if_it_should_be_there() -> None:
    assert found("here", "awaited", "awaited", own="a1", known="a3") == ["host a3"]


def test__host_that_is_back__is_not_well_at_once() -> None:
    assert found("here", "joined", "joined", own="a1", since=NOW - RECOVERY_PERIOD_S + 1) == ["host a2?", "host a3?"]
    assert found("here", "joined", "joined", own="a1", since=NOW - RECOVERY_PERIOD_S) == []


def test__host_that_leaves_in_order__need_not_be_there() -> None:
    there = update_expected(hosts("here", "joined", "joined"), frozenset())
    assert there == {"a2", "a3"}
    assert update_expected(hosts("here", "lost", "joined"), there) == there
    assert update_expected(hosts("here", "lost", "joined", reason=HOST_LEFT_REASON), there) == {"a3"}
    assert update_expected(hosts("here", "awaited"), there) == {"a2"}


@pytest.mark.parametrize(
    ("registry", "is_current", "is_told"),
    [
        (AWAY, True, False),
        (replace(AWAY, since=NOW - SAME_INCIDENT_WINDOW_S), True, True),
        (replace(AWAY, state="following"), True, True),
        (AWAY, False, True),
    ],
)
def test__etcd_without_an_answer__is_told_by_one_host(
    registry: RegistryView, *, is_current: bool, is_told: bool
) -> None:
    tree = TreeView(cluster="c", actors=(), agents=(), members=(), balancer_address=None, registry=registry)
    others = hosts("joined", "here")
    others["a1"] = replace(others["a1"], tree=tree, is_current=is_current)
    own = find_cluster_conditions(AWAY, None, None, at=NOW)
    told, _ = drop_duplicates(own, LatestClusterViews(hosts=others), own="a2", at=NOW)
    assert isinstance(told, AlertCondition) is is_told
