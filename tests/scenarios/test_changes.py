"""Changes of a running cluster: what they replace and in which order, migrations, canaries, and the way back."""

import json

import pytest
from support.simulation import ETCD, HOSTS, agent

NEW = {"commandLineArguments": "2"}
OTHER = agent("Other", count=1, port=6001)


def list_replaced(cluster, before):
    return sorted(name for name, pid in cluster.pids.items() if pid != before.get(name))


def test__saved_file__touches_only_what_has_changed(simulate):
    def app(name, **keys):
        return agent(name, **{"count": 1, "port": None, "probe": "none", "serviceNames": None, **keys})

    cluster = simulate(
        app("A", environmentVariables={"X": 1, "Y": 2}), app("B", count=2), app("Gone"), applyChanges="automatic"
    )
    before = cluster.pids
    cluster.configure(app("A", environmentVariables={"Y": 2, "X": 1}), app("B", count=2, **NEW), app("New"))
    assert cluster.command("plan").splitlines() == [
        "start    New: 1 member, added (step 1)",
        "replace  B/1: commandLineArguments: not set -> 2 (step 2: stops first, because it has no health check)",
        "replace  B/2: commandLineArguments: not set -> 2 (step 2: stops first, because it has no health check)",
        "stop     Gone: 1 member, no longer configured (step 4: two processes run for a moment, as New starts first)",
    ]
    cluster.advance(30)
    assert (list_replaced(cluster, before), "Gone/1" in cluster.states) == (["B/1", "B/2", "New/1"], False)
    assert "nothing would change" in cluster.run("plan").err


def test__changed_arguments__members_are_replaced_one_at_a_time(simulate):
    cluster = simulate(agent(count=3, settleSeconds=0))
    before = cluster.pids
    cluster.set_first_health("not_serving")
    cluster.apply(agent(count=3, settleSeconds=0, **NEW))
    for number in (1, 2, 3):
        assert (len(list_replaced(cluster, before)), len(cluster.offered)) == (number, 2)
        cluster.set_health(cluster.started()[-1], "serving")
        cluster.advance(1)
    assert (set(cluster.states.values()), len(cluster.started())) == ({"serving"}, 6)


def test__changed_count__affects_no_other_member(simulate):
    cluster = simulate(agent())
    first = cluster.process("Worker/1")
    for count in (4, 1):
        cluster.configure(agent(count=count))
        cluster.command("apply --yes")
        assert (len(cluster.offered), first.signals) == (count, [])
    assert len(cluster.started()) == 4


def test__changed_health_checks__apply_to_running_members(simulate):
    cluster = simulate(agent(probe="none"))
    assert "prober" not in cluster.actors
    for keys, found_after_s in (({}, 35), ({"probeIntervalSeconds": 2, "probeTimeoutSeconds": 1}, 3)):
        before = cluster.pids
        cluster.configure(agent(**keys))
        cluster.command("apply --yes")
        assert cluster.pids == before
        cluster.hang(hung := cluster.process("Worker/1"))
        cluster.advance(found_after_s)
        assert not hung.is_alive


def test__changed_balancer__replaces_no_member(simulate):
    cluster = simulate(agent(), balancer={"frontends": 2})
    before, frontends = cluster.pids, [cluster.process(name) for name in ("balancer", "balancer/2")]
    cluster.apply(balancer={"frontends": 2, "services": {"Worker": {"slowStartSeconds": 30}}})
    cluster.advance(30)
    assert ([each.is_alive for each in frontends], cluster.pids, cluster.offered) == ([False] * 2, before, [5001, 5002])


def test__invalid_file__is_reported__and_the_next_one_is_taken(simulate):
    cluster = simulate(agent(count=1), applyChanges="automatic")
    cluster.configure(agent(count=1, processCuont=3))
    cluster.advance(5)
    assert "unknown key (did you mean processCount?)" in cluster.output
    assert "the previous one stays in force: " in cluster.command("status")
    cluster.configure(agent())
    cluster.advance(5)
    assert (cluster.status()["refused"], cluster.offered, len(cluster.started())) == ([], [5001, 5002], 2)


def test__file_that_changes_while_the_cluster_is_down__replaces_the_adopted_members(simulate):
    cluster = simulate(agent(clusterShutdownAction="None"), applyChanges="automatic")
    before = cluster.pids
    cluster.terminate()
    assert (cluster.exit_code, cluster.pids) == (0, before)
    cluster.configure(agent(**NEW))
    cluster.launch()
    cluster.advance(30)
    assert list_replaced(cluster, before) == ["Worker/1", "Worker/2"]


def test__stopped_member__is_not_said_to_be_replaced(simulate):
    cluster = simulate(agent(count=1))
    cluster.command("stop Worker")
    assert "it is stopped, and changes at its next start" in cluster.apply(agent(count=1, **NEW))
    assert cluster.states == {"Worker/1": "stopped"}


