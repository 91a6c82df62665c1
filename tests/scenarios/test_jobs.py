"""Jobs: schedules, outcomes, crashes, clocks that jump, and the record in etcd."""

import json
from contextlib import closing

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from support.simulation import ETCD, HOSTS, Simulation, agent

JOB = "Backup/1"
DAY_S = 86400
NEVER_SOON = "0 0 1 1 *"
OFTEN = "*/10 * * * * *"
"""Every ten seconds, as the lease of a floating job costs a test much time for each second."""
RECORD, HOST = "quaestor/clusters/hello/jobs/Backup/1", "quaestor/clusters/hello/hosts/a1"
NOTIFY = {"ops": {"program": "/bin/true"}}


def job(schedule="*/5 * * * *", **keys):
    """Return a job. The clock begins at 22:13:20, so its first time comes after 100 s."""
    usual = {"port": None, "processCount": None, "serviceNames": None, "timeZone": "UTC"}
    return agent("Backup", schedule=schedule, **usual | keys)


def start_floating(simulate, *others, schedule=OFTEN, **keys):
    return simulate(job(schedule, floating={"count": 1}), *others, ETCD, **HOSTS, **keys)


def runs(cluster):
    return cluster.member(JOB)["job"]["runs"]


def outcomes(cluster):
    return [run["outcome"] for run in runs(cluster)]


