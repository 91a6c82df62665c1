"""Members that crash, hang or do not start: which ones restart, when, and when the cluster gives up."""

import signal
import socket
from itertools import pairwise

import pytest
from support.simulation import agent

NO_JITTER = {"backoffInitialSeconds": 1, "backoffMaxSeconds": 8, "backoffJitter": 0}
STORE = agent("Store", count=1, port=6001)


@pytest.mark.parametrize(
    ("keys", "found_after_s"), [({}, 15), ({"probeIntervalSeconds": 3, "probeTimeoutSeconds": 0.5}, 3.5)]
)
def test__hanging_member__is_killed_at_its_deadline_and_replaced(simulate, keys, found_after_s):
    cluster = simulate(agent(**keys), heartBeatIntervalSeconds=10, memberResponseTimeOutSeconds=5)
    for _ in range(2):
        cluster.hang(hung := cluster.process("Worker/1"))
        cluster.advance(found_after_s - 0.125)
        assert hung.is_alive, "no check has failed yet"
        cluster.advance(0.125)
        assert hung.signals == [signal.SIGSTOP, signal.SIGKILL]
        member = cluster.member("Worker/1")
        assert member["reason"] == "the test says timeout; unhealthy; killed by SIGKILL; restarted"
        assert (member["state"], cluster.offered) == ("serving", [5001, 5002])
        cluster.advance(31)


def test__crash_loop__pauses_grow__gives_up_with_the_reason__and_a_command_starts_it(simulate):
    cluster = simulate(agent(count=1, probe="none", intensity=4, **NO_JITTER))
    for _ in range(2):
        began = []
        for _ in range(5):
            began.append(cluster.clock.now())
            cluster.exit("Worker/1", 3)
            while not cluster.running and cluster.states["Worker/1"] == "backing_off":
                cluster.advance(0.5)
        assert [later - earlier for earlier, later in pairwise(began)] == [0, 1, 2, 4]
        cluster.advance(100)
        member = cluster.member("Worker/1")
        assert (member["state"], cluster.running) == ("failed", {})
        assert member["reason"] == "exited with code 3; given up after 5 restarts within 60 s (limit 4)"
        assert "agent Worker: gave up" in cluster.command("status")
        assert cluster.command("start Worker/1") == "start Worker/1: serving\n"
        assert cluster.member("Worker/1")["reason"] == "started by hand"


def test__failed_starts__reach_the_limit__only_this_member_is_given_up(simulate):
    cluster = simulate(agent(**NO_JITTER), memberMaxStartupRetries=3)
    for _ in range(2):
        cluster.processes.spawn_faults = ["No such file or directory"] * 3
        cluster.kill("Worker/1")
        cluster.advance(60)
        assert cluster.states == {"Worker/1": "failed", "Worker/2": "serving"}
        reason = cluster.member("Worker/1")["reason"]
        assert reason.startswith("No such file or directory: ")
        assert reason.endswith("; given up after 3 failed starts in a row")
        cluster.command("start Worker/1")
        assert cluster.offered == [5001, 5002]


@pytest.mark.parametrize(
    ("keys", "code", "state"),
    [
        ({"restart": "transient"}, 0, "stopped"),
        ({"restart": "transient"}, 3, "serving"),
        ({"restart": "transient", "normalExitCodes": [2, 143]}, 143, "stopped"),
        ({"restart": "temporary"}, 3, "stopped"),
        ({}, 0, "serving"),
    ],
)
def test__exit__is_restarted_as_the_restart_key_says(simulate, keys, code, state):
    cluster = simulate(agent(count=1, probe="none", **keys))
    cluster.exit("Worker/1", code)
    member = cluster.member("Worker/1")
    assert (member["state"], len(cluster.started())) == (state, 2 if state == "serving" else 1)
    assert member["completed"] == (state == "stopped" and code != 3)
    ending = "restarted" if state == "serving" else f"not restarted, because its restart type is {keys['restart']}"
    assert member["reason"] == f"exited with code {code}; {ending}"


@pytest.mark.parametrize(
    ("strategy", "replaced"), [("one_for_all", "123"), ("rest_for_one", "23"), ("one_for_one", "2")]
)
def test__strategy__decides_which_members_restart_together(simulate, strategy, replaced):
    cluster = simulate(agent(count=3, strategy=strategy))
    for _ in range(2):
        before = cluster.pids
        cluster.kill("Worker/2")
        cluster.command("wait")
        assert [name[-1] for name, pid in sorted(cluster.pids.items()) if pid != before[name]] == list(replaced)


@pytest.mark.parametrize(("strategy", "kept"), [("one_for_all", []), ("rest_for_one", ["Before/1"])])
def test__agent_gives_up__starts_afresh_with_others_until_the_limit_of_the_cluster(simulate, strategy, kept):
    agents = agent("Before", count=1, port=7001), STORE | {"intensity": 0}, agent(count=1)
    cluster = simulate(*agents, strategy=strategy, intensity=1)
    before = cluster.pids
    cluster.kill("Store/1")
    assert set(cluster.states.values()) == {"serving"}
    assert [name for name, pid in cluster.pids.items() if pid == before[name]] == kept
    cluster.kill("Store/1")
    assert cluster.states == {"Before/1": "serving", "Store/1": "failed", "Worker/1": "serving"}


