"""The root carries out the steps of a change with real supervisors."""

from __future__ import annotations

from dataclasses import replace

import pytest
from support.simple_tree import agent
from support.tree_changes import TreeChanges

from quaestor_actors.actors.messages.operator import ScaleRequest
from quaestor_actors.core.probe import ProbeKind, ProbeSpec
from quaestor_actors.core.restart import AutoShutdown, Intensity, RestartType, Strategy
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
    assert changes.verdict.error.startswith("Cron/1: ")


def test__migration_of_a_change__cannot_be_scaled_away(tree):
    TreeChanges(tree).begin(*release("v2"))
    tree.pass_time(10.0)
    during = tree.pids
    tree.send(tree.root, ScaleRequest(request_id="1", agent="Migrate", count=0))
    tree.pass_time(10.0)
    assert (tree.pids, "Migrate/1" in during) == (during, True)


def test__failed_migration__is_not_shown_as_changed_after_the_rollback(tree):
    changes = TreeChanges(tree)
    changes.begin(*release("v2"))
    tree.pass_time(10.0)
    tree.processes.exit(tree.member("Migrate/1"), 1)
    tree.pass_time(1.0)
    changes.roll_back()
    assert not tree.shown("Migrate/1").is_changed


@pytest.mark.parametrize(
    ("restart", "code"),
    [
        (RestartSpec(intensity=Intensity(limit=0, period_s=60.0)), 1),
        (RestartSpec(strategy=Strategy.ONE_FOR_ALL), 1),
        (RestartSpec(type=RestartType.TEMPORARY), 1),
        (RestartSpec(type=RestartType.TRANSIENT), 0),
        (RestartSpec(type=RestartType.TRANSIENT, auto_shutdown=AutoShutdown.ANY_SIGNIFICANT), 0),
    ],
)
def test__first_new_process_ends__fails_the_change_whatever_the_restart_rules(start, restart, code):
    web = agent("Web", count=3, restart=restart)
    web = replace(web, recycling=replace(web.recycling, max_surge=0))
    tree = start(web)
    tree.pass_time(2.0)
    before, changes = tree.pids, TreeChanges(tree)
    changes.begin(replace(web, arguments="v2"))
    tree.pass_time(1.0)
    assert tree.shown("Web/1").is_changed
    tree.processes.exit(tree.member("Web/1"), code)
    tree.pass_time(1.0)
    assert changes.verdict.error.startswith("Web/1: ")
    changes.roll_back()
    assert set(tree.states.values()) == {"serving"}
    assert [name for name, pid in tree.pids.items() if pid == before[name]] == ["Web/2", "Web/3"]
