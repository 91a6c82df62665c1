"""`quaestor backup` and `restore` on hosts with floating members. The guide's test has one machine."""

from __future__ import annotations

import json
from dataclasses import replace
from pathlib import Path

import pytest
from testbed.etcd import run_etcd
from testbed.floating_hosts import run_hosts
from testbed.waiting import wait_until

from quaestor_actors.core.hosts.agreement import format_agreement, parse_agreement
from quaestor_actors.core.hosts.cluster_keys import build_agreement_key

JOB_KEY = "quaestor/clusters/test/jobs/Bills/1"
STEP_CLAIM_KEY = "quaestor/clusters/test/claims/Migrate/1"
OF_HOSTS = (
    "- {agentType: Bills, executablePath: echo, schedule: manual, floating: {}}",
    "- {agentType: Sweep, executablePath: echo, schedule: manual}",
    "- {agentType: Migrate, executablePath: echo, probe: none, restart: temporary, floating: {count: 1}}",
    "- {agentType: Import, executablePath: echo, probe: none, restart: temporary, floating: {}}",
    "- {agentType: Web, executablePath: sleep, commandLineArguments: '999', probe: none,",
    "   clusterShutdownAction: Kill, dependsOn: {Migrate: completed}}",
)


def succeed(cluster, *arguments):
    done = cluster.run(*map(str, arguments))
    assert done.returncode == 0, done.stderr
    return done.stdout


@pytest.mark.long
@pytest.mark.before_release
def test__total_loss_of_hosts__tokens_rise_and_records_return(tmp_path: Path):
    def run(name):
        (tmp_path / name).mkdir()
        return run_etcd(tmp_path / name)

    def list_jobs(host):
        # The other host may run a member before this one answers.
        found = [each for each in wait_until(host.status_or_none, what="a status")["members"] if each["job"]]
        names = [each["member"] + (each["cluster_host"] if each["member"] == "Sweep/1" else "") for each in found]
        return {
            name: (each["job"]["paused"], len(each["job"]["runs"])) for name, each in zip(names, found, strict=True)
        }

    file, options = tmp_path / "test.backup", {"names": ("a1", "a2"), "ttl_s": 10, "more_agents": OF_HOSTS}
    with run("old") as etcd, run_hosts(tmp_path / "old", etcd, **options) as hosts:
        hosts.wait_running("Witness/1")
        wait_until(lambda: len(list_jobs(hosts["a1"])) == 3 and "succeeded" in str(hosts.keys("steps/")), 60, "all")
        for command in ("restart Migrate@a1", "run-now Bills Sweep@a2", "stop Bills Sweep@a2"):
            succeed(hosts["a1"], *command.split())
        saved, steps = list_jobs(hosts["a1"]), hosts.keys("steps/")
        wait_until(lambda: json.loads(etcd.ctl("get", "--print-value-only", JOB_KEY))["paused"], what="the pause")
        assert "3 job records, 1 step record" in succeed(hosts["a1"], "backup", file)
        etcd.ctl("del", "quaestor/clusters/test/claims/Witness/1")
        token = wait_until(lambda: hosts.testimonies()[1:], what="a token after the backup")[0].token

    with run("new") as etcd, run_hosts(tmp_path / "new", etcd, **options) as hosts:
        hosts.wait_running("Witness/1")
        wait_until(lambda: len(list_jobs(hosts["a1"])) == 3 and "succeeded" in str(hosts.keys("steps/")), 60, "all")
        assert hosts.testimonies()[-1].token < token

        # A step's claim outlives its run for a moment.
        wait_until(lambda: "Migrate/1" not in hosts.keys("claims/"), what="the end of the step's claim")
        etcd.ctl("put", STEP_CLAIM_KEY, "a9")
        plan = hosts["a1"].run("restore", str(file), "--yes").stdout
        etcd.ctl("del", STEP_CLAIM_KEY)
        assert "restart Witness/1 with a new token" in plan
        assert ("start Import/1" in plan, "start Migrate/1" in plan, "start Bills/1" in plan) == (True, False, False)

        wait_until(lambda: hosts.testimonies()[-1].token > token, what="a higher token")
        wait_until(lambda: list_jobs(hosts["a1"]) == saved, what="the records")
        assert (saved["Bills/1"], saved["Sweep/1a2"], hosts.keys("steps/")) == ((True, 1), (True, 1), steps)
        succeed(hosts["a1"], "restart", "Migrate@a1")
        succeed(hosts["a1"], "run-now", "Bills")

        agreement = parse_agreement(etcd.ctl("get", "--print-value-only", build_agreement_key("test")))
        others = {item: count for item, count in agreement.count_by_host_or_agent.items() if not item.endswith("a1")}
        etcd.ctl(
            "put", build_agreement_key("test"), format_agreement(replace(agreement, count_by_host_or_agent=others))
        )
        refused = hosts["a1"].run("restore", str(file), "--yes")
        assert (refused.returncode, "does not list a1" in refused.stderr) == (5, True)
