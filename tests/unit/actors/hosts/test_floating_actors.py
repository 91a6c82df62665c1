"""Floating members with messages that come late or twice, and what the actors keep of a removed agent."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

import pytest
from support.census import find_mentions
from support.simple_tree import SimpleTree, agent

from quaestor_actors.core.hosts import cluster_keys
from quaestor_actors.core.hosts.grants import FloatingMemberGrant, RunningMembersChanged
from quaestor_actors.core.spec import AgentSpec, Floating, HostSpec, JobSpec, Slot, StoreSpec
from quaestor_actors.core.store import KeyValue

Start = Callable[..., SimpleTree]

HOSTS = (HostSpec(name="a1", address="10.0.0.1"), HostSpec(name="a2", address="10.0.0.2"))
STORE = StoreSpec(endpoints=(("etcd", 2379),), lease_ttl_s=10.0)
ONE, TWO = Slot("Cron", 1), Slot("Cron", 2)


def floating(count: int = 2) -> AgentSpec:
    return agent("Cron", count=count, floating=Floating(agent="Cron", count=count), numbers=())


@pytest.fixture
def begin(start: Start) -> Start:
    """Return a function that starts one host of two, with a floating agent and another one."""

    def begun(*, seed: int = 0, count: int = 2) -> SimpleTree:
        pinned = agent("Worker", count=1, first_port=6001)
        tree = start(floating(count), pinned, seed=seed, hosts=HOSTS, host="a1", stores=(STORE,))
        tree.pass_time(2.0)
        return tree

    return begun


def keys(tree: SimpleTree) -> dict[str, KeyValue]:
    listing = tree.world.loop.run_until_complete(tree.world.store.range(cluster_keys.build_cluster_prefix("hello")))
    return {entry.key: entry for entry in listing.entries}


def claims(tree: SimpleTree) -> dict[Slot, int]:
    """Return the claims with their fencing tokens."""
    found = ((cluster_keys.parse_claim_key("hello", key), entry) for key, entry in keys(tree).items())
    return {slot: entry.create_revision for slot, entry in found if slot is not None}


def check(tree: SimpleTree) -> None:
    """Check that all members run here under claims."""
    assert tree.states == {"Cron/1": "serving", "Cron/2": "serving", "Worker/1": "serving"}
    assert claims(tree).keys() == {ONE, TWO}
    view = tree.status().coordination
    assert view is not None
    assert (view.coordinator, view.hosts, view.trouble) == ("a1", ("a1",), "")
    assert [(place.member, place.host, place.claimed_by) for place in view.places] == [
        ("Cron/1", "a1", "a1"),
        ("Cron/2", "a1", "a1"),
    ]


@pytest.mark.parametrize("job", [None, JobSpec(schedule="* * * * * *")], ids=["service", "job"])
def test__removed_floating_agent__no_actor_keeps_anything_of_it(begin: Start, job: JobSpec | None) -> None:
    tree = begin()
    before = tree.spec
    gone = agent("Gone", count=1, first_port=7001, floating=Floating(agent="Gone", count=1), numbers=(), job=job)
    tree.reload(replace(before, agents=(*before.agents, gone)))
    tree.pass_time(3.0)
    assert find_mentions(tree.actors["coordinator"], "Gone")
    tree.reload(before)
    if job is not None:
        # A removed job finishes its run.
        tree.processes.exit(tree.member("Gone/1"))
    tree.pass_time(62.0)
    kept = [found for actor in tree.actors.values() for found in find_mentions(actor, "Gone")]
    # The agreement in etcd names it, so that a host with an old configuration does not bring it back.
    kept = [each for each in kept if '"dropped":[["Gone",1]]' not in each]
    assert not kept, "\n".join(kept)


def test__late_grant_of_a_dead_coordinator__is_ignored(begin: Start) -> None:
    tree = begin()
    tree.send(tree.root, FloatingMemberGrant(number=1, token_by_member={}))
    tree.pass_time(5.0)
    check(tree)
    assert len(tree.spawned) == 3


def test__late_message_of_the_root__is_corrected_by_the_next_one(begin: Start) -> None:
    tree = begin()
    tree.fates[RunningMembersChanged] = "doubled"
    tree.processes.exit(tree.member("Cron/1"))
    tree.pass_time(5.0)
    check(tree)
