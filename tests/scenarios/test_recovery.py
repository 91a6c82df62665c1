"""When the cause of failures has gone, the cluster comes back without a command. Until then, it says what is wrong."""

import signal

import pytest
from support.simulation import ETCD, agent

QUICK = {"startupWaitSeconds": 5, "backoffInitialSeconds": 4, "backoffMaxSeconds": 60, "backoffJitter": 0}
DB = agent("Db", count=1, port=6001, startupWaitSeconds=600)
WEB = agent("Web", count=1, dependsOn=["Db"], **QUICK)
STEP = agent("Migrate", count=1, port=None, serviceNames=None, probe="none", restart="temporary", **QUICK)
APP = agent("Web", count=1, dependsOn={"Migrate": "completed"})
NOTIFY = {"ops": {"program": "/bin/true", "unhealthySeconds": 20}}


def fall_ill(cluster, *members):
    """Let these members, and all new processes, fail their health checks."""
    cluster.set_first_health("not_serving")
    for each in members:
        cluster.set_health(each, "not_serving")


def recover(cluster):
    cluster.set_first_health("serving")
    for each in cluster.running:
        cluster.set_health(each, "serving")


def reboot(cluster):
    cluster.kill("machine")
    cluster.launch()
    cluster.advance(0)


def end_step(cluster, code):
    """Let the step run for a while, and end."""
    cluster.advance(2)
    cluster.exit("Migrate/1", code)


# Dependencies


@pytest.mark.parametrize("limit", [{}, {"intensity": 2, "periodSeconds": 3600}])
def test__dependency_is_away__failures_count_towards_no_limit__and_its_return_ends_the_backoff(simulate, limit):
    cluster = simulate(DB, WEB | limit, memberMaxStartupRetries=2)
    for _ in range(2):
        cluster.command("stop Db")
        known = len(cluster.started("Web/1"))
        fall_ill(cluster, "Web/1")
        cluster.advance(400)
        assert len(cluster.started("Web/1")) > known + 5
        assert cluster.states["Web/1"] == "backing_off"
        assert "see why Db is not ready" in cluster.findings[0]
        recover(cluster)
        cluster.command("start Db")
        cluster.advance(0)
        assert cluster.states == {"Db/1": "serving", "Web/1": "serving"}


def test__dependency_of_a_dependency_is_away__failures_count_towards_no_limit_either(simulate):
    cache = agent("Cache", count=1, port=7001, dependsOn=["Db"])
    cluster = simulate(DB, cache, WEB | {"dependsOn": ["Cache"]}, memberMaxStartupRetries=2)
    cluster.command("stop Db")
    fall_ill(cluster, "Web/1")
    cluster.advance(400)
    assert (cluster.states["Cache/1"], cluster.states["Web/1"]) == ("serving", "backing_off")


def test__database_returns_behind_a_step_that_keeps_failing__the_dependant_tries_at_once(simulate):
    cluster = simulate(DB, STEP | {"dependsOn": ["Db"]}, APP | QUICK)
    end_step(cluster, 0)
    reboot(cluster)
    end_step(cluster, 1)
    cluster.command("stop Db")
    fall_ill(cluster, "Web/1")
    cluster.advance(100)
    assert cluster.states["Web/1"] == "backing_off"
    assert "see why Db is not ready" in cluster.findings[0]
    recover(cluster)
    cluster.command("start Db")
    assert cluster.states["Web/1"] == "serving"


def test__etcd_elsewhere_is_away__failures_of_its_dependants_count_towards_no_limit(simulate):
    cluster = simulate(ETCD, WEB | {"dependsOn": ["KeyValueStore"]}, memberMaxStartupRetries=2)
    cluster.advance(5)
    cluster.etcd.ignore_leases()
    fall_ill(cluster, "Web/1")
    cluster.advance(100)
    assert cluster.states["Web/1"] == "backing_off"
    recover(cluster)
    cluster.etcd.recover()
    cluster.advance(10)
    assert cluster.states["Web/1"] == "serving"


