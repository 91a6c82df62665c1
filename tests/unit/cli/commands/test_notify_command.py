"""`quaestor notify` tries out all receivers."""

from __future__ import annotations

import json
from pathlib import Path

from testbed.cluster import Cluster

from quaestor_actors.adapters.records.alert_file import SavedAlerts, SavedReceiver, save_alerts
from quaestor_actors.core.alerts.incidents import Incident
from quaestor_actors.core.spec import IncidentKind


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


def test__receivers_that_only_the_files_or_only_the_cluster_have__are_named(tmp_path: Path) -> None:
    cluster = Cluster(directory=tmp_path, worker_ports=(), balancer_port=0)
    cluster.write("- {agentType: A, executablePath: sh}", cluster_extra="notify: {new: {program: /bin/true}}")
    incident = Incident(
        name="A/1", subjects=("A/1",), kind=IncidentKind.GIVEN_UP, since=0.0, reported_stages={"A/1": frozenset()}
    )
    (logs := tmp_path / "log" / cluster.name).mkdir(parents=True)
    save_alerts(logs, SavedAlerts(receivers={"ops": SavedReceiver(incidents=(incident,))}))
    remarks = cluster.run("notify", "-c", str(tmp_path)).stderr
    assert "ops is not in the files, and has open incidents: A/1" in remarks
    assert "the cluster has no record of new" in remarks
