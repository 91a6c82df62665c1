"""When members start, and with what: dependencies, turns, missing programs, and the bootstrap for xDS."""

import json
import os
import signal

import pytest
from support.simulation import agent

AT_ONCE = 4 * os.cpu_count()
"""The default of `startConcurrency`, for all agents together."""
MISSING = "there is no program /mnt/service"
LATE = agent("Late", count=1, port=6001)
XDS = {"xds": {"port": 18000}}
BOOTSTRAP = "GRPC_XDS_BOOTSTRAP_CONFIG"


def test__depends_on__members_start_when_the_other_agent_serves__and_end_before_it(simulate):
    web = agent(dependsOn={"Store": "serving"}, maxShutdownTimeSeconds=5)
    cluster = simulate(web, agent("Store", count=1, port=6001, startupWaitSeconds=60), first="not_serving")
    cluster.advance(50)
    assert cluster.states == {"Store/1": "starting", "Worker/1": "pending", "Worker/2": "pending"}
    assert "agent Worker waits for Store (serving)" in cluster.command("status")
    cluster.set_first_health("serving")
    cluster.set_health("Store/1", "serving")
    assert set(cluster.states.values()) == {"serving"}
    store, *workers = cluster.started()
    for each in workers:
        each.ignores = {signal.SIGTERM}
    cluster.terminate()
    assert not store.signals
    cluster.advance(5.2)
    assert (cluster.exit_code, cluster.running) == (0, {})
    assert [each.signals[0] for each in cluster.started()] == [signal.SIGTERM] * 3


def test__start_concurrency__limits_how_many_start_at_once(simulate):
    cluster = simulate(agent(count=5, startConcurrency=2), first="not_serving")
    for number in range(1, 6):
        starting = [name for name, state in cluster.states.items() if state == "starting"]
        assert starting == [f"Worker/{each}" for each in range(number, min(number + 2, 6))]
        cluster.set_health(starting[0], "serving")


def many_agents(count):
    return [agent(f"Svc{number}", count=1, port=7000 + number, startupWaitSeconds=60) for number in range(count)]


def test__many_agents_start__their_members_take_turns_but_a_failed_one_is_replaced_at_once(simulate):
    cluster = simulate(*many_agents(AT_ONCE + 3), first="not_serving")
    first, second, *others = cluster.running
    assert len(others) == AT_ONCE - 2
    cluster.set_health(first, "serving")
    assert len(cluster.running) == AT_ONCE + 1
    cluster.exit(first, 1)
    assert first in cluster.running
    cluster.exit(second, 1)
    cluster.advance(10)
    assert len(cluster.running) == AT_ONCE + 3


def test__agent_with_its_own_limit__waits_for_no_other_agent(simulate):
    own = agent("Own", count=4, startConcurrency=4, startupWaitSeconds=60)
    assert len(simulate(*many_agents(AT_ONCE), own, first="not_serving").running) == AT_ONCE + 4


def test__start_on_a_busy_machine__gets_the_time_back_that_others_have_taken(simulate):
    cluster = simulate(agent(count=1, startupWaitSeconds=8), first="not_serving")
    cluster.starve(process := cluster.process("Worker/1"), 30)
    cluster.advance(37)
    assert process.is_alive
    cluster.advance(2)
    assert (process.is_alive, "did not serve within 8 s" in cluster.member("Worker/1")["reason"]) == (False, True)


@pytest.mark.parametrize("health", ["serving", "not_serving"])
def test__start_while_the_prober_hangs__is_judged_by_the_next_prober(simulate, health):
    cluster = simulate(agent(count=1, startupWaitSeconds=3), first="not_serving")
    process, prober = cluster.process("Worker/1"), cluster.process("prober")
    cluster.hang(prober)
    cluster.set_health(process, health)
    cluster.advance(4)
    assert process.is_alive
    cluster.advance(16)
    assert (prober.is_alive, process.is_alive) == (False, health == "serving")


# Missing programs


@pytest.mark.parametrize("keys", [{"essential": True, "intensity": 0}, {"dependsOn": {"Worker": "serving"}}])
def test__missing_program__the_others_run__and_it_starts_when_it_is_there_however_late(simulate, keys):
    cluster = simulate(agent(), LATE | keys, missing={"Late": MISSING}, memberMaxStartupRetries=1)
    cluster.advance(200)
    cluster.suspend(3600)
    assert cluster.states == {"Worker/1": "serving", "Worker/2": "serving", "Late/1": "pending"}
    assert cluster.member("Late/1")["reason"] == f"{MISSING}; it starts when that is fixed"
    cluster.missing.clear()
    cluster.advance(2)
    member = cluster.member("Late/1")
    assert (member["state"], member["failed_starts"], member["reason"]) == ("serving", 0, "cluster start")


def test__program_that_vanishes__a_crash_is_one_failure__and_no_failed_start(simulate):
    cluster = simulate(LATE)
    cluster.missing["Late"] = MISSING
    cluster.kill("Late/1")
    cluster.advance(60)
    assert cluster.member("Late/1")["failed_starts"] == 0
    cluster.kill("agent/Late")
    assert cluster.member("Late/1")["reason"] == f"{MISSING}; it starts when that is fixed"
    cluster.command("start Late/1 --no-wait")
    assert not cluster.running
    cluster.missing.clear()
    cluster.advance(2)
    assert cluster.states == {"Late/1": "serving"}


def test__changed_program_that_is_missing__fails_the_change__which_works_when_it_is_there(simulate):
    cluster = simulate(agent())
    before = cluster.pids
    cluster.missing["Worker"] = MISSING
    cluster.configure(agent(executablePath="/bin/sh"))
    failed = cluster.run("apply --yes")
    assert (failed.code, MISSING in failed.err, cluster.pids) == (1, True, before)
    cluster.missing.clear()
    cluster.command("apply --yes")
    assert len(cluster.started()) == 4


# The bootstrap for xDS


def read_bootstrap(cluster, member):
    document = json.loads(cluster.environment(member)[BOOTSTRAP])
    return document["node"]["id"], document["xds_servers"][0]["server_uri"]


def test__bootstrap__has_the_member_s_name__and_a_changed_port_from_its_next_start(simulate):
    cluster = simulate(agent(), balancer=XDS)
    before = cluster.pids
    cluster.apply(balancer={"xds": {"port": 18001}})
    cluster.advance(30)
    assert cluster.pids == before
    cluster.kill("Worker/1")
    assert [read_bootstrap(cluster, name) for name in ("Worker/1", "Worker/2")] == [
        ("Worker/1", "localhost:18001"),
        ("Worker/2", "localhost:18000"),
    ]


@pytest.mark.parametrize(
    ("variables", "balancer"), [({BOOTSTRAP: "own"}, XDS), ({"GRPC_XDS_BOOTSTRAP": "own"}, XDS), ({}, {}), ({}, None)]
)
def test__bootstrap_of_the_agent__or_no_control_plane__the_cluster_adds_none(simulate, variables, balancer):
    cluster = simulate(agent(environmentVariables=variables), balancer=balancer)
    assert BOOTSTRAP not in cluster.environment("Worker/1")