def work(cluster, seconds, *, step_s=10):
    """Let time pass, in which each run ends soon."""
    for _ in range(seconds // step_s):
        cluster.advance(step_s)
        if JOB in cluster.running:
            cluster.exit(JOB)


def down_for(cluster, seconds):
    cluster.terminate()
    cluster.advance(seconds)
    cluster.launch()
    cluster.advance(1)


def test__job__starts_at_its_times_alone_and_keeps_each_result(simulate):
    cluster = simulate(job())
    cluster.advance(99)
    assert (cluster.started(), cluster.member(JOB)["reason"]) == ([], "next run at 2023-11-14 22:15 UTC")
    cluster.advance(8)
    cluster.exit(JOB, 3)
    assert cluster.member(JOB)["last_failure"] == "run 1 failed after 7.0 s: exited with code 3"
    cluster.advance(292)
    assert len(cluster.started()) == 1, "a failed run is not repeated"
    cluster.advance(3)
    cluster.exit(JOB)
    results = [(run["outcome"], run["exit_code"], run["duration_s"]) for run in runs(cluster)]
    assert results == [("failed", 3, 7), ("succeeded", 0, 2)]
    shown = cluster.member(JOB)
    assert (shown["failed_at"], shown["restarts"], shown["job"]["totals"]) == (None, 0, {"failed": 1, "succeeded": 1})
    assert [(each["after"], each["run"], each["exit_code"]) for each in cluster.events(JOB)] == [
        ("running", 1, None),
        ("failed", 1, 3),
        ("running", 2, None),
        ("succeeded", 2, 0),
    ]


def test__failure__is_an_incident_until_a_run_succeeds(simulate):
    cluster, heard = simulate(job(NEVER_SOON), notify=NOTIFY), []
    for code in (3, None, 0):
        cluster.command("run-now Backup --no-wait")
        cluster.command("stop Backup") if code is None else cluster.exit(JOB, code)
        cluster.advance(40)
        heard.append(cluster.receivers.actions)
    assert heard == [["trigger"], ["trigger"], ["trigger", "resolve"]]


@pytest.mark.parametrize(
    ("rule", "while_it_runs", "afterwards"),
    [
        ("skip", ["running", "skipped", "skipped"], ["succeeded", "skipped", "skipped"]),
        ("queue", ["running"], ["succeeded", "running"]),
        ("replace", ["stopped", "stopped", "running"], ["stopped", "stopped", "succeeded"]),
    ],
)
def test__run_that_lasts_over_two_more_times__follows_the_rule(simulate, rule, while_it_runs, afterwards):
    cluster = simulate(job("* * * * *", overlappingRuns=rule))
    cluster.advance(170)
    assert outcomes(cluster) == while_it_runs
    cluster.exit(JOB)
    assert outcomes(cluster) == afterwards


def test__run_that_takes_too_long__is_stopped_and_has_failed__also_under_another_supervisor(simulate):
    cluster = simulate(job(maxRunSeconds=50))
    cluster.advance(120)
    cluster.kill("agents")
    cluster.advance(29)
    assert outcomes(cluster) == ["running"]
    cluster.advance(2)
    assert cluster.member(JOB)["last_failure"] == "run 1 failed after 50.0 s: took longer than maxRunSeconds (50 s)"


@pytest.mark.parametrize(
    ("rule", "down_s", "expected"),
    [
        ("skip", 130, ["running"]),
        ("skip", 1200, ["missed"]),
        ("skip", 1020, ["missed", "running"]),
        ("catch_up", 1200, ["running"]),
        ("catch_up", 1020, ["running"]),
        ("catch_up", 50, []),
    ],
)
def test__times_while_the_cluster_was_down__follow_the_rule(simulate, rule, down_s, expected):
    cluster = simulate(job(missedRuns=rule))
    down_for(cluster, down_s)
    assert (outcomes(cluster), len(cluster.started())) == (expected, expected.count("running"))


@pytest.mark.parametrize("rule", ["skip", "catch_up"])
@pytest.mark.parametrize("is_restarted", [False, True])
def test__clock_that_is_set_back__repeats_no_run(simulate, rule, is_restarted):
    cluster = simulate(job("* * * * *", missedRuns=rule))
    work(cluster, 110)
    cluster.clock.turn_wall_clock(-100)
    if is_restarted:
        down_for(cluster, 5)
    work(cluster, 140)
    assert len(cluster.started()) == 2
    work(cluster, 20)
    assert [run["due_at"][14:19] for run in runs(cluster)] == ["14:00", "15:00", "16:00"]


def test__clock_that_was_wrong_by_a_year__does_not_stop_the_job_for_a_year(simulate):
    cluster = simulate(job("* * * * *"))
    for days in (365, -365):
        work(cluster, 70)
        cluster.clock.turn_wall_clock(days * DAY_S)
    before = len(cluster.started())
    work(cluster, 190)
    assert len(cluster.started()) >= before + 2


@settings(max_examples=5)
@given(
    steps=st.lists(st.integers(-900, 900) | st.sampled_from(["agents", "root", "down"]), max_size=6),
    rule=st.sampled_from(["skip", "catch_up"]),
)
def test__any_changes_of_the_clock_and_crashes__run_no_time_twice(tmp_path_factory, steps, rule):
    with closing(Simulation(tmp_path_factory.mktemp("cluster"))) as cluster:
        cluster.configure(job(missedRuns=rule), balancer=None)
        cluster.launch()
        started = {}
        for step in (0, *steps):
            if isinstance(step, int):
                cluster.clock.turn_wall_clock(step)
            elif step == "down":
                down_for(cluster, 100)
            else:
                cluster.kill(step)
            work(cluster, 200, step_s=50)
            begun = (run for run in runs(cluster) if run["outcome"] not in {"missed", "skipped"})
            started |= {run["number"]: run["due_at"] for run in begun}
        assert len(set(started.values())) == len(started) == len(cluster.started())


@pytest.mark.parametrize("floats", [False, True])
@pytest.mark.parametrize("after", range(8))
def test__supervisor_that_dies_at_any_point_of_a_start__starts_no_run_twice(simulate, after, floats):
    cluster = start_floating(simulate) if floats else simulate(job(OFTEN))
    cluster.advance(9)
    cluster.kill("agent/Backup", after=after)
    cluster.advance(6)
    cluster.call_off_kill()
    (outcome,) = outcomes(cluster)
    assert (len(cluster.started()) <= 1, outcome == "running") == (True, JOB in cluster.running)
    work(cluster, 8, step_s=2)
    assert outcomes(cluster)[1:] == ["succeeded"]


def test__run_that_outlives_the_cluster__is_adopted__or_its_unknown_result_is_a_problem(simulate):
    cluster = simulate(job(NEVER_SOON, clusterShutdownAction="None"))
    cluster.command("run-now Backup --no-wait")
    down_for(cluster, 20)
    assert (outcomes(cluster), len(cluster.started())) == (["running"], 1)
    cluster.exit(JOB)
    assert runs(cluster)[0]["duration_s"] == pytest.approx(21)
    cluster.command("run-now Backup --no-wait")
    cluster.terminate()
    cluster.exit(JOB)
    cluster.launch()
    assert (outcomes(cluster)[1], "may have failed" in cluster.findings[0]) == ("unknown", True)


def test__commands__pause_resume_and_run_the_job(simulate):
    cluster = simulate(job())
    for command in ("start", "restart", "restart --rolling", "drain"):
        cluster.run(f"{command} all --no-wait")
    assert cluster.started() == []
    cluster.command("run-now Backup --no-wait")
    cluster.command("stop Backup")
    down_for(cluster, 1000)
    assert (outcomes(cluster), cluster.member(JOB)["job"]["paused"]) == (["stopped"], True)
    cluster.command("run-now Backup --no-wait")
    cluster.exit(JOB)
    cluster.command("start Backup")
    work(cluster, 300)
    assert outcomes(cluster) == ["stopped", "succeeded", "succeeded"]


def test__job_that_is_removed_and_added_again__keeps_its_runs_and_its_pause(simulate):
    cluster = simulate(job(), agent(count=1))
    cluster.command("run-now Backup --no-wait")
    cluster.command("stop Backup")
    for agents in ((agent(count=1),), (job(), agent(count=1))):
        cluster.apply(*agents)
        cluster.advance(10)
        assert len(cluster.states) == len(agents)
    assert (outcomes(cluster), cluster.member(JOB)["job"]["paused"]) == (["stopped"], True)


def test__changed_job__lets_its_run_go_on_and_misses_nothing(simulate):
    cluster = simulate(job("15 22 * * *"))
    cluster.advance(500)
    cluster.apply(job(executablePath="/bin/true"))
    assert (outcomes(cluster), len(cluster.started()), cluster.status()["agents"][0]["to_replace"]) == (
        ["running"],
        1,
        [],
    )
    cluster.exit(JOB)
    work(cluster, 210)
    assert (outcomes(cluster), cluster.member(JOB)["job"]["schedule"]) == (["succeeded"] * 2, "*/5 * * * *")


def test__changed_time_zone__is_a_new_schedule_that_has_missed_nothing(simulate):
    cluster = simulate(job("15 23 * * *"))
    cluster.advance(200)
    cluster.apply(job("15 23 * * *", timeZone="Europe/Berlin"))
    cluster.advance(1)
    assert (outcomes(cluster), cluster.member(JOB)["reason"]) == ([], "next run at 2023-11-15 23:15 CET")


def test__service_becomes_a_job__and_a_service_again(simulate):
    cluster = simulate(agent("Backup"))
    cluster.apply(job())
    cluster.advance(50)
    assert (cluster.running, list(cluster.states)) == ({}, [JOB])
    work(cluster, 100)
    assert outcomes(cluster) == ["succeeded"]
    cluster.apply(agent("Backup"))
    cluster.advance(10)
    assert (cluster.states, cluster.member(JOB).get("job")) == ({JOB: "serving", "Backup/2": "serving"}, None)


@pytest.mark.parametrize(("rule", "expected"), [("skip", ["missed"]), ("catch_up", ["running"])])
def test__job_that_waits_for_another_agent__follows_the_rule_for_missed_runs(simulate, rule, expected):
    database = agent("Database", count=1, startupWaitSeconds=600)
    cluster = simulate(database, job(missedRuns=rule, dependsOn={"Database": "serving"}), first="not_serving")
    cluster.advance(200)
    cluster.set_health("Database/1", "serving")
    cluster.advance(1)
    assert outcomes(cluster) == expected


def test__damaged_record__is_reported_and_the_job_goes_on(simulate, caplog):
    cluster = simulate(job())
    cluster.terminate()
    (cluster.logs / "Backup.runs").write_text('{"version": 1')
    cluster.launch()
    work(cluster, 150)
    assert outcomes(cluster) == ["succeeded"]
    assert "Backup.runs cannot be read, so the job loses its history and any pause" in caplog.text


# Once in the cluster


def read_stored_runs(cluster):
    return json.loads(cluster.etcd.read(RECORD)[""].value)["runs"]


def test__floating_job__keeps_its_record_in_etcd_until_it_is_removed(simulate):
    other = agent(port=None, processCount=None, floating={"count": 1})
    cluster = start_floating(simulate, other)
    work(cluster, 12, step_s=6)
    assert outcomes(cluster) == ["succeeded"]
    assert [(run["outcome"], run["host"]) for run in read_stored_runs(cluster)] == [("succeeded", "a1")]
    assert not (cluster.logs / "Backup.runs").exists()
    cluster.apply(other, ETCD)
    cluster.advance(5)
    assert cluster.etcd.read(RECORD) == {}


def test__floating_job_that_waits_for_its_record__has_not_recovered_from_a_failed_run(simulate):
    cluster = start_floating(simulate, schedule=NEVER_SOON, notify=NOTIFY)
    cluster.advance(31)
    cluster.command("run-now Backup --no-wait")
    cluster.advance(1)
    cluster.exit(JOB, 3)
    cluster.advance(7)
    cluster.etcd.revoke(HOST)
    cluster.advance(10)
    assert cluster.receivers.heard == ["trigger: Backup/1 has failed"]


@pytest.mark.parametrize("earlier", [0, 1])
def test__floating_job__starts_no_run_that_etcd_does_not_have(simulate, earlier):
    cluster = start_floating(simulate)
    cluster.advance(9 + 10 * earlier)
    cluster.hang("coordinator")
    if earlier:
        cluster.exit(JOB)
    cluster.advance(3)
    assert (len(cluster.started()), len(read_stored_runs(cluster))) == (earlier, earlier)
    cluster.resume("coordinator")
    cluster.advance(1)
    assert (len(cluster.started()), len(read_stored_runs(cluster))) == (earlier + 1, earlier + 1)


def test__lost_lease__kills_the_run__does_not_repeat_it__and_runs_the_next_time(simulate):
    cluster = start_floating(simulate)
    cluster.advance(11)
    cluster.etcd.revoke(HOST)
    cluster.advance(8)
    assert (cluster.running, len(cluster.started())) == ({}, 1)
    work(cluster, 4, step_s=2)
    assert [run["outcome"] for run in read_stored_runs(cluster)] == ["failed", "succeeded"]


@pytest.mark.parametrize(
    ("missed", "away_s", "expected"), [("skip", 20, "running"), ("skip", 100, "missed"), ("catch_up", 150, "running")]
)
def test__run_falls_due_while_its_dependency_is_away__waits_by_the_rule(simulate, missed, away_s, expected):
    cluster = simulate(agent("Db", count=1), job(dependsOn=["Db"], missedRuns=missed))
    cluster.command("stop Db")
    cluster.advance(110)
    assert (outcomes(cluster), cluster.member(JOB)["reason"]) == ([], "a run waits for Db (serving)")
    assert "see why Db is not ready" in cluster.findings[0]
    cluster.advance(away_s)
    cluster.command("start Db")
    assert outcomes(cluster) == [expected]


def test__run_now__does_not_wait_for_a_dependency(simulate):
    cluster = simulate(agent("Db", count=1), job(dependsOn=["Db"]))
    cluster.command("stop Db")
    cluster.command("run-now Backup --no-wait")
    assert outcomes(cluster) == ["running"]


def test__result_is_lost_in_an_upgrade__is_a_problem_and_an_alert(simulate):
    cluster = simulate(job(clusterShutdownAction="None"), notify=NOTIFY)
    cluster.advance(105)
    cluster.terminate()
    cluster.exit(JOB, 2)
    cluster.launch()
    cluster.advance(20)
    assert (outcomes(cluster), cluster.receivers.heard) == (["unknown"], ["trigger: Backup/1 has failed"])
    assert "unknown result" in cluster.findings[0]
