"""The status of hosts that agree through a store where floating members run, and their coordinator."""

from __future__ import annotations

import json
from dataclasses import replace
from typing import Any

import jsonschema
import pytest
from support.listings import NOW, ON_HOSTS, SHOWN, host
from testbed.cluster import ROOT

from quaestor_actors.actors.messages.view import CoordinationView, HostView, PlaceView, RegistryView
from quaestor_actors.operations.views.hosts import build_hosts_listing
from quaestor_actors.operations.views.listing import OutputFormat, render_listing
from quaestor_actors.operations.views.status import ClusterStatus, build_status_listing, find_coordinator

VIEW = CoordinationView(
    host="a1",
    coordinator="a2",
    hosts=("a1", "a2"),
    places=(
        PlaceView(member="Cron/1", host="a1", claimed_by="a1"),
        PlaceView(member="Cron/2", host="a2", claimed_by=""),
    ),
    since=NOW,
    trouble="no connection to 10.0.0.7:2379",
)


def status(view: CoordinationView | None, form: OutputFormat) -> str:
    shown = replace(SHOWN, tree=replace(SHOWN.tree, coordination=view))
    return render_listing(build_status_listing(shown), form, width=160)


def test__single_host__status_has_no_coordination() -> None:
    assert "coordination" not in json.loads(status(None, OutputFormat.JSON))


def test__coordination__document_matches_its_schema() -> None:
    document = json.loads(status(VIEW, OutputFormat.JSON))
    schema: dict[str, Any] = json.loads((ROOT / "docs" / "reference" / "schemas" / "status.json").read_text())
    schema["properties"]["coordination"]["additionalProperties"] = False
    jsonschema.validate(document, schema)
    assert document["coordination"]["coordinator"] == "a2"
    assert document["coordination"]["places"][0] == {"member": "Cron/1", "host": "a1", "claimed_by": "a1"}


def test__store_trouble_and_unclaimed_members__are_in_the_summary() -> None:
    head = status(VIEW, OutputFormat.TABLE)
    assert "hosts: no connection to 10.0.0.7:2379; floating members here end when this host's lease expires" in head
    assert "Cron/2 is assigned to a2, which has not claimed it yet" in head
    assert "Cron/1 is to run" not in head


def test__host_without_a_role_and_members_that_a_newer_configuration_lacks__are_in_the_summary() -> None:
    head = status(replace(VIEW, unlisted=("a3",), withheld=("Purge/1",)), OutputFormat.TABLE)
    assert "host a3 does not coordinate, and gets no floating members" in head
    assert "Purge/1: not run: in the configuration of a1, but not in a newer one" in head


def host_with_cron(name: str, *, answered_at: float | None = None, has_cron: bool = True) -> HostView:
    """Return a host with Web/1 and the floating Cron/1. It is lost if the time of its last answer is given."""
    serving = next(each for each in SHOWN.tree.members if each.state == "serving")
    members = tuple(replace(serving, member=each) for each in (["Web/1", "Cron/1"] if has_cron else ["Web/1"]))
    view = host(name, "joined", tree=replace(SHOWN.tree, members=members, floating=("Cron/1",)))
    if answered_at is None:
        return replace(view, is_current=True, tree_at=NOW)
    return replace(view, state="lost", is_current=False, tree_at=answered_at)


@pytest.mark.parametrize(
    ("second", "cron_host", "headline"),
    [
        (host_with_cron("a2"), "a2", "3/4 members serving, 1 unknown"),
        (host_with_cron("a2", has_cron=False), "a3", "2/4 members serving, 2 unknown"),
        (host_with_cron("a2", answered_at=NOW - 5), "a2", "1/4 members serving, 3 unknown"),
    ],
    ids=["taken over", "not yet taken over", "the next host is lost too"],
)
def test__floating_member_of_a_lost_host__counts_once(second: HostView, cron_host: str, headline: str) -> None:
    hosts = (host_with_cron("a1", has_cron=False), second, host_with_cron("a3", answered_at=NOW - 60))
    listing = build_status_listing(replace(ON_HOSTS, own_host="a1", hosts=hosts))
    assert headline in listing.header_lines[0]
    members = json.loads(render_listing(listing, OutputFormat.JSON, width=160))["members"]
    assert [(each["member"], each["cluster_host"]) for each in members] == [
        ("Cron/1", cron_host),
        *(("Web/1", each.name) for each in hosts),
    ]