def test__limit_reached_while_all_dependencies_serve__gives_up__until_one_has_been_away(simulate):
    cluster = simulate(DB, WEB, memberMaxStartupRetries=2)
    fall_ill(cluster, "Web/1")
    cluster.advance(100)
    recover(cluster)
    cluster.advance(300)
    assert cluster.states["Web/1"] == "failed"
    cluster.command("restart Db")
    assert cluster.states["Web/1"] == "serving"


def test__dependency_returns__what_a_person_has_stopped_stays_stopped(simulate):
    cluster = simulate(DB, WEB)
    for command in ("stop Web", "restart Db"):
        cluster.command(command)
    cluster.advance(60)
    assert cluster.states == {"Db/1": "serving", "Web/1": "stopped"}


@pytest.mark.parametrize("victim", ["launcher", "root", "agent/Web"])
def test__adopted_member__has_met_its_dependencies__and_is_restarted(simulate, victim):
    cluster = simulate(DB, WEB)
    cluster.command("stop Db")
    cluster.kill(victim)
    cluster.advance(20)
    cluster.kill("Web/1")
    cluster.advance(5)
    assert cluster.states == {"Db/1": "stopped", "Web/1": "serving"}


def restart_slowly(cluster, line):
    """Give a command after which old processes ignore SIGTERM, and new ones do not serve yet."""
    old = {name: each for name, (each,) in cluster.running.items()}
    for each in old.values():
        each.ignores = {signal.SIGTERM}
    cluster.set_first_health("not_serving")
    cluster.command(f"{line} --no-wait")
    return old


def test__restart__dependants_stop_first_and_start_last(simulate):
    cluster = simulate(DB | {"maxShutdownTimeSeconds": 5}, WEB | {"maxShutdownTimeSeconds": 5})
    old = restart_slowly(cluster, "restart Db Web")
    cluster.advance(4)
    assert (old["Web/1"].signals, old["Db/1"].signals) == ([signal.SIGTERM], [])
    cluster.advance(30)
    assert cluster.states == {"Db/1": "starting", "Web/1": "pending"}
    assert "waits for the restart of Db" in cluster.member("Web/1")["reason"]
    recover(cluster)
    assert cluster.states == {"Db/1": "serving", "Web/1": "serving"}
    assert len(cluster.started()) == 4


@pytest.mark.parametrize("end", ["the dependency fails", "stop Db", "start Web", "the root is killed"])
def test__restart_whose_dependency_never_serves__holds_nobody_back_for_good(simulate, end):
    cluster = simulate(DB, WEB)
    restart_slowly(cluster, "restart Db Web")
    cluster.advance(150)
    assert cluster.states == {"Db/1": "starting", "Web/1": "pending"}
    cluster.set_first_health("serving")
    if end == "the dependency fails":
        cluster.exit("Db/1", 1)
    elif end == "the root is killed":
        cluster.kill("root")
    else:
        cluster.command(f"{end} --no-wait")
    cluster.advance(10)
    assert cluster.states["Web/1"] == "serving"


def test__rolling_restart__of_a_dependant_begins_when_that_of_its_dependency_is_over(simulate):
    cluster = simulate(DB, WEB)
    old = cluster.pids
    cluster.set_first_health("not_serving")
    cluster.command("restart --rolling Web Db --no-wait")
    cluster.advance(30)
    assert [each.pid for each in cluster.started("Web/1")] == [old["Web/1"]]
    cluster.set_first_health("serving")
    cluster.set_health(cluster.started("Db/1")[-1], "serving")
    cluster.advance(30)
    assert cluster.states == {"Db/1": "serving", "Web/1": "serving"}
    assert not set(cluster.pids.values()) & set(old.values())


def test__rolling_restart__waits_for_the_end_of_a_step(simulate):
    cluster = simulate(STEP, APP)
    end_step(cluster, 0)
    cluster.command("restart --rolling Migrate Web --no-wait")
    cluster.advance(30)
    assert len(cluster.started("Web/1")) == 1
    end_step(cluster, 0)
    assert len(cluster.started("Web/1")) == 2


