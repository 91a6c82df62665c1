"""Where the machine allows no limits, members run, and launcher, `check` and `doctor` say what to grant."""

from __future__ import annotations

import json
import os
from pathlib import Path

import pytest
from testbed.cluster import Cluster

from quaestor_actors.adapters.members.limit_rights import detect_rights
from quaestor_actors.core.diagnosis.limit_rights import find_machine_problem
from quaestor_actors.core.member.limits import CgroupController


def test__machine_without_the_controller__member_runs__and_the_warning_is_at_the_key(cluster: Cluster) -> None:
    found = find_machine_problem(detect_rights(os.getpid(), cluster.directory), CgroupController.MEMORY)
    if found is None:
        pytest.skip("this machine has cgroup v2 with the memory controller: see tests/e2e/limits")
    cluster.write("""
      - agentType: Job
        executablePath: sleep
        commandLineArguments: "100000"
        probe: none
        clusterShutdownAction: Kill
        memoryLimitMegabytes: 50
    """)
    where = f"{cluster.directory}/quaestor.cluster.config.yml:11:25: agents[0].memoryLimitMegabytes"
    warning = f"{where}: members run without this limit: {found.cause}; {found.remedy}"
    checked = cluster.run("check", "-c", str(cluster.directory))
    assert checked.returncode == 0
    assert warning in checked.stderr
    cluster.launch(wait_for=warning)
    cluster.wait_for_output("Job/1")
    pid = cluster.wait_for_member("Job/1", "serving")["pid"]
    assert Path(f"/proc/{pid}/cgroup").read_text() == Path("/proc/self/cgroup").read_text()
    findings = json.loads(cluster.run("doctor", "-c", str(cluster.directory), "-o", "json").stdout)["findings"]
    assert [(each["where"], each["remedy"]) for each in findings if each["check"] == "limits"] == [
        (where, found.remedy)
    ]