def two_hosts() -> ClusterStatus:
    """Return two hosts; the host that is asked cannot use the store."""
    cut_off = replace(VIEW, host="a2", coordinator="a3", places=())
    able = replace(VIEW, trouble="")
    hosts = (
        host("a1", "joined", tree=replace(SHOWN.tree, coordination=able)),
        host("a2", "here", tree=replace(SHOWN.tree, coordination=cut_off)),
    )
    return replace(ON_HOSTS, hosts=hosts)


def test__several_hosts__coordination_comes_from_a_host_that_can_use_the_store() -> None:
    head = render_listing(build_status_listing(two_hosts()), OutputFormat.TABLE, width=200)
    assert "2/2 hosts answer, a2 coordinates" in head
    assert "a2: hosts: no connection to 10.0.0.7:2379; floating members here end when" in head
    assert head.count("Cron/2 is assigned to a2, which has not claimed it yet") == 1
    document = json.loads(render_listing(build_status_listing(two_hosts()), OutputFormat.JSON))
    jsonschema.validate(document, json.loads((ROOT / "docs" / "reference" / "schemas" / "status.json").read_text()))
    assert (document["coordinator"], document["coordination"]["host"]) == ("a2", "a1")


def test__hosts__names_the_coordinator() -> None:
    document = json.loads(render_listing(build_hosts_listing(two_hosts()), OutputFormat.JSON))
    assert document["coordinator"] == "a2"
    assert [each["coordinates"] for each in document["hosts"]] == [False, True]


IN_ETCD = RegistryView(
    store="etcd at 10.0.0.7:2379", state="following", since=NOW, reason="", locations=0, registered=0
)


def coordinated(name: str, coordinator: str, trouble: str = "") -> HostView:
    view = CoordinationView(host=name, coordinator=coordinator, hosts=(), places=(), since=NOW, trouble=trouble)
    return host(name, "joined", tree=replace(SHOWN.tree, registry=IN_ETCD, coordination=view))


@pytest.mark.parametrize(
    ("hosts", "expected"),
    [
        ((coordinated("a1", "a3"), coordinated("a2", "a2")), "a2"),
        ((coordinated("a1", "a3"), coordinated("a2", "a2", trouble="no connection")), "a3"),
        ((coordinated("a1", ""), coordinated("a2", "")), None),
        ((replace(coordinated("a1", "a1"), is_current=False), coordinated("a2", "a2")), "a2"),
    ],
)
def test__coordinator__comes_from_a_host_that_can_use_the_store(
    hosts: tuple[HostView, ...], expected: str | None
) -> None:
    assert find_coordinator(replace(ON_HOSTS, hosts=hosts)) == expected


def test__coordinator__without_a_store__is_the_first_host() -> None:
    in_memory = replace(IN_ETCD, store="memory")
    assert find_coordinator(replace(ON_HOSTS, tree=replace(SHOWN.tree, registry=in_memory))) == "a1"
    assert find_coordinator(replace(ON_HOSTS, tree=replace(SHOWN.tree, registry=IN_ETCD))) is None


def test__hosts__a_step_that_is_done__is_not_counted() -> None:
    view = host_with_cron("a1")
    web, cron = view.tree.members
    tree = replace(view.tree, members=(web, replace(cron, state="stopped", completed=True)))
    (row,) = build_hosts_listing(replace(ON_HOSTS, hosts=(replace(view, tree=tree),))).rows
    assert (row.serving, row.members) == (1, 1)
