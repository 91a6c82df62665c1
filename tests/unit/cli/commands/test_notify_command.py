"""`quaestor notify` tries out all receivers."""

from __future__ import annotations

import json
from pathlib import Path

from testbed.cluster import Cluster


def test__trial__shows_who_gets_messages(tmp_path: Path) -> None:
    cluster = Cluster(directory=tmp_path, worker_ports=(), balancer_port=0)
    good_program = f"/bin/sh -c 'echo $QUAESTOR_ALERT_ACTION $QUAESTOR_ALERT_ID >> {tmp_path}/got'"
    cluster.write(
        "- {agentType: A, executablePath: sh}",
        cluster_extra="notify: {good: {program: GOOD}, bad: {program: /bin/sh -c 'exit 3'}}".replace(
            "GOOD", good_program
        ),
    )
    command = ("notify", "-c", str(tmp_path), "-o", "json")
    answer = cluster.run(*command)
    assert (answer.returncode, {each["trial"] for each in json.loads(answer.stdout)["receivers"]}) == (0, {None})
    answer = cluster.run(*command, "--test")
    good, bad = (each["trial"] for each in json.loads(answer.stdout)["receivers"])
    assert (answer.returncode, good["arrived"], bad["arrived"]) == (1, True, False)
    assert bad["problem"] == "/bin/sh exited with code 3"
    assert (tmp_path / "got").read_text() == f"trigger {cluster.name} trial\nresolve {cluster.name} trial\n"
