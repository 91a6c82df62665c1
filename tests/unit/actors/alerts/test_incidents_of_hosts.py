"""What one receiver hears from three hosts, each of which decides for itself."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from quaestor_actors.actors.alerts import alert_conditions
from quaestor_actors.actors.alerts.alert_conditions import LatestClusterViews
from quaestor_actors.actors.messages.view import AgentView, ConfigurationView, HostView, JobView, MemberView, TreeView
from quaestor_actors.core.alerts.incidents import (
    AlertCondition,
    ConditionsObserved,
    Incident,
    IncidentState,
    decide_alerts,
    rename_subjects,
)
from quaestor_actors.core.spec import IncidentKind, ReceiverSpec

NAMES = ("a1", "a2", "a3")
RECEIVER = ReceiverSpec(name="ops", program=("page",), unhealthy_s=20.0)
JOB = JobView(schedule=None, time_zone="UTC", next_at=None)
FAILURES: dict[str, dict[str, Any]] = {
    "member": {"state": "failed"},
    "agent": {"state": "failed", "phase": "gave_up"},
    "job": {"state": "stopped", "job": JOB, "failed_at": 1000.0},
}


class Hosts:
    """Three hosts that hear of each other once a second. The others miss a dead one after 10 s."""

    def __init__(self, *floating: str) -> None:
        self.now = 1000.0
        self.receiver = RECEIVER
        self.empty = TreeView(
            cluster="c", actors=(), agents=(), members=(), balancer_address=None, floating=floating, protocol=3
        )
        self.trees = dict.fromkeys(NAMES, self.empty)
        self.views = {name: LatestClusterViews() for name in NAMES}
        self.states = dict.fromkeys(NAMES, IncidentState())
        self.died_at: dict[str, float] = {}

    def place(self, host: str, *, state: str = "serving", phase: str = "running", **fields: Any) -> None:
        """Let F/1 be on this host, and on no other."""
        member = MemberView(
            member="F/1", state=state, reason="", since=self.now, pid=1, host="h", port=1, restarts=0, incarnation=1
        )
        agent = AgentView(agent="F", phase=phase, reason="", waits_for=())
        self.trees = {name: replace(tree, members=()) for name, tree in self.trees.items()}
        self.trees[host] = replace(self.empty, members=(replace(member, **fields),), agents=(agent,))

    def deploy(self, host: str, digest: str, result: str) -> None:
        """Let a host have an outcome of some files."""
        change = ConfigurationView(number=2, result=result, reason="", at=self.now, by="jo", how="", former=1)
        self.trees[host] = replace(self.trees[host], change=replace(change, digest=digest))

    def kill(self, host: str) -> None:
        """Switch a host off."""
        self.died_at[host] = self.now

    def wait(self, seconds: int, *, of: str = "") -> list[str]:
        """Return the messages of that time whose incident's name begins with `of`, as `HOST ACTION NAME`."""
        heard: list[str] = []
        for _ in range(seconds):
            self.now += 1.0
            for own in (name for name in NAMES if name not in self.died_at):
                self.states[own], alerts = decide_alerts(self.states[own], self._observe(own), self.now, self.receiver)
                heard += (f"{own} {one.action} {one.incident.name}" for one in alerts)
        return [each for each in heard if each.split(maxsplit=2)[2].startswith(of)]

    def _see(self, name: str, own: str) -> HostView:
        heard_at = self.died_at.get(name, self.now)
        state = "here" if name == own else "joined" if self.now < heard_at + 10.0 else "lost"
        since = heard_at + 10.0 if state == "lost" else 0.0
        return HostView(
            name=name, address="", state=state, since=since, reason="", tree=self.trees[name], tree_at=heard_at
        )

    def _observe(self, own: str) -> ConditionsObserved:
        views, at = self.views[own], self.now
        views.set_tree(self.trees[own])
        views.hosts = {name: self._see(name, own) for name in NAMES}
        views.update_absences(own=own, at=at)
        of_cluster = alert_conditions.find_cluster_conditions(None, views.configuration, None, at=at)
        found = [
            *alert_conditions.find_host_alert_conditions(views, host=own, at=at),
            *alert_conditions.drop_duplicates(of_cluster, views, own=own, at=at),
            *alert_conditions.find_lost_hosts(views.hosts, frozenset(NAMES), own=own, at=at),
        ]
        return ConditionsObserved(
            conditions=tuple(each for each in found if isinstance(each, AlertCondition)),
            uncertain_subjects=frozenset(each for each in found if isinstance(each, str)),
            own_host=own,
            live_hosts=frozenset(views.joined_hosts),
            observed_at=at,
        )