def test__rolling_restart__whose_step_fails__exits_with_1(simulate):
    cluster = simulate(STEP, APP)
    end_step(cluster, 0)
    cluster.meanwhile += [lambda: None] * 6 + [lambda: end_step(cluster, 1)]
    answer = cluster.run("restart --rolling all")
    assert (answer.code, "Migrate/1: stopped: exited with code 1" in answer.err) == (1, True)


# One-off steps


def test__step_fails_at_boot__is_tried_again_with_backoff__and_its_dependants_follow(simulate):
    cluster = simulate(STEP, APP)
    for _ in range(2):
        end_step(cluster, 1)
    assert cluster.states == {"Migrate/1": "backing_off", "Web/1": "pending"}
    cluster.advance(4)
    end_step(cluster, 0)
    assert (cluster.states["Web/1"], len(cluster.started("Migrate/1"))) == ("serving", 3)
    assert cluster.findings == []


def test__step_reaches_the_limit_of_failed_starts__is_given_up__and_apply_runs_it_again(simulate):
    cluster = simulate(STEP, APP, memberMaxStartupRetries=2)
    for _ in range(2):
        end_step(cluster, 1)
    cluster.advance(300)
    assert cluster.states == {"Migrate/1": "failed", "Web/1": "pending"}
    assert [each.split()[:2] for each in cluster.findings] == [["error:", "Migrate/1"], ["error:", "Web/1"]]
    cluster.command("apply --yes --no-wait")
    end_step(cluster, 0)
    assert cluster.states["Web/1"] == "serving"


def test__step_that_nothing_waits_for__is_not_tried_again(simulate):
    cluster = simulate(STEP, APP)
    end_step(cluster, 0)
    cluster.command("start Migrate --no-wait")
    end_step(cluster, 1)
    cluster.advance(300)
    assert len(cluster.started("Migrate/1")) == 2


def test__step_that_has_succeeded__runs_at_each_boot__and_its_failure_is_told_but_holds_nobody_back(simulate):
    cluster = simulate(STEP, APP, notify=NOTIFY)
    end_step(cluster, 0)
    for _ in range(2):
        reboot(cluster)
        assert cluster.states["Web/1"] == "pending"
        end_step(cluster, 1)
        assert cluster.states["Web/1"] == "serving"
        cluster.command("wait")
        (finding,) = cluster.findings
        assert finding.startswith("warning: Migrate/1")
        assert "it has succeeded before, so nothing waits for it" in finding
        cluster.advance(100)
    assert len(cluster.started("Migrate/1")) == 3
    assert cluster.receivers.heard == []


@pytest.mark.parametrize("restart", ["temporary", "transient"])
def test__step_that_has_succeeded_and_is_needed_at_each_boot__is_tried_until_its_dependant_serves(simulate, restart):
    cluster = simulate(STEP | {"restart": restart}, APP | QUICK | {"intensity": 1})
    end_step(cluster, 0)
    cluster.set_first_health("not_serving")
    reboot(cluster)
    for _ in range(100):
        if "Migrate/1" in cluster.running:
            cluster.exit("Migrate/1", 1)
        cluster.advance(1)
    while "Migrate/1" not in cluster.running:
        assert cluster.states["Migrate/1"] == "backing_off"
        cluster.advance(1)
    recover(cluster)
    cluster.exit("Migrate/1", 0)
    assert cluster.states["Web/1"] == "serving"


def test__step_with_another_password__is_excused_by_the_success_with_the_old_one(simulate, tmp_path):
    (file := tmp_path / "app.env").touch(0o600)
    file.write_text("PASSWORD=the-first-one")
    cluster = simulate(STEP | {"envFile": str(file)}, APP, applyChanges="automatic")
    end_step(cluster, 0)
    cluster.advance(10)
    file.write_text("PASSWORD=the-second-one")
    reboot(cluster)
    end_step(cluster, 1)
    assert cluster.states["Web/1"] == "serving"


def test__step_with_other_settings__is_not_excused_by_the_success_of_the_old_ones(simulate):
    cluster = simulate(STEP, APP, applyChanges="automatic")
    end_step(cluster, 0)
    cluster.kill("machine")
    cluster.configure(STEP | {"commandLineArguments": "2"}, APP | {"commandLineArguments": "2"})
    cluster.launch()
    end_step(cluster, 1)
    assert "Web/1" not in cluster.running