def test__rename_on_a_fixed_port__stops_the_old_member_in_the_first_step(simulate):
    cluster = simulate(agent("Web", count=1))
    cluster.apply(agent("Shop", count=1))
    cluster.advance(1)
    assert list(cluster.running) == ["Shop/1"]
    cluster.command("abort --yes")
    assert cluster.states == {"Web/1": "serving"}


@pytest.mark.parametrize(
    ("keys", "code"),
    [
        ({"intensity": 0}, 1),
        ({"strategy": "one_for_all"}, 1),
        ({"restart": "temporary"}, 1),
        ({"restart": "transient"}, 0),
        ({"restart": "transient", "autoShutdown": "any_significant"}, 0),
    ],
)
def test__first_new_process_ends__fails_the_change_whatever_the_restart_rules__and_the_next_one_works(
    simulate, keys, code
):
    web = agent(count=3, maxSurge=0, **keys)
    cluster = simulate(web)
    cluster.advance(10)
    before = cluster.pids
    cluster.apply(web | NEW)
    cluster.advance(1)
    cluster.exit("Worker/1", code)
    cluster.advance(3)
    assert (cluster.change["result"], cluster.change["reason"][:10]) == ("rolled_back", "Worker/1: ")
    assert (set(cluster.states.values()), list_replaced(cluster, before)) == ({"serving"}, ["Worker/1"])
    cluster.command("apply --yes")
    assert len(list_replaced(cluster, before)) == 3


def test__new_floating_agent__has_a_trial_on_the_coordinator(simulate):
    cluster = simulate(agent(), ETCD, **HOSTS)
    cluster.advance(10)
    cluster.apply(agent(), ETCD, agent("Cron", port=None, processCount=None, floating={"count": 1}))
    cluster.advance(1)
    cluster.exit("Cron/1", 3)
    cluster.advance(1)
    assert (cluster.change["result"], cluster.change["reason"][:8]) == ("rolled_back", "Cron/1: ")


# Migrations


def release(version, step="Migrate"):
    keys = {"count": 1, "port": None, "commandLineArguments": version}
    return (
        agent("Db", **keys, neverRunTwice=True),
        agent(step, **keys, serviceNames=None, probe="none", restart="temporary", dependsOn={"Db": "serving"}),
        agent("Web", **keys, dependsOn={step: "completed"}),
    )


@pytest.fixture
def migrated(simulate):
    cluster = simulate(*release("v1"))
    assert cluster.states["Web/1"] == "pending"
    cluster.exit("Migrate/1")
    cluster.advance(10)
    return cluster


def begin_migration(cluster, version, step="Migrate"):
    cluster.apply(*release(version, step))
    cluster.advance(10)
    assert f"{step}/1" in cluster.running
    return cluster.pids


@pytest.mark.parametrize("step", ["Migrate", "Added"])
def test__abort__lets_the_migration_finish__and_its_database_goes_back_afterwards(migrated, step):
    during = begin_migration(migrated, "v2", step)
    migrated.command("abort --yes --no-wait")
    migrated.advance(60)
    assert migrated.pids == during
    migrated.exit(f"{step}/1")
    migrated.advance(1)
    assert migrated.states == {"Db/1": "serving", "Migrate/1": "stopped", "Web/1": "serving"}
    assert list_replaced(migrated, during) == ["Db/1"]


def test__next_change__waits_for_a_migration_that_it_renames(migrated):
    during = begin_migration(migrated, "v2")
    migrated.apply(*release("v3", "Schema"))
    migrated.advance(60)
    assert migrated.pids == during
    migrated.exit("Migrate/1")
    migrated.advance(10)
    migrated.exit("Schema/1")
    migrated.advance(12)
    assert (migrated.change["result"], migrated.pids.keys()) == ("good", {"Db/1", "Web/1"})


def test__migration_of_a_change__cannot_be_scaled_away(migrated):
    during = begin_migration(migrated, "v2")
    migrated.run("scale Migrate 0 --no-wait")
    migrated.advance(10)
    assert migrated.pids == during


def test__failed_migration__is_not_shown_as_changed_after_the_rollback__and_runs_at_the_next_try(migrated):
    for code, result in ((1, "rolled_back"), (0, "good")):
        begin_migration(migrated, "v2")
        migrated.exit("Migrate/1", code)
        migrated.advance(12)
        assert (migrated.change["result"], migrated.member("Migrate/1")["is_changed"]) == (result, False)


# Canaries


@pytest.fixture
def canary(simulate):
    """Return a cluster in which Worker/1 has the second configuration."""
    cluster = simulate(agent(count=3), OTHER)
    cluster.advance(10)
    cluster.configure(agent(count=3, **NEW), OTHER)
    cluster.command("apply --yes --canary 1")
    return cluster