def test__different_changes_that_fail_on_two_hosts__are_two_incidents() -> None:
    hosts = Hosts()
    hosts.deploy("a1", "x", "rolled_back")
    assert hosts.wait(10) == ["a1 trigger the changed configuration@a1"]
    hosts.deploy("a2", "y", "rolled_back")
    assert hosts.wait(10) == ["a2 trigger the changed configuration@a2"]
    hosts.deploy("a2", "z", "good")
    assert hosts.wait(100) == ["a2 resolve the changed configuration@a2"]


@pytest.mark.parametrize("pause_s", [0, 30])
def test__same_files_that_fail_on_all_hosts__are_told_by_the_first_that_got_them(pause_s: int) -> None:
    hosts, heard = Hosts(), []
    for name in reversed(NAMES):
        hosts.deploy(name, "x", "rolled_back")
        heard += hosts.wait(pause_s)
    first = "a3" if pause_s else "a1"
    assert heard + hosts.wait(100) == [f"{first} trigger the changed configuration@{first}"]


@pytest.mark.parametrize("is_reporter_back", [False, True])
def test__lost_host__is_told_once_although_its_reporter_goes(*, is_reporter_back: bool) -> None:
    hosts = Hosts()
    hosts.kill("a3")
    assert hosts.wait(40) == ["a1 trigger host a3"]
    hosts.kill("a1")
    assert hosts.wait(100) == ["a2 trigger host a1"]
    if is_reporter_back:
        del hosts.died_at["a1"]
        assert hosts.wait(10) == ["a2 resolve host a1"]
    del hosts.died_at["a3"]
    assert hosts.wait(100, of="host a3") == [f"{'a1' if is_reporter_back else 'a2'} resolve host a3"]


def test__reporter_that_dies_just_before_its_alert__is_not_taken_to_have_sent_it() -> None:
    hosts = Hosts()
    hosts.kill("a3")
    assert hosts.wait(33) == []
    hosts.kill("a1")
    assert hosts.wait(100, of="host a3") == ["a2 trigger host a3"]


@pytest.mark.parametrize("failure", FAILURES)
@pytest.mark.parametrize("is_lost", [False, True])
def test__incident_of_a_floating_member__ends_once_on_whatever_host(failure: str, *, is_lost: bool) -> None:
    hosts, name = Hosts("F/1"), "F" if failure == "agent" else "F/1"
    hosts.place("a2", **FAILURES[failure])
    assert hosts.wait(10) == [f"a2 trigger {name}"]
    if is_lost:
        hosts.kill("a2")
        assert hosts.wait(15, of="F") == []
    # A job's record moves with it, and a service starts anew.
    hosts.place("a3", **(FAILURES[failure] if failure == "job" else {}))
    assert hosts.wait(20, of="F") == []
    if failure == "job":
        hosts.place("a3", state="stopped", job=JOB)
    assert hosts.wait(100, of="F") == [f"{'a1' if is_lost else 'a2'} resolve {name}"]


def test__floating_member_that_runs_nowhere__is_told_by_one_host() -> None:
    hosts = Hosts("F/1")
    assert hosts.wait(20) == []
    assert hosts.wait(100) == ["a1 trigger F/1"]
    hosts.place("a3")
    assert hosts.wait(100) == ["a1 resolve F/1"]


def test__incident_of_a_floating_member_from_0_2_0__goes_on_under_its_id() -> None:
    hosts, kind = Hosts("F/1"), IncidentKind.JOB_FAILED
    stages = {"F/1@a2": frozenset({"job_failed "})}
    old = Incident(name="F/1@a2", subjects=("F/1@a2",), kind=kind, since=0.0, reported_stages=stages)
    new_names = alert_conditions.map_old_subjects(LatestClusterViews(floating=("F/1",)), host="a2")
    hosts.states["a2"] = rename_subjects(IncidentState(incidents=(old,)), new_names)
    hosts.place("a2", **FAILURES["job"])
    assert hosts.wait(100) == []
    hosts.place("a2", state="stopped", job=JOB)
    assert hosts.wait(10) == ["a2 resolve F/1@a2"]


def test__repeats__come_from_one_host__and_from_the_next_if_that_dies_just_before_one() -> None:
    hosts = Hosts()
    hosts.receiver = replace(RECEIVER, repeat_s=100.0)
    hosts.kill("a3")
    assert hosts.wait(333) == ["a1 trigger host a3"] * 3
    hosts.kill("a1")
    assert hosts.wait(15, of="host a3") == ["a2 trigger host a3"]
    del hosts.died_at["a3"]
    assert hosts.wait(100, of="host a3") == ["a2 resolve host a3"]
