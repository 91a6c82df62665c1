"""The lines about differences between the hosts of a cluster."""

from __future__ import annotations

from dataclasses import replace

import pytest

from quaestor_actors.actors.messages.view import CoordinationView, HostView, TreeView
from quaestor_actors.core.spec import Slot
from quaestor_actors.operations.views.status import describe_differences
from quaestor_actors.operations.waiting.drain_rules import HostsSnapshot
from quaestor_actors.web.overview import HostStatusSnapshot, build_host_overview, build_overview

REMEDY = "run `quaestor apply --hosts all --carry` on"


def host(name: str, configuration: str = "c1", version: str = "0.1.0", *scaled: str) -> HostView:
    tree = TreeView(
        cluster="shop",
        actors=(),
        agents=(),
        members=(),
        balancer_address=None,
        configuration=configuration.rpartition("@")[2],
        release=configuration,
        version=version,
        scaled=scaled,
    )
    return HostView(name=name, address="", state="joined", since=0.0, reason="", tree=tree, is_current=True)


@pytest.mark.parametrize(
    ("hosts", "lines"),
    [
        ([], ()),
        ([host("a1"), host("a2"), host("a3")], ()),
        (
            [host("a1", "c2"), host("a2"), host("a3")],
            (f"a1 runs another release than a2, a3: c2, not c1; {REMEDY} a2",),
        ),
        (
            [host("a1", "v2@c1"), host("a2", "v1@c1")],
            (f"a2 runs another release than a1: v1@c1, not v2@c1; {REMEDY} a1",),
        ),
        (
            [host("a1"), host("a2", "c1", "0.2.0"), host("a3")],
            ("a1 and a3 run quaestor 0.1.0; a2 runs quaestor 0.2.0",),
        ),
        (
            [host("a1"), host("a2", "c1", "0.1.0", "Cron", "Worker")],
            ("a2: the number of members of Cron and Worker was set by `quaestor scale`",),
        ),
        # An older version does not report its configuration.
        ([host("a1"), host("a2", "", ""), host("a3")], ()),
        # Another line is about a host that does not answer.
        ([host("a1"), replace(host("a2", "c2"), is_current=False)], ()),
        ([host("a1"), replace(host("a2"), tree=None)], ()),
    ],
)
def test__difference_lines(hosts: list[HostView], lines: tuple[str, ...]) -> None:
    assert describe_differences(hosts) == lines


def test__another_release__is_an_error_on_the_page() -> None:
    parts = [build_host_overview(HostStatusSnapshot(view=each), 0.0) for each in (host("a1"), host("a2", "c2"))]
    assert [(each["severity"], each["cluster_host"]) for each in build_overview(parts, 0.0)["problems"]] == [
        ("error", "a2")
    ]


@pytest.mark.parametrize(("online", "eligible"), [(("a1", "a2"), ["a1"]), (("a2",), ["a2"])])
def test__host_with_another_release__is_the_last_choice_of_drain_and_rebalance(online, eligible) -> None:
    known = CoordinationView(host="a1", coordinator="a1", hosts=online, places=(), since=0.0, trouble="")
    views = {
        each.name: replace(each, tree=replace(each.tree, floating=("Mail/1",), coordination=known))
        for each in (host("a1"), host("a2", "c2"))
    }
    assert HostsSnapshot(host="a1", views=views, agents={}).list_eligible(Slot("Mail", 1)) == eligible