def test__change_after_an_excused_failure__needs_its_step_to_succeed(simulate):
    cluster = simulate(STEP, APP)
    end_step(cluster, 0)
    reboot(cluster)
    end_step(cluster, 1)
    cluster.advance(10)
    for version, code, result in (("2", 1, "rolled_back"), ("3", 0, "good")):
        cluster.apply(STEP | {"commandLineArguments": version}, APP | {"commandLineArguments": version})
        end_step(cluster, code)
        cluster.advance(60)
        assert (cluster.change["result"], cluster.states["Web/1"]) == (result, "serving")


def test__step__is_called_running_and_then_done(simulate):
    cluster = simulate(STEP, APP)
    cluster.advance(2)
    text = cluster.command("status")
    assert "0/1 members serving, 1 pending, 1 one-off step running" in text
    assert next(line for line in text.splitlines() if line.startswith("Migrate/1")).split()[1] == "running"
    end_step(cluster, 0)
    text = cluster.command("status")
    assert "1/1 members serving, 1 done" in text
    assert "not restarted" not in text


# Causes outside the cluster


def test__member_max_startup_retries_never__tries_for_ever(simulate):
    cluster = simulate(
        WEB | {"dependsOn": [], "backoffMaxSeconds": 4}, first="not_serving", memberMaxStartupRetries="never"
    )
    cluster.advance(400)
    assert len(cluster.started()) > 30
    recover(cluster)
    cluster.advance(5)
    assert cluster.states == {"Web/1": "serving"}


def test__failure_threshold_never__leaves_discovery_and_keeps_its_process(simulate):
    cluster = simulate(agent(count=1, failureThreshold="never"), notify=NOTIFY)
    for _ in range(2):
        cluster.set_health("Worker/1", "not_serving")
        cluster.advance(300)
        assert (cluster.states, cluster.offered) == ({"Worker/1": "degraded"}, [])
        recover(cluster)
        cluster.advance(100)
        assert (cluster.offered, len(cluster.started())) == ([5001], 1)
    assert cluster.receivers.actions == ["trigger", "resolve"] * 2


def test__failure_threshold_never__a_release_that_fails_its_check_is_still_rolled_back(simulate):
    cluster = simulate(agent(count=1))
    plan = cluster.apply(agent(count=1, commandLineArguments="2", failureThreshold="never"))
    assert "failureThreshold: 1 -> never" in plan
    cluster.advance(1)
    cluster.set_health(cluster.started()[-1], "not_serving")
    cluster.advance(120)
    assert (cluster.change["result"], cluster.states) == ("rolled_back", {"Worker/1": "serving"})


def test__rollback__is_named_as_the_reason_of_the_new_process(simulate):
    cluster = simulate(agent(count=1))
    cluster.advance(10)
    cluster.apply(agent(count=1, commandLineArguments="2"))
    cluster.advance(60)
    known = len(cluster.events("Worker/1"))
    cluster.command("rollback --yes")
    reasons = " ".join(each["reason"] for each in cluster.events("Worker/1")[known:])
    assert "its configuration was rolled back" in reasons
    assert "its configuration changed" not in reasons


# What is wrong


def test__agent_that_waits_for_another__is_a_problem_for_explain_doctor_and_alerts(simulate):
    cluster = simulate(DB, WEB, notify=NOTIFY, first="not_serving")
    cluster.command("stop Db")
    cluster.advance(100)
    assert cluster.command("explain").startswith("Web/1")
    (finding,) = cluster.findings
    assert finding.startswith("error: Web/1 of hello cannot start since")
    assert "waits for Db (serving)" in finding
    assert cluster.receivers.heard == ["trigger: Web/1 is unhealthy"]
    cluster.command("stop Web")
    cluster.advance(60)
    assert (cluster.findings, cluster.receivers.actions) == ([], ["trigger", "resolve"])


