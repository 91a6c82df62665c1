"""The metrics of groups, from what the peers daemon shows."""

from __future__ import annotations

from typing import Any

from quaestor_actors.core.metrics.exposition import render_metrics
from quaestor_actors.core.metrics.groups import build_group_metric_families


def peer(identifier: str, role: str, *, is_here: bool = True) -> dict[str, Any]:
    return {"identifier": identifier, "role": role, "is_here": is_here}


def store(*peers: dict[str, Any], group: str = "shop", changes: int = 1, **fields: Any) -> dict[str, Any]:
    groups = [{"group": group, "leader_changes": changes, "peers": list(peers)}]
    return {"etcd": "a1:2379", "is_own": False, "renewal_s": 0.002, "trouble": None, "groups": groups, **fields}


def lines(*stores: dict[str, Any]) -> set[str]:
    text = render_metrics(build_group_metric_families({"stores": list(stores)}))
    return {line.removeprefix("quaestor_peer_") for line in text.splitlines() if not line.startswith("#")}


def test__members_of_this_host__have_series_of_their_own() -> None:
    assert lines(store(peer("a", "leads"), peer("b", "follows"), peer("c", "standby", is_here=False))) == {
        'leads{group="shop",member="a"} 1',
        'leads{group="shop",member="b"} 0',
        'members{group="shop"} 3',
        'leader_changes_total{group="shop"} 1',
        'lease_renewal_seconds{etcd="a1:2379"} 0.002',
        'etcd_answers{etcd="a1:2379"} 1',
    }


def test__group_without_members_here__is_that_of_other_hosts() -> None:
    elsewhere = store(peer("a", "leads", is_here=False), is_own=True, trouble="no connection")
    assert lines(elsewhere) == {'lease_renewal_seconds{etcd="own"} 0.002', 'etcd_answers{etcd="own"} 0'}


def test__group_without_a_leader__has_no_series_for_one() -> None:
    assert not any(line.startswith("leads") for line in lines(store(peer("a", "member"))))


def test__group_whose_members_have_different_leases__has_each_series_once() -> None:
    first = store(peer("a", "leads"), peer("b", "follows", is_here=False), changes=3)
    second = store(peer("a", "leads", is_here=False), peer("b", "follows"), changes=2)
    assert lines(first, second) == {
        'leads{group="shop",member="a"} 1',
        'leads{group="shop",member="b"} 0',
        'members{group="shop"} 2',
        'leader_changes_total{group="shop"} 3',
        'lease_renewal_seconds{etcd="a1:2379"} 0.002',
        'etcd_answers{etcd="a1:2379"} 1',
    }


def test__the_daemons_own_etcd__shows_its_space() -> None:
    found = lines(store(is_own=True, space={"size_bytes": 9, "used_bytes": 8, "quota_bytes": 10, "has_alarm": False}))
    assert {'etcd_used_bytes{etcd="own"} 8', 'etcd_space_low{etcd="own"} 1'} <= found


def test__messages_and_changes_of_states__are_counted_by_group() -> None:
    found = store(peer("a", "member"))
    found["groups"][0] |= {"messages": 7, "messages_failed": 0, "state_changes": 3}
    counted = {'messages_total{group="shop"} 7', 'messages_failed_total{group="shop"} 0'}
    assert counted | {'state_changes_total{group="shop"} 3'} <= lines(found)


def test__etcd_of_several_hosts__shows_which_of_the_others_answers() -> None:
    states = {"10.0.0.1:7170": "serves", "10.0.0.2:7170": "waits", "10.0.0.3:7170": "lost", "10.0.0.4:7170": None}
    hosts = [{"address": each, "is_here": each == "10.0.0.1:7170", "state": state} for each, state in states.items()]
    assert lines(store(peer("a", "member"), is_own=True, hosts=hosts)) == {
        'members{group="shop"} 1',
        'leader_changes_total{group="shop"} 1',
        'lease_renewal_seconds{etcd="10.0.0.1:7170"} 0.002',
        'etcd_answers{etcd="10.0.0.1:7170"} 1',
        'host_answers{host="10.0.0.2:7170"} 1',
        'host_answers{host="10.0.0.3:7170"} 0',
    }
