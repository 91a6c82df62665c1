"""The JSON log of a real launcher."""

from __future__ import annotations

import json
import os
import signal
import socket
from typing import Any

import pytest
from testbed.cluster import Cluster


def lines(text: str) -> list[dict[str, Any]]:
    return [json.loads(line) for line in text.splitlines()]


@pytest.mark.long
def test__life_of_a_cluster__is_one_json_object_a_line(cluster: Cluster) -> None:
    cluster.environment_extra["QUAESTOR_LOG_FORMAT"] = "JSON"
    cluster.launch()
    os.kill(cluster.member("Worker/1")["pid"], signal.SIGKILL)
    cluster.wait_for_output("killed by SIGKILL")
    cluster.configure(agent_extra="    processCuont: 1")
    cluster.wait_for_output("everything continues as before")
    assert cluster.stop() == 0
    told = lines(cluster.output)
    assert all(line.keys() >= {"time", "level", "logger", "message"} for line in told)
    again = [line for line in told if line.get("member") == "Worker/1" and line["incarnation"] == 2]
    assert "killed by SIGKILL" in again[0]["reason"]
    assert told[-1]["message"] == "test: stopped"


def test__failed_start__is_a_json_object_too(cluster: Cluster) -> None:
    with socket.create_server(("127.0.0.1", cluster.balancer_port)):
        answer = cluster.run("cluster", "-c", str(cluster.directory), "--log-format", "json")
    assert (answer.returncode, answer.stdout) == (5, "")
    assert f"port {cluster.balancer_port} is taken" in lines(answer.stderr)[-1]["message"]
    cluster.configure(agent_extra="    processCuont: 1")
    answer = cluster.run("cluster", "-c", str(cluster.directory), "--log-format", "json")
    assert (answer.returncode, answer.stdout) == (2, "")
    (line,) = lines(answer.stderr)
    assert line["level"] == "error"
    assert "processCuont: unknown key" in line["message"]
