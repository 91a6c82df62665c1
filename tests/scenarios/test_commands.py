"""Commands for members: their effects, their output and their exit codes."""

import signal

import pytest
from support.simulation import agent

SLOW = agent(drainSeconds=70)


def keep_busy(cluster):
    for process in cluster.started():
        cluster.set_busy(process)


def nothing():
    """Let a request pass."""


def test__restart__a_line_for_each_member_when_its_new_process_serves(simulate):
    cluster = simulate(agent(count=3))
    cluster.set_busy("Worker/2")
    before = cluster.pids
    assert cluster.command("restart Worker/2 Worker/3") == "restart Worker/3: serving\nrestart Worker/2: serving\n"
    assert {name for name, pid in cluster.pids.items() if pid != before[name]} == {"Worker/2", "Worker/3"}


def test__restart__starts_a_stopped_member(simulate):
    cluster = simulate(agent())
    cluster.command("stop Worker/1")
    cluster.command("restart Worker")
    assert (set(cluster.states.values()), len(cluster.started())) == ({"serving"}, 4)


def test__selector_that_names_no_member__nothing_is_done(simulate):
    cluster = simulate(agent())
    answer = cluster.run("restart Worker/1 Wroker/2")
    assert (answer.code, answer.out) == (5, "")
    assert answer.err.splitlines()[0] == (
        "quaestor: the cluster 'hello' has no member 'Wroker/2'; nothing was done. "
        "Did you mean Worker/2? Its agents: Worker"
    )
    cluster.advance(10)
    assert len(cluster.started()) == 2


@pytest.mark.parametrize("selector", ["Worker", "Worker/1"])
def test__agent_without_members__is_not_taken_for_a_mistyped_name(simulate, selector):
    cluster = simulate(agent())
    cluster.command("scale Worker 0")
    answer = cluster.run(f"start {selector}")
    assert answer.code == 5
    assert answer.err.splitlines()[0].endswith("nothing was done. The agent Worker has no members now")


def test__star_that_the_shell_has_replaced__nothing_is_done(simulate, tmp_path, monkeypatch):
    cluster = simulate(agent())
    (tmp_path / "server.py").touch()
    monkeypatch.chdir(tmp_path)
    answer = cluster.run("stop server.py")
    assert (answer.code, answer.out) == (5, "")
    assert answer.err.endswith("if you typed *, type `all`\n")
    assert "to run a new program, use `quaestor init -- COMMAND`" in cluster.run("start server.py").err


@pytest.mark.parametrize("selector", ["all", "*", "WORKER"])
def test__stop__every_member_in_any_case(simulate, selector):
    cluster = simulate(agent())
    cluster.command(f"stop {selector}")
    assert cluster.states == {"Worker/1": "stopped", "Worker/2": "stopped"}


def test__member_that_is_removed_meanwhile__nothing_is_done(simulate):
    cluster = simulate(agent())
    cluster.meanwhile += [nothing, lambda: cluster.command("scale Worker 1")]
    answer = cluster.run("restart Worker")
    assert (answer.code, len(cluster.started())) == (5, 2)
    assert "the cluster 'hello' has no member 'Worker/2'; nothing was done" in answer.err


def test__member_that_is_given_up__is_a_failure_beside_others_that_serve(simulate):
    cluster = simulate(agent(backoffInitialSeconds=1, backoffJitter=0), memberMaxStartupRetries=3)
    cluster.command("stop Worker")
    # The two fail in turn: one fails for the third time, and then the other one serves.
    cluster.processes.spawn_faults = ["no such file"] * 5
    answer = cluster.run("start Worker")
    assert (answer.code, answer.out.count("serving")) == (1, 1)
    assert "quaestor: start Worker has failed:\n  Worker/" in answer.err


def test__time_is_over__124_and_the_blockers_and_the_cluster_goes_on(simulate):
    keep_busy(cluster := simulate(SLOW))
    began = cluster.clock.now()
    answer = cluster.run("restart Worker/1")
    assert (answer.code, answer.out, cluster.clock.now()) == (124, "", began + 60)
    assert "quaestor: after 60 s restart Worker/1 is not done, and continues:\n  Worker/1: draining: " in answer.err
    cluster.advance(11)
    assert len(cluster.started("Worker/1")) == 2


