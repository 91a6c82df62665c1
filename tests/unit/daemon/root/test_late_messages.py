"""Messages between actors that come late, twice or never, or that are not needed."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

import pytest
from support.simple_tree import SimpleTree, agent

from quaestor_actors.actors.messages.agent import AgentChanged, ConfigureAgent, MemberCommand
from quaestor_actors.actors.messages.launcher import TreeChanged
from quaestor_actors.actors.messages.prober import HealthUpdate
from quaestor_actors.actors.messages.registry import AnnounceRegistrations, DeregisterLocations, RegisterLocations
from quaestor_actors.core.member.state import Health
from quaestor_actors.core.spec import RecyclingSpec

Start = Callable[..., SimpleTree]


def test__repeated_health_news__changes_nothing(start: Start) -> None:
    tree = start(agent())
    tree.fates[HealthUpdate] = "doubled"
    tree.world.healths[tree.member("Worker/1").start_ticks] = Health.UNREACHABLE
    tree.settle()
    assert tree.shown("Worker/1").state == "degraded"
    assert sorted(tree.discoverable) == [5002]


def test__first_health_news_lost__the_member_restarts_at_its_deadline(start: Start) -> None:
    tree = start(agent(count=1, startup_deadline_s=8.0), fates={HealthUpdate: "lost"})
    tree.pass_time(7.875)
    assert tree.shown("Worker/1").state == "starting"
    tree.pass_time(5.0)
    assert tree.shown("Worker/1").state == "serving"
    assert len(tree.spawned) == 2


def test__late_report_of_a_dead_supervisor__does_not_replace_that_of_its_successor(start: Start) -> None:
    tree = start(agent(count=1))
    tree.fates[AgentChanged] = "held"
    tree.processes.crash(tree.member("Worker/1"))
    tree.settle()
    tree.kill("agent/Worker")
    tree.pass_time(1.0)
    said = tree.status().members
    tree.release_held()
    tree.settle()
    assert [replace(each, since=0.0) for each in tree.status().members] == [replace(each, since=0.0) for each in said]


@pytest.mark.parametrize("kind", [RegisterLocations, DeregisterLocations, AnnounceRegistrations])
def test__late_registration_of_a_dead_supervisor__is_ignored(start: Start, kind: type) -> None:
    tree = start(agent())
    victim = tree.member("Worker/1")
    if kind is AnnounceRegistrations:
        tree.kill("registry")
    tree.fates[kind] = "held"
    tree.processes.exit(victim)
    tree.settle()
    assert kind not in tree.fates
    # An exception ends the supervisor alone. A signal would also end the registry, which runs in the same process.
    tree.send(tree.address_of("agent/Worker"), ConfigureAgent(plan=None))
    tree.pass_time(3.0)
    if kind is RegisterLocations:
        tree.command(MemberCommand.STOP, "Worker/1")
    before = tree.discoverable
    tree.release_held()
    tree.pass_time(1.0)
    assert tree.discoverable == before
    assert sorted(before) == ([5002] if kind is RegisterLocations else [5001, 5002])


def test__late_health_news_of_a_dead_prober__is_ignored(start: Start) -> None:
    tree = start(agent(count=1))
    tree.fates[HealthUpdate] = "held"
    tree.world.healths[tree.member("Worker/1").start_ticks] = Health.NOT_SERVING
    tree.settle()
    tree.world.healths.clear()
    tree.kill("prober")
    tree.pass_time(1.0)
    tree.release_held()
    tree.settle()
    assert not tree.member("Worker/1").signals
    assert tree.shown("Worker/1").state == "serving"


def test__no_changes__no_messages(start: Start) -> None:
    tree = start(agent(recycling=RecyclingSpec(memory_bytes=10**9)))
    tree.pass_time(60.0)
    told = [message for message in tree.heard if isinstance(message, TreeChanged)]
    tree.fates[AgentChanged] = "held"
    tree.pass_time(600.0)
    assert AgentChanged in tree.fates, "the measuring of memory alone is no news"
    assert [message for message in tree.heard if isinstance(message, TreeChanged)] == told
