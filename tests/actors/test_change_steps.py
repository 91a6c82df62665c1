"""The root carries out the steps of a change with real supervisors."""

from __future__ import annotations

from dataclasses import replace

import pytest
from support.simple_tree import agent
from support.tree_changes import TreeChanges

from quaestor_actors.core.probe import ProbeKind, ProbeSpec
from quaestor_actors.core.restart import RestartType
from quaestor_actors.core.spec import Condition, Floating, HostSpec, RestartSpec, StoreSpec


def migration(name, version):
    restart, probe = RestartSpec(type=RestartType.TEMPORARY), ProbeSpec(kind=ProbeKind.NONE)
    after = (("Db", Condition.SERVING),)
    return agent(name, count=1, ports=(), arguments=version, probe=probe, restart=restart, depends_on=after)


def release(version, step="Migrate"):
    web = agent("Web", count=1, ports=(), arguments=version, depends_on=((step, Condition.COMPLETED),))
    return agent("Db", count=1, arguments=version, never_run_twice=True), migration(step, version), web


def complete(tree, member):
    tree.processes.exit(tree.member(member), 0)
    tree.pass_time(1.0)


@pytest.fixture
def tree(start):
    running = start(*release("v1"))
    running.pass_time(1.0)
    complete(running, "Migrate/1")
    return running


@pytest.mark.parametrize("step", ["Migrate", "Added"])
def test__abort__lets_the_migration_finish__and_its_database_goes_back_afterwards(tree, step):
    changes = TreeChanges(tree)
    changes.begin(*release("v2", step))
    tree.pass_time(10.0)
    during = tree.pids
    changes.roll_back()
    tree.pass_time(60.0)
    assert tree.pids == during
    complete(tree, f"{step}/1")
    assert tree.states == {"Db/1": "serving", "Migrate/1": "stopped", "Web/1": "serving"}
    assert (tree.pids["Db/1"] != during["Db/1"], tree.pids["Web/1"]) == (True, during["Web/1"])


def test__next_change__waits_for_a_migration_that_it_renames(tree):
    changes = TreeChanges(tree)
    changes.begin(*release("v2"))
    tree.pass_time(10.0)
    during = tree.pids
    changes.begin(*release("v3", "Schema"))
    tree.pass_time(60.0)
    assert tree.pids == during
    complete(tree, "Migrate/1")
    tree.pass_time(10.0)
    complete(tree, "Schema/1")
    changes.commit()
    assert tree.pids.keys() == {"Db/1", "Web/1"}


def test__rename_on_a_fixed_port__stops_the_old_member_in_the_first_step(start):
    tree = start(agent("Web", count=1))
    tree.pass_time(1.0)
    changes = TreeChanges(tree)
    changes.begin(agent("Shop", count=1))
    assert tree.pids.keys() == {"Shop/1"}
    changes.roll_back()
    assert tree.states == {"Web/1": "serving"}


def test__new_floating_agent__has_a_trial_on_the_coordinator(start):
    hosts = (HostSpec(name="a1", address="10.0.0.1"), HostSpec(name="a2", address="10.0.0.2"))
    tree = start(web := agent("Web", count=1), hosts=hosts, host="a1", stores=(StoreSpec(endpoints=(("etcd", 2379),)),))
    tree.pass_time(2.0)
    changes = TreeChanges(tree)
    changes.begin(web, replace(agent("Cron", count=1, ports=()), floating=Floating(agent="Cron", count=1), numbers=()))
    assert changes.verdict is None
    tree.processes.exit(tree.member("Cron/1"), 3)
    tree.pass_time(1.0)
    assert changes.verdict.fault.startswith("Cron/1: ")
