"""The members of a supervisor that has not answered lately are unknown, wherever people and programs look."""

from __future__ import annotations

from dataclasses import replace

import pytest
from support.simple_alerts import Receivers
from support.simple_tree import agent, receiver

from quaestor_actors.actors.agent.supervisor import AgentSupervisor
from quaestor_actors.actors.base import TreeActor
from quaestor_actors.actors.messages.agent import ConfigureAgent
from quaestor_actors.actors.messages.launcher import TreeChanged
from quaestor_actors.actors.messages.status import StatusReply, StatusRequest
from quaestor_actors.actors.messages.view import HostView
from quaestor_actors.actors.metrics.families import BuildInfo, HostMeasurements, build_metric_families
from quaestor_actors.cli.doctor import clusters
from quaestor_actors.core.metrics.exposition import render_metrics
from quaestor_actors.core.probe import ProbeKind, ProbeSpec
from quaestor_actors.core.tree import silence
from quaestor_actors.core.tree.hang_detection import ProcessActivity
from quaestor_actors.operations.views.status import ClusterStatus, build_cluster_document, build_status_listing
from quaestor_actors.operations.waiting.blockers import find_wait_blockers
from quaestor_actors.operations.waiting.goals import WantedState
from quaestor_actors.web.overview import HostStatusSnapshot, build_host_overview, build_overview

OTHER = agent("Other", count=1, first_port=6001)
REASON = "its supervisor does not answer; was serving"


def ask_status(tree):
    """Return the status that a command gets within the second that other hosts wait for it."""
    tree.send(tree.root, StatusRequest(request_id=(request_id := f"at {tree.clock.now()}")))
    tree.pass_time(0.9)
    return next(each.tree for each in tree.heard if isinstance(each, StatusReply) and each.request_id == request_id)


def last_published(tree):
    changes = (each for each in tree.heard if isinstance(each, TreeChanged))
    return {member.member: member.state for change in changes for member in change.members}


@pytest.fixture
def silent(start):
    """Return a tree whose supervisors stopped answering 2.9 s ago, and its status."""
    tree = start(agent(), OTHER)
    tree.pass_time(1.5)
    assert set(tree.states.values()) == {"serving"}
    tree.hang(tree.process_of_actor("agents"))
    tree.processes.exit(tree.member("Worker/1"))
    tree.pass_time(2.0)
    return tree, ask_status(tree)


def test__first_status_after_the_carrier_has_hung__has_unknown_members_with_their_age(silent):
    tree, view = silent
    assert {(each.state, each.reason) for each in view.members} == {("unknown", REASON)}
    assert TreeActor.env.wall_clock() - view.members[0].since == pytest.approx(2.9)
    assert set(last_published(tree).values()) == {"unknown"}
    tree.go_on(tree.process_of_actor("agents"))
    tree.pass_time(2.0)
    assert last_published(tree) == tree.states == dict.fromkeys(("Worker/1", "Worker/2", "Other/1"), "serving")


def test__status_wait_doctor_metrics_and_page__agree(silent):
    _, view = silent
    now = TreeActor.env.wall_clock()
    status = ClusterStatus(tree=view, launcher_pid=1, now=now)
    host = HostView(name="", address="", state="here", since=now, reason="", tree=view, is_current=True)
    assert "0/3 members serving, 3 unknown" in build_status_listing(status).header_lines[0]
    assert {each["state"] for each in build_cluster_document(status)["members"]} == {"unknown"}
    for wanted in (WantedState.SERVING, WantedState.STOPPED):
        assert len(find_wait_blockers([host], (), wanted, now=now).blockers) == 3
    assert ["is unknown" in each.what for each in clusters._report_problems(status)] == [True, True]
    metrics = render_metrics(
        build_metric_families(
            view, build=BuildInfo(version="", python=""), read_counters=lambda _: [], measurements=HostMeasurements()
        )
    )
    assert 'quaestor_members{agent="Worker",state="unknown"} 2' in metrics
    assert 'quaestor_members{agent="Worker",state="serving"} 0' in metrics
    page = build_overview([build_host_overview(HostStatusSnapshot(view=host), now)], now)
    assert {each["state"] for each in page["members"].values()} == {"unknown"}
    assert {(each["severity"], each["why"]) for each in page["problems"]} == {
        ("error", "its supervisor does not answer")
    }