def list_sides(cluster):
    sides = cluster.status()["canary"]
    return [(each["configuration"], each["members"], each["failures"], each["restarts"]) for each in sides]


def test__promote__the_other_members_follow(canary):
    assert list_sides(canary) == [(1, ["Worker/2", "Worker/3"], 0, 0), (2, ["Worker/1"], 0, 0)]
    canary.kill("Worker/1")
    canary.advance(1)
    assert list_sides(canary)[1] == (2, ["Worker/1"], 1, 1)
    assert canary.command("promote --yes").splitlines() == [
        "configuration 2 replaces 1 for Worker/2 and Worker/3",
        "replace Worker/2: serving",
        "replace Worker/3: serving",
    ]
    assert (canary.change["result"], list_sides(canary)) == ("good", [])
    again = canary.run("promote --yes")
    assert (again.code, "`quaestor apply --canary 1` starts one" in again.err) == (5, True)


def test__smaller_canary__and_promote_of_a_failed_one__are_refused(canary):
    canary.command("apply --yes --canary 2")
    assert (canary.run("apply --yes --canary 1").code, canary.change["canary"]) == (5, "2")
    canary.configure(agent(count=3, commandLineArguments="3"), OTHER, failedChange="pause")
    canary.processes.spawn_faults = ["no such file"]
    assert (canary.run("apply --yes --canary 1").code, canary.change["result"]) == (1, "paused")
    assert canary.run("promote --yes").code == 5


def test__abort__under_another_launcher__brings_the_last_good_configuration_back(canary):
    before = list_sides(canary)
    canary.kill("launcher")
    assert "was killed, so no change can be applied" in canary.run("abort --yes").err
    canary.launch()
    assert list_sides(canary) == before
    assert canary.command("abort --yes") == "configuration 1 replaces 2 for Worker/1\nreplace Worker/1: serving\n"
    assert (canary.change["result"], canary.change["former"]) == ("aborted", 1)
    assert "1 is in force again; `quaestor apply` deploys the current files" in canary.command("status")
    assert canary.run("abort --yes").code == 5


def test__canary_that_adds_and_removes__promote_and_abort_wait_for_those_members(canary):
    before = set(canary.states)
    canary.configure(agent(**NEW), agent("New", port=7001))
    canary.command(f"apply --canary 1 --digest {json.loads(canary.command('plan -o json'))['digest']}")
    assert set(canary.states) == {*before, "New/1"}
    assert "stop New/1: gone" in canary.command("abort --yes")
    assert set(canary.states) == before
    canary.command("apply --yes --canary 1")
    assert canary.command("promote --yes").splitlines()[:3] == [
        "configuration 4 replaces 1 for Worker/2",
        "configuration 4 starts New/2",
        "configuration 4 stops Other/1 and Worker/3",
    ]
    assert canary.states == dict.fromkeys(("Worker/1", "Worker/2", "New/1", "New/2"), "serving")


# rollback


@pytest.mark.parametrize(("argument", "number"), [("", 2), ("1", 1)])
def test__rollback__brings_a_former_configuration_back(simulate, argument, number):
    cluster = simulate(agent(count=1))
    cluster.advance(10)
    for refused in ("rollback --yes", "rollback 9 --yes"):
        assert cluster.run(refused).code == 5
    for count in (2, 3):
        cluster.configure(agent(count=count))
        cluster.command("apply --yes")
    cluster.file.write_text("agents: {")
    answer = cluster.run(f"rollback {argument} --yes")
    assert (answer.code, answer.out.splitlines()[-1], len(cluster.states)) == (0, "stop Worker/3: gone", number)
    assert f"returns to configuration {number} (" in answer.err
    assert "the next `quaestor apply` or edit of a file can undo it" in answer.err
    assert f"restore {cluster.file} from `quaestor history {number} --files`" in answer.err


# Recycling


@pytest.mark.parametrize(
    ("key", "reason"),
    [({"recyclingIntervalHours": 0.01}, "it is older than 0.01 h"), ({"recyclingMemoryMegabytes": 50}, "it uses ")],
)
def test__recycling__starts_one_successor_at_a_time__also_for_a_busy_member(simulate, key, reason):
    cluster = simulate(agent(count=3, port=None, **key))
    for process in cluster.started():
        process.resident_bytes = 10**8
    cluster.set_busy(busy := cluster.process("Worker/3"))
    cluster.set_first_health("not_serving")
    while len(cluster.started()) == 3:
        cluster.advance(1)
    cluster.advance(7)
    assert (len(cluster.started()), len(cluster.offered)) == (4, 3)
    cluster.set_first_health("serving")
    cluster.set_health(cluster.started()[-1], "serving")
    cluster.advance(100)
    assert not busy.is_alive
    for name in ("Worker/1", "Worker/2", "Worker/3"):
        assert any(f"recycled: {reason}" in each["reason"] for each in cluster.events(name))