def test__ctrl_c__ends_the_command_and_the_cluster_goes_on(simulate):
    keep_busy(cluster := simulate(SLOW))
    cluster.meanwhile += [nothing, nothing, lambda: signal.raise_signal(signal.SIGINT)]
    answer = cluster.run("restart Worker/1")
    assert answer.code == 130
    assert "no longer watching; the cluster continues with restart Worker/1" in answer.err
    cluster.advance(71)
    assert len(cluster.started("Worker/1")) == 2


def test__no_wait__ends_before_any_goal_is_reached(simulate):
    keep_busy(cluster := simulate(SLOW))
    began = cluster.clock.now()
    assert cluster.command("drain Worker --no-wait") == "drain Worker/1: requested\ndrain Worker/2: requested\n"
    assert cluster.command("scale Worker 1 --no-wait") == "stop Worker/2: requested\n"
    assert cluster.command("stop Worker/1 --no-wait") == "stop Worker/1: requested\n"
    assert cluster.clock.now() == began


def test__wait__goes_on_while_the_root_does_not_answer(simulate):
    keep_busy(cluster := simulate(agent()))
    cluster.command("stop Worker/1 --no-wait")
    cluster.meanwhile += [nothing, lambda: cluster.hang("root"), lambda: cluster.resume("root")]
    answer = cluster.run("wait Worker/1 --stopped")
    assert (answer.code, answer.out, "does not answer" in answer.err) == (0, "", True)


# drain


def test__drain__lasts_through_restarts_until_the_member_is_put_back(simulate):
    cluster = simulate(agent())
    assert cluster.command("drain Worker/1") == "drain Worker/1: drained\n"
    assert "1/2 members serving, 1 drained" in cluster.command("status")
    for victim in ("Worker/1", "agent/Worker"):
        cluster.kill(victim)
        member = cluster.member("Worker/1")
        assert (member["state"], member["reason"].startswith("drained by hand; ")) == ("drained", True)
    cluster.command("restart Worker/1")
    assert (cluster.member("Worker/1")["incarnation"], cluster.offered) == (3, [5002])
    assert cluster.command("start Worker/1") == "start Worker/1: serving\n"
    last = cluster.events("Worker/1")[-1]
    assert (last["before"], last["after"], last["reason"]) == ("drained", "serving", "put back by hand")
    assert cluster.offered == [5001, 5002]


def test__drain__of_a_busy_member__waits_until_the_deadline(simulate):
    keep_busy(cluster := simulate(agent()))
    late = cluster.run("drain Worker/1 --timeout 0.5")
    assert (late.code, late.out) == (124, "")
    assert late.err.splitlines()[-2] == "quaestor: after 0.5 s drain Worker/1 is not done, and continues:"
    assert late.err.splitlines()[-1].startswith("  Worker/1: drained: drained by hand")


# restart --rolling


def test__rolling_restart__has_no_time_limit(simulate):
    keep_busy(cluster := simulate(SLOW))
    assert cluster.command("restart Worker/1 --rolling") == "restart Worker/1: serving\n"


def test__rolling_restart__stops_at_the_first_failed_replacement__and_works_again_later(simulate):
    cluster = simulate(agent())
    second = cluster.process("Worker/2")
    cluster.processes.spawn_faults = ["out of cheese"] * 3
    failed = cluster.run("restart Worker --rolling")
    why = "Worker/1 did not serve after its restart: out of cheese"
    assert (failed.code, failed.out, second.signals) == (1, "", [])
    assert (f"  Worker/2: serving: {why}" in failed.err, "Worker/2 not restarted" in failed.err) == (True, True)
    assert f"aborted: {why}" in cluster.command("events Worker -o tsv")
    assert why in " ".join(cluster.command("explain Worker").split())
    cluster.command("wait")
    assert cluster.command("restart Worker --rolling") == "restart Worker/1: serving\nrestart Worker/2: serving\n"


