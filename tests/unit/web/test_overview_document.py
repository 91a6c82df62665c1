"""The overview of a cluster, and its changes."""

from __future__ import annotations

import json
from dataclasses import replace
from typing import Any

import jsonschema
from testbed.cluster import ROOT

from quaestor_actors.actors.messages.observer import HostFacts, HostMeasurement, LeaderView
from quaestor_actors.actors.messages.view import ActorView, AgentView, HostView, LoadView, MemberView, TreeView
from quaestor_actors.core.access.limited_answers import TokenResponseFilter
from quaestor_actors.web.overview import HostStatusSnapshot, build_host_overview, build_overview, diff_overviews

NOW = 1_800_000_000.0
SCHEMA = json.loads((ROOT / "docs" / "reference" / "schemas" / "overview.json").read_text())
AGENTS = tuple(AgentView(agent=name, phase="running", reason="", waits_for=()) for name in ("Worker", "Mailer"))
ACTORS = tuple(
    ActorView(name=name, parent="root", state="running", reason="", since=0, pid=7, restarts=0)
    for name in ("prober", "agent/Worker", "agent/Mailer")
)


def member(name: str, port: int, **fields: Any) -> MemberView:
    usual = MemberView(
        member=name, state="serving", reason="", since=NOW, pid=port, host="h", port=port, restarts=0, incarnation=1
    )
    return replace(usual, **fields)


WORKER = member("Worker/1", 1)
MAILER = member("Mailer/1", 2)
FAILED = replace(MAILER, state="failed", pid=None, failures=1, failed_at=NOW, reason="KeyError: 'EUR'; given up")


def seen(name: str, *members: MemberView, is_current: bool = True, **parts: Any) -> HostStatusSnapshot:
    tree = TreeView(cluster="shop", actors=ACTORS, agents=AGENTS, members=members, balancer_address=None)
    state, reason = ("joined", "") if is_current else ("lost", "no longer responds")
    view = HostView(
        name=name, address="", state=state, since=NOW, reason=reason, tree=tree, tree_at=NOW, is_current=is_current
    )
    return HostStatusSnapshot(view=view, **parts)


def measured(at: float, started: int | None) -> HostMeasurement:
    load = LoadView(
        service="Greeter",
        scope="prod",
        address="h:1",
        standing="offered",
        load=0.25,
        started_requests=started,
        weight=4,
    )
    members = (("Worker/1", 1.5, 1000), ("Mailer/1", 0.0, 2000))
    return HostMeasurement(at=at, members=members, loads=(load,), cpu_percent=1.0, memory_percent=2.0)


def overview(*hosts: HostStatusSnapshot) -> Any:
    found = build_overview([build_host_overview(each, NOW) for each in hosts], NOW)
    jsonschema.validate({"schemaVersion": 1, "is_whole": True, "now": "", "utc_offset_s": 0, **found}, SCHEMA)
    return found


def test__ejected_member__is_a_problem_and_has_its_errors_beside_its_usage_and_location() -> None:
    measurement, reason = measured(1.0, 0), "9 of 9 calls failed, and 0 of 30 on other members"
    load = replace(measurement.loads[0], error_rate=0.98765, ejected_at=NOW, ejection=reason)
    found = overview(seen("", WORKER, MAILER, measurement=replace(measurement, loads=(load,))))
    (problem,) = found["problems"]
    assert (problem["severity"], problem["members"], problem["why"]) == ("error", ["Worker/1"], reason)
    for entry in (found["usage"]["Worker/1"], found["locations"]["prod/Greeter at h:1"]):
        assert (entry["error_rate"], entry["ejection"], bool(entry["ejected_at"])) == (0.988, reason, True)
    assert (found["members"]["Worker/1"]["state"], found["usage"]["Mailer/1"]["error_rate"]) == ("serving", None)


