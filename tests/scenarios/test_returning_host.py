"""A host that has missed a deploy catches up or says what it lacks, and runs no migration of an older release."""

import json

import pytest
from support.simulation import ETCD, HOSTS, agent

KEY = "quaestor/clusters/hello/release"


def release(version):
    same = {"count": 1, "commandLineArguments": version}
    step = agent("Migrate", port=None, serviceNames=None, probe="none", restart="temporary", **same)
    return step, agent("Web", dependsOn={"Migrate": "completed"}, **same), ETCD


def finish_step(cluster):
    cluster.advance(2)
    cluster.exit("Migrate/1")
    cluster.advance(15)


@pytest.fixture
def cluster(simulate):
    cluster = simulate(*release("1"), **HOSTS)
    finish_step(cluster)
    return cluster


@pytest.fixture
def second(cluster):
    """Return the identity of release 2, which is in the files."""
    cluster.configure(*release("2"))
    return cluster.release_of_files


def miss_deploy(cluster, wanted, **more):
    cluster.kill("machine")
    record = {"number": 7, "releases": [wanted], "running": {"a2": wanted}, "behind": ["a1"], **more}
    cluster.etcd.write({KEY: json.dumps(record)})
    cluster.launch()


def observe(cluster):
    """Return the number of runs of the migration, the version that serves, and whether the host is behind."""
    assert cluster.states["Web/1"] == "serving"
    behind = json.loads(cluster.etcd.read(KEY)[""].value)["behind"]
    return len(cluster.started("Migrate/1")), cluster.processes.arguments["Web/1"][-1], bool(behind)


def test__host_has_the_release__runs_only_its_migration(cluster, second):
    miss_deploy(cluster, second)
    cluster.advance(2)
    assert cluster.processes.arguments["Migrate/1"][-1] == "2"
    finish_step(cluster)
    assert observe(cluster) == (2, "2", False)


def test__host_lacks_the_release__serves_the_old_one_until_it_is_there(cluster, second):
    cluster.configure(*release("1"))
    miss_deploy(cluster, second)
    cluster.advance(60)
    cluster.kill("Web/1")
    cluster.advance(60)
    assert observe(cluster) == (1, "1", True)
    assert f"have other settings than release {second}" in cluster.command("status")
    assert "a1 runs another release than the cluster" in cluster.findings[-2]
    assert cluster.output.count("cannot catch up") == 1
    cluster.configure(*release("2"))
    cluster.advance(6)
    finish_step(cluster)
    assert (observe(cluster), cluster.status()["differences"]) == ((2, "2", False), [])


def test__cluster_has_gone_back_to_the_release__no_migration_runs__and_its_failure_blocks_no_later_start(
    cluster, second
):
    miss_deploy(cluster, second, is_rollback=True)
    cluster.advance(60)
    assert observe(cluster) == (1, "2", False)
    cluster.kill("machine")
    (cluster.logs / "Migrate.succeeded").unlink()  # as after an upgrade from 0.3.0
    cluster.launch()
    cluster.advance(2)
    cluster.exit("Migrate/1", 1)
    cluster.advance(15)
    assert observe(cluster) == (2, "2", False)


def test__trial_fails__is_repeated_later_without_the_old_migration(cluster, second):
    miss_deploy(cluster, second)
    cluster.advance(2)
    cluster.exit("Migrate/1", 1)
    cluster.advance(20)
    assert observe(cluster) == (2, "1", True)
    cluster.advance(12)
    finish_step(cluster)
    assert observe(cluster) == (3, "2", False)


def test__operator_deploys_to_a_host_that_is_behind__that_stays(cluster, second):
    cluster.configure(*release("3"))
    miss_deploy(cluster, second)
    cluster.advance(10)
    cluster.command("apply --yes --no-wait")
    finish_step(cluster)
    cluster.configure(*release("2"))
    cluster.advance(60)
    assert observe(cluster) == (2, "3", True)


@pytest.mark.parametrize("end", [lambda each: each.etcd.recover(), lambda each: each.command("apply --no-wait")])
def test__etcd_is_away_at_boot__members_start_and_the_migration_follows_its_answer_or_apply(cluster, end):
    cluster.kill("machine")
    cluster.etcd.ignore("range")
    cluster.launch()
    cluster.advance(30)
    assert (len(cluster.started("Migrate/1")), cluster.states["Web/1"]) == (1, "serving")
    end(cluster)
    cluster.advance(15)
    assert len(cluster.started("Migrate/1")) == 2


def test__host_stays_on_another_release__is_an_incident_until_it_has_caught_up(cluster):
    cluster.apply(notify={"ops": {"program": "/bin/true", "unhealthySeconds": 20}})
    cluster.configure(*release("2"))
    wanted = cluster.release_of_files
    cluster.configure(*release("1"))
    miss_deploy(cluster, wanted)
    cluster.advance(60)
    cluster.configure(*release("2"))
    cluster.advance(6)
    finish_step(cluster)
    cluster.advance(60)
    assert cluster.receivers.heard[0] == "trigger: the check of the release on a1 has failed"
    assert cluster.receivers.actions == ["trigger", "resolve"]