@pytest.mark.parametrize("max_surge", [0, 1])
def test__rollout_delay__lies_between_members(simulate, max_surge):
    cluster = simulate(agent(count=3, port=None, rolloutDelaySeconds=10, maxSurge=max_surge))
    cluster.advance(10.5)
    cluster.command("restart Worker --rolling --no-wait")
    starts = []
    for seconds in (9, 2, 7, 3):
        cluster.advance(seconds)
        starts.append(len(cluster.started()) - 3)
    assert starts == [1, 2, 2, 3]


def test__rollout_delay__does_not_hold_up_a_single_member(simulate):
    cluster = simulate(agent(count=1, rolloutDelaySeconds=10))
    cluster.command("restart Worker --rolling --no-wait")
    assert len(cluster.started()) == 2


# scale


def test__scale__prints_a_line_for_each_member_that_changed(simulate):
    cluster = simulate(agent(port=None))
    up = cluster.run("scale worker 3")
    assert (up.code, up.out) == (0, "start Worker/3: serving\n")
    assert up.err.startswith("Worker has 3 members until the configuration is read again")
    assert "has 3 members already" in cluster.run("scale Worker 3").err
    assert sorted(cluster.command("scale Worker 1").splitlines()) == ["stop Worker/2: gone", "stop Worker/3: gone"]


@pytest.mark.parametrize("victim", ["root", "launcher"])
def test__scale__outlives_the_root_and_the_launcher__until_the_configuration_is_applied(simulate, victim):
    cluster = simulate(agent(port=None))
    before = cluster.pids
    for count in (3, 4):
        cluster.command(f"scale Worker {count}")
        cluster.kill(victim)
        if victim == "launcher":
            cluster.launch()
        cluster.advance(5)
        assert list(cluster.states.values()) == ["serving"] * count
    plan = cluster.command("plan")
    assert [line.split(":")[0] for line in plan.splitlines()] == ["stop     Worker/3", "stop     Worker/4"]
    assert cluster.command("apply --yes") == plan + "stop Worker/3: gone\nstop Worker/4: gone\n"
    assert cluster.pids == before


@pytest.mark.parametrize(
    ("arguments", "code", "said"),
    [("Worker 3", 2, "Worker has 2 ports ("), ("Wroker 3", 5, "Did you mean Worker?"), ("LoadBalancer 2", 2, "")],
)
def test__scale__impossible__is_refused(simulate, arguments, code, said):
    answer = simulate(agent()).run(f"scale {arguments}")
    assert (answer.code, answer.out, said in answer.err) == (code, "", True)


# signal


def test__signal__each_member_has_its_result(simulate):
    cluster = simulate(agent(count=3), agent("Other", count=1, port=6001))
    cluster.command("stop Worker/3")
    pids, answer = cluster.pids, cluster.run("signal CONT Worker/1 Other/1 Worker/3")
    assert (answer.code, sorted(answer.out.splitlines())) == (
        1,
        [
            f"signal Other/1: SIGCONT sent to pid {pids['Other/1']}",
            f"signal Worker/1: SIGCONT sent to pid {pids['Worker/1']}",
            "signal Worker/3: SIGCONT not sent; it has no process (stopped)",
        ],
    )
    got = {name: process.signals for name, (process,) in cluster.running.items()}
    assert got == {"Worker/1": [signal.SIGCONT], "Worker/2": [], "Other/1": [signal.SIGCONT]}


@pytest.mark.parametrize("then", ["resume", "kill"])
def test__signal__supervisor_that_hangs__sends_none_after_the_command_has_ended(simulate, then):
    cluster = simulate(agent())
    cluster.meanwhile += [nothing, lambda: cluster.hang("agents")]
    answer = cluster.run("signal CONT Worker/1")
    assert (answer.code, "its supervisor does not answer within 2 s" in answer.out) == (1, True)
    getattr(cluster, then)("agents")
    cluster.advance(10)
    assert cluster.process("Worker/1").signals == []


def test__signal__member_with_a_successor__only_its_own_process_gets_it(simulate):
    cluster = simulate(agent(count=1, port=None))
    cluster.set_first_health("unreachable")
    cluster.command("restart Worker --rolling --no-wait")
    old, new = cluster.running["Worker/1"]
    assert f"its successor (pid {new.pid}) did not get it" in cluster.command("signal CONT Worker/1")
    assert (old.signals, new.signals) == ([signal.SIGCONT], [])