def test__essential_agent_gives_up__ends_the_cluster_with_code_1(simulate):
    cluster = simulate(STORE | {"essential": True, "intensity": 0}, agent())
    cluster.exit("Store/1", 3)
    cluster.advance(5)
    assert (cluster.exit_code, cluster.running) == (1, {})
    assert "the essential agent Store gave up: Store/1: exited with code 3; " in cluster.output


def test__significant_agent_is_done__ends_the_cluster_with_code_0(simulate):
    work = STORE | {"restart": "transient", "autoShutdown": "all_significant", "significant": True}
    cluster = simulate(work, agent(), autoShutdown="any_significant")
    cluster.exit("Store/1")
    cluster.advance(5)
    assert (cluster.exit_code, cluster.running) == (0, {})
    assert "auto shutdown: agent Store is done (Store/1 exited with code 0)" in cluster.output


def test__suspended_machine__serving_members_keep_running(simulate):
    cluster = simulate(agent())
    before = cluster.pids
    cluster.suspend(5 * 3600)
    cluster.advance(120)
    assert (cluster.pids, cluster.offered) == (before, [5001, 5002])


def test__deadlines_of_two_members__each_holds(simulate):
    cluster = simulate(agent(startupWaitSeconds=30, maxShutdownTimeSeconds=2), first="not_serving")
    stubborn, slow = cluster.started()
    stubborn.ignores = {signal.SIGTERM}
    cluster.advance(1)
    cluster.command("stop Worker/1 --no-wait")
    cluster.advance(1.875)
    assert stubborn.is_alive
    cluster.advance(0.125)
    assert (stubborn.is_alive, cluster.states["Worker/2"]) == (False, "starting")
    cluster.advance(27.5)
    assert slow.signals == [signal.SIGTERM]


# Ports


def test__foreign_process_on_the_port__is_adopted_when_it_serves__and_never_signalled(simulate):
    cluster = simulate(agent(count=1))
    member = cluster.process("Worker/1")
    cluster.hang(stranger := cluster.processes.start("other", port=5001))
    cluster.kill(member)
    shown = cluster.member("Worker/1")
    assert (shown["state"], shown["pid"], f"pid {stranger.pid}" in shown["reason"]) == ("starting", None, True)
    cluster.resume(stranger)
    shown = cluster.member("Worker/1")
    assert (shown["state"], shown["pid"]) == ("serving", stranger.pid)
    assert shown["reason"].startswith(f"port 5001 is taken by pid {stranger.pid} (other); it serves, and is adopted; ")
    cluster.terminate()
    assert (cluster.exit_code, stranger.signals) == (0, [signal.SIGSTOP, signal.SIGCONT])


@pytest.mark.parametrize("is_hidden", [True, False])
def test__killed_children_keep_the_port_for_a_moment__the_start_waits_without_a_second_failure(
    simulate, monkeypatch, is_hidden
):
    cluster = simulate(agent(count=1))
    child = cluster.processes.fork(cluster.process("Worker/1"), takes_port=True)
    child.is_hidden = is_hidden
    with monkeypatch.context() as slow_death:
        slow_death.setattr(cluster.processes, "signal_group", lambda *_: None)
        cluster.kill("Worker/1")
        cluster.advance(0.5)
    reason = cluster.member("Worker/1")["reason"]
    assert reason.endswith("waits for port 5001, while the children of its previous process end")
    cluster.kill(child)
    cluster.advance(0.125)
    member = cluster.member("Worker/1")
    assert (member["state"], member["reason"], member["failures"]) == ("serving", "killed by SIGKILL; restarted", 1)


def test__no_port_is_available__is_a_failed_start_with_the_reason(simulate, monkeypatch):
    cluster = simulate(agent(count=1, port=None))

    def no_port(_host_name):
        raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")

    with monkeypatch.context() as patch:
        patch.setattr(cluster.processes, "free_port", no_port)
        cluster.exit("Worker/1", 1)
        assert "no port is available on localhost: Name or service not known" in cluster.member("Worker/1")["reason"]
    cluster.command("wait")


def test__member_ports__are_used_up__the_member_says_so__and_a_wider_range_restarts_no_other(simulate):
    cluster = simulate(agent(count=3, port=None), memberPorts="20000-20005")
    for port in range(20003, 20006):
        cluster.processes.start("other", port=port)
    cluster.command("scale Worker 4 --no-wait")
    assert "all of memberPorts, 20000-20005, are in use; widen" in cluster.member("Worker/4")["reason"]
    before = cluster.pids
    cluster.apply(agent(count=4, port=None), memberPorts="20001-20010")
    cluster.advance(60)
    assert (cluster.offered, before.items() < cluster.pids.items()) == ([20000, 20001, 20002, 20006], True)


def test__member_ports__a_member_that_does_not_listen__keeps_its_port__also_under_a_new_supervisor(
    simulate, monkeypatch
):
    cluster = simulate(agent(port=None), memberPorts="20000-20003")
    monkeypatch.setattr(cluster.processes, "is_taken", lambda *_: False)
    for _ in range(4):
        cluster.kill("Worker/2")
        cluster.advance(31)
        assert cluster.process("Worker/2").port != cluster.process("Worker/1").port == 20000
        cluster.kill("agents")
        cluster.advance(5)