def test__problems__have_a_lost_host_first_and_warnings_last() -> None:
    found = overview(
        seen("a1", WORKER, FAILED, facts=HostFacts(warnings=("the disk is full",))),
        seen("a2", WORKER, FAILED, is_current=False),
    )
    host, failed, disk = found["problems"]
    assert (host["title"], host["members"], host["is_host"]) == ("host a2 is lost", [], True)
    assert (failed["members"], failed["why"], failed["is_given_up"]) == (["Mailer/1@a1"], "KeyError: 'EUR'", True)
    assert (disk["severity"], disk["title"]) == ("warning", "a1: the disk is full")
    assert [each["state"] for each in found["members"].values()] == ["serving", "failed", "unknown", "unknown"]
    assert (found["actors"]["prober@a2"]["state"], found["agents"]["Worker@a2"]["phase"]) == ("unknown", "unknown")


def test__requests_a_second__follow_from_two_measurements_of_one_process() -> None:
    def rate(before: int | None, after: int | None) -> float | None:
        host = seen("", WORKER, previous_measurement=measured(10, before), measurement=measured(12, after))
        return overview(host)["locations"]["prod/Greeter at h:1"]["requests_per_s"]

    assert [rate(100, 125), rate(100, 100), rate(100, 3), rate(None, None)] == [12.5, 0, None, None]


def test__difference__has_changed_entries_and_none_for_removed_ones() -> None:
    before = overview(seen("", WORKER, MAILER))
    assert diff_overviews(before, overview(seen("", WORKER, MAILER))) == {}
    after = overview(seen("", replace(WORKER, restarts=1)))
    assert diff_overviews(before, after) == {"members": {"Worker/1": after["members"]["Worker/1"], "Mailer/1": None}}


def test__part_that_builds_on_the_last_one__equals_a_new_one() -> None:
    hosts = [
        seen("a1", WORKER, MAILER, measurement=(first := measured(1, 1))),
        seen("a1", WORKER, FAILED, measurement=first),
        seen("a1", WORKER, FAILED, is_current=False),
        replace(hung := seen("a1", WORKER, is_current=False), view=replace(hung.view, state="joined")),
        seen("a1", FAILED, WORKER, measurement=measured(3, 9)),
    ]
    part = None
    for each in hosts:
        part = build_host_overview(each, NOW, part)
        assert part == build_host_overview(each, NOW)


def test__token_for_an_agent__sees_nothing_of_others() -> None:
    group = LeaderView(group="mail", members=("Mailer/1",), leader="Mailer/1", pid=2, since=NOW, why="")
    around = HostFacts(warnings=("Mailer has a fault",), groups=(group,))
    whole = overview(seen("a1", WORKER, FAILED, measurement=measured(1, 1), facts=around))
    limited = TokenResponseFilter(["worker"], lambda: frozenset({"Worker", "Mailer"}))
    found, emptied = limited.apply("overview", [whole, diff_overviews(whole, overview(seen("a1")))])
    assert emptied["members"] == {"Worker/1@a1": None}
    assert emptied["locations"] == dict.fromkeys(found["locations"])
    assert [list(found[table]) for table in ("members", "usage")] == [["Worker/1@a1"]] * 2
    assert len(found["locations"]) == 1
    assert (list(found["actors"]), list(found["agents"])) == (["agent/Worker@a1"], ["Worker@a1"])
    assert "Mailer" not in json.dumps(found)


def test__group__is_there_once_for_hosts_that_share_it() -> None:
    shared = LeaderView(group="mail", members=("x", "y"), leader="y", pid=None, since=NOW, why="")
    views = {"a1": shared, "a2": replace(shared, pid=2), "a3": replace(shared, members=("z",), leader="z")}
    found = overview(*(seen(name, MAILER, facts=HostFacts(groups=(each,))) for name, each in views.items()))
    assert [(each["leader"], each["member"]) for each in found["groups"]] == [("y", "Mailer/1@a2"), ("z", None)]
