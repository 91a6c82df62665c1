"""Jobs whose supervisor is slow, whose file hangs, or whose record another host has written."""

from __future__ import annotations

from types import SimpleNamespace

from support.simple_tree import agent

from quaestor_actors.actors.agent.job_runs import JobRuns
from quaestor_actors.actors.alerts.alert_conditions import LatestClusterViews, find_host_alert_conditions
from quaestor_actors.actors.messages.agent import MemberCommand
from quaestor_actors.adapters.records import job_file
from quaestor_actors.core.hosts import cluster_keys
from quaestor_actors.core.job.record import JobHistory, JobRun, format_job_record, parse_job_record
from quaestor_actors.core.probe import ProbeKind, ProbeSpec
from quaestor_actors.core.restart import RestartType
from quaestor_actors.core.spec import (
    Floating,
    HostSpec,
    JobSpec,
    MissedRuns,
    RestartSpec,
    Slot,
    StoreSpec,
)
from quaestor_actors.core.store import Put
from quaestor_actors.util import bounded

JOB = "Backup/1"
OFTEN = "*/10 * * * * *"
"""Every ten seconds, as the lease of a floating job costs a test much time for each second."""
ON_HOSTS = {
    "hosts": (HostSpec(name="a1", address="10.0.0.1"), HostSpec(name="a2", address="10.0.0.2")),
    "host": "a1",
    "stores": (StoreSpec(endpoints=(("etcd", 2379),), lease_ttl_s=10.0),),
}
FLOATS = {"floating": Floating(agent="Backup", count=1), "numbers": ()}
RECORD_KEY = cluster_keys.build_job_record_key("hello", Slot("Backup", 1))


def job(schedule="*/5 * * * *", *, of_agent=None, time_zone="UTC", **rules):
    """Return a job. The clock begins at 22:13:20, so its first time comes after 100 s."""
    return agent(
        "Backup",
        count=1,
        ports=(),
        service_names=(),
        probe=ProbeSpec(kind=ProbeKind.NONE),
        restart=RestartSpec(type=RestartType.TEMPORARY),
        job=JobSpec(schedule=schedule, time_zone=time_zone, **rules),
        **(of_agent or {}),
    )


def runs(tree):
    return tree.shown(JOB).job.runs


def outcomes(tree):
    return [run.outcome for run in runs(tree)]


def finish(tree, code=0):
    tree.processes.exit(tree.member(JOB), code)
    tree.settle()


def work(tree, seconds, *, step_s=10):
    """Let time pass, in which each run ends soon."""
    for _ in range(seconds // step_s):
        tree.pass_time(step_s)
        if JOB in tree.members:
            finish(tree)


def test__time_that_passes_while_the_supervisor_works__is_not_lost(start, monkeypatch):
    tree = start(job())
    tree.pass_time(99)
    write_events = JobRuns.record_runs

    def slowly(*arguments):
        monkeypatch.undo()
        tree.clock.jump(2)
        write_events(*arguments)

    monkeypatch.setattr(JobRuns, "record_runs", slowly)
    tree.command(MemberCommand.START, "Backup")
    tree.pass_time(0.1)
    assert len(tree.spawned) == 1


def hang_logs(patch, tree):
    def call(subject, function, *arguments):
        if subject == tree.directory / "logs" / "Backup.runs":
            raise bounded.UnresponsiveError(subject)
        return function(*arguments)

    patch.setattr(job_file, "bounded", SimpleNamespace(read_with_timeout=call, write_with_timeout=call))


def test__record_that_cannot_be_written__reaches_the_next_supervisor_and_then_its_file(start, monkeypatch):
    tree = start(job())
    with monkeypatch.context() as patch:
        hang_logs(patch, tree)
        tree.pass_time(101)
        finish(tree, 1)
        tree.kill("agents")
        tree.pass_time(3)
        assert outcomes(tree) == ["failed"]
    tree.pass_time(3)
    assert parse_job_record((tree.directory / "logs" / "Backup.runs").read_text()).runs == runs(tree)


def test__record_that_cannot_be_read__ends_no_incident_and_is_awaited_no_longer_than_needed(start, monkeypatch):
    tree = start(job(None))
    with monkeypatch.context() as patch:
        hang_logs(patch, tree)
        tree.kill("agents")
        tree.pass_time(3)
        assert tree.shown(JOB).reason.endswith("Backup.runs does not answer")
        assert list(find_host_alert_conditions(LatestClusterViews(members={JOB: tree.shown(JOB)}), host="", at=0)) == [
            JOB,
            "Backup",
        ]
    tree.pass_time(3)
    assert "does not answer" not in tree.shown(JOB).reason


# Once in the cluster


def in_store(tree, call):
    return tree.world.loop.run_until_complete(call(tree.world.store))


def stored(tree):
    entries = in_store(tree, lambda store: store.range(RECORD_KEY)).entries
    return parse_job_record(entries[0].value) if entries else None


def lose_lease(tree):
    (entry,) = in_store(tree, lambda store: store.range(cluster_keys.build_host_key("hello", "a1"))).entries
    in_store(tree, lambda store: store.revoke(entry.lease))


def test__host_that_takes_over_with_a_slow_clock__repeats_no_time_and_reports_the_lost_run(start):
    tree = start(job(OFTEN, of_agent=FLOATS, missed=MissedRuns.CATCH_UP), **ON_HOSTS)
    tree.pass_time(3)
    due_at, before = tree.shown(JOB).job.next_at, stored(tree)
    run = JobRun(number=1, outcome="running", at=due_at, due_at=due_at, host="a2")
    of_other = JobHistory(schedule=before.schedule, covered=((due_at - 100, due_at),), runs=(run,))
    lose_lease(tree)
    in_store(tree, lambda store: store.transact([Put(key=RECORD_KEY, value=format_job_record(of_other))]))
    tree.pass_time(15)
    assert (tree.spawned, tree.shown(JOB).last_failure) == ([], "run 1 failed: lost with its host a2")
    work(tree, 3, step_s=3)
    assert outcomes(tree) == ["failed", "succeeded"]