def test__ordinary_starts__do_not_add_up_to_an_alert__nor_join_that_of_another_agent(simulate):
    slow = agent(count=1, startupWaitSeconds=600)
    cluster = simulate(slow, DB, first="not_serving", notify=NOTIFY)
    for _ in range(4):
        cluster.advance(3)
        cluster.set_health("Worker/1", "serving")
        cluster.advance(10)
        cluster.command("restart Worker --no-wait")
    assert cluster.receivers.heard == ["trigger: Db/1 is unhealthy"]


def test__member_that_serves_between_its_crashes__stays_a_problem(simulate):
    cluster = simulate(agent(count=1, probe="none"))
    for _ in range(2):
        cluster.exit("Worker/1", 1)
        cluster.advance(5)
    assert (cluster.states, len(cluster.findings)) == ({"Worker/1": "serving"}, 1)
    cluster.advance(30)
    assert cluster.findings == []


@pytest.mark.parametrize("attempt", ["start", "reboot"])
def test__agent_that_was_given_up_and_tries_again__its_incident_ends_only_when_it_has_served(simulate, attempt):
    limited = agent(count=1, intensity=1, startupWaitSeconds=200)
    cluster = simulate(limited, notify={"ops": NOTIFY["ops"] | {"unhealthySeconds": 1000}})
    for _ in range(2):
        fall_ill(cluster)
        cluster.exit("Worker/1", 1)
        cluster.advance(5)
    cluster.advance(20)
    assert cluster.receivers.heard == ["trigger: Worker was given up"]
    if attempt == "start":
        cluster.command("start Worker --no-wait")
    else:
        reboot(cluster)
    cluster.advance(150)
    assert cluster.receivers.actions == ["trigger"]
    recover(cluster)
    cluster.advance(60)
    assert cluster.receivers.actions == ["trigger", "resolve"]


def test__cluster_that_has_ended_itself__its_incident_ends_only_when_its_members_have_served(simulate):
    essential = agent(count=1, intensity=0, essential=True, startupWaitSeconds=200)
    cluster = simulate(essential, notify={"ops": NOTIFY["ops"] | {"unhealthySeconds": 1000}})
    fall_ill(cluster)
    cluster.exit("Worker/1", 1)
    cluster.advance(1)
    assert (cluster.exit_code, cluster.receivers.heard) == (1, ["trigger: the cluster was given up"])
    cluster.launch()
    cluster.advance(150)
    assert cluster.receivers.actions == ["trigger"]
    recover(cluster)
    cluster.advance(60)
    assert cluster.receivers.actions == ["trigger", "resolve"]


@pytest.mark.parametrize("command", ["", "stop Migrate"])
def test__step_that_has_succeeded_hangs_at_a_boot__holds_nobody_back_for_long(simulate, command):
    cluster = simulate(STEP, APP)
    end_step(cluster, 0)
    reboot(cluster)
    cluster.advance(10)
    assert cluster.states["Web/1"] == "pending"
    if command:
        cluster.command(command)
    else:
        cluster.advance(6)
        assert (cluster.states["Migrate/1"], "has not completed yet" in cluster.findings[0]) == ("serving", True)
    assert cluster.states["Web/1"] == "serving"


def test__agent_waits_for_a_step__only_a_start_of_it_alone_ends_the_wait(simulate):
    cluster = simulate(STEP, APP)
    cluster.command("start all --no-wait")
    cluster.advance(100)
    assert cluster.states["Web/1"] == "pending"
    cluster.forget_order_of_starts()
    assert "Web starts without waiting for Migrate (completed)" in cluster.run("start Web").err
    assert cluster.states["Web/1"] == "serving"


def test__name_of_a_dependency_has_a_space__start_all_keeps_the_order_and_explain_names_it(simulate):
    step = STEP | {"agentType": "Migrate Db"}
    cluster = simulate(step, agent("Web", count=1, dependsOn={"Migrate Db": "completed"}))
    cluster.command("start all --no-wait")
    cluster.advance(100)
    assert cluster.states["Web/1"] == "pending"
    assert "see why Migrate Db is not ready" in cluster.run("explain Web/1").out