def test__hung_carrier_that_nobody_asks_about__is_published_and_stays_unknown_until_the_next_reports(start):
    tree = start(agent(count=1))
    tree.hang(tree.process_of_actor("agents"))
    heard = len(tree.heard)
    tree.pass_time(6.0)
    assert last_published(tree) == {"Worker/1": "unknown"}
    tree.pass_time(10.0)
    states = [member.state for each in tree.heard[heard:] if isinstance(each, TreeChanged) for member in each.members]
    assert (states[0], states[-1], states.count("unknown")) == ("unknown", "serving", 1)


def test__carrier_that_works__has_more_time(start, monkeypatch):
    tree = start(agent(count=1))
    tree.pass_time(1.5)
    tree.hang(tree.process_of_actor("agents"))
    working = ProcessActivity(cpu_s=1.0, is_waiting_for_cpu_or_disk=True)
    monkeypatch.setattr(TreeActor, "env", replace(TreeActor.env, read_activity=lambda _: working))
    assert ask_status(tree).members[0].state == "serving"
    tree.pass_time(silence.BUSY_CARRIER_PING_TIMEOUT_S)
    assert ask_status(tree).members[0].state == "unknown"


def test__carrier_that_is_replaced_at_once__makes_nothing_unknown(start):
    tree = start(agent())
    tree.kill("agents")
    tree.pass_time(10.0)
    assert "unknown" not in {
        member.state for each in tree.heard if isinstance(each, TreeChanged) for member in each.members
    }


def test__supervisor_that_keeps_crashing__is_an_incident_of_its_agent_alone(start, monkeypatch):
    tree = start(agent(count=1), OTHER, notify=(receiver(),))
    people = Receivers(tree.world, tree.directory / "logs")
    with monkeypatch.context() as patch:
        patch.delattr(AgentSupervisor, "_start")
        tree.send(tree.address_of("agent/Worker"), ConfigureAgent(plan=None))
        tree.pass_time(120.0)
        assert tree.states == {"Worker/1": "unknown", "Other/1": "serving"}
        (message,) = people.alerts
        assert (message["action"], message["reason"]) == ("trigger", REASON)
    tree.pass_time(120.0)
    assert people.actions == ["trigger", "resolve"]


def test__carrier_that_sleeps_between_its_steps__has_more_time(start, monkeypatch):
    tree = start(agent(count=1))
    tree.pass_time(1.5)
    tree.hang(tree.process_of_actor("agents"))
    outside = replace(
        TreeActor.env,
        read_activity=lambda _: ProcessActivity(cpu_s=tree.clock.now() / 10, is_waiting_for_cpu_or_disk=False),
    )
    monkeypatch.setattr(TreeActor, "env", outside)
    assert ask_status(tree).members[0].state == "serving"


def test__prober_that_hangs__makes_the_members_unknown_that_it_checks(start):
    tree = start(agent(count=1), replace(OTHER, probe=ProbeSpec(kind=ProbeKind.NONE)))
    tree.pass_time(1.5)
    tree.hang(tree.process_of_actor("prober"))
    tree.pass_time(1.0)
    shown = {each.member: each for each in ask_status(tree).members}
    assert shown["Worker/1"].reason == "the prober does not answer; was serving"
    assert last_published(tree) == {"Worker/1": "unknown", "Other/1": shown["Other/1"].state}
    tree.pass_time(20.0)
    assert last_published(tree) == {"Worker/1": "serving", "Other/1": "serving"}
