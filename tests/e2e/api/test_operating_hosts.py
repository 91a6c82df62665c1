"""Changes through the API of one host that concern others."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
from testbed.api_cluster import ApiClient, api_keys
from testbed.host_cluster import HostCluster, make_hosts, start_hosts
from testbed.ports import free_port

pytestmark = [pytest.mark.long, pytest.mark.timeout(400)]

AGENTS = """
- agentType: Sleeper
  executablePath: /bin/sleep
  commandLineArguments: "1000"
  probe: none
  settleSeconds: 0.1
  clusterShutdownAction: Kill
"""


@pytest.fixture
def two(tmp_path: Path) -> Iterator[tuple[list[HostCluster], ApiClient]]:
    """Yield two running hosts, and a client of the API that the first one has."""
    hosts = make_hosts(
        tmp_path, addresses=("127.0.0.1", "127.0.0.2"), agents=AGENTS, cluster_extra="applyChanges: manual"
    )
    port = free_port()
    file = hosts[0].directory / "quaestor.cluster.config.yml"
    file.write_text(file.read_text().replace("applyChanges:", f"{api_keys(tmp_path, port)}\n  applyChanges:"))
    try:
        start_hosts(hosts)
        hosts[0].wait_for_output(f"api on http://127.0.0.1:{port}")
        yield hosts, ApiClient(port)
    finally:
        for host in hosts:
            host.clean_up()


def test__members_of_another_host__are_commanded_and_name_the_token(
    two: tuple[list[HostCluster], ApiClient],
) -> None:
    (_, second), api = two
    answer = api.post("/v1/restart", select="Sleeper/1@a2", wait=30)
    (member,) = answer.document["members"]
    assert (answer.status, member["cluster_host"], member["reason"]) == (200, "a2", "restarted by deploy-bot")
    assert "restarted by deploy-bot" in second.run("events", "Sleeper/1@a2").stdout
    answer = api.post("/v1/scale", agent="Sleeper@a2", count=2, wait=30)
    assert [(each["member"], each["cluster_host"]) for each in answer.document["members"]] == [("Sleeper/2", "a2")]
    everywhere = api.post("/v1/stop", select="Sleeper/1", wait=30).document["members"]
    assert [(each["cluster_host"], each["state"]) for each in everywhere] == [("a1", "stopped"), ("a2", "stopped")]


@pytest.mark.before_release
def test__configuration__goes_from_host_to_host(two: tuple[list[HostCluster], ApiClient]) -> None:
    hosts, api = two
    for host in hosts:
        file = host.directory / "quaestor.cluster.config.yml"
        file.write_text(file.read_text().replace('"1000"', '"2000"'))
    assert api.post("/v1/apply", hosts="all").status == 400
    planned = api.get("/v1/plan", hosts="all").document["actions"]
    assert [(each["host"], each["subject"]) for each in planned] == [("a1", "Sleeper/1"), ("a2", "Sleeper/1")]
    answer = api.post("/v1/apply", hosts="all", wait=60)
    assert answer.status == 200, answer.document
    found = [(each["cluster_host"], each["result"], each["by"]) for each in answer.document["configurations"]]
    assert found == [("a1", "good", "deploy-bot on a1"), ("a2", "good", "deploy-bot on a1")]
    assert [each["cluster_host"] for each in answer.document["members"]] == ["a1", "a2"]
    answer = api.post("/v1/rollback", hosts=["a2"], wait=60)
    assert [each["how"] for each in answer.document["configurations"]] == ["rollback to 1"]
    history = api.get("/v1/history", host="A2").document["entries"]
    assert [(each["number"], each["in_force"]) for each in history] == [(1, False), (2, False), (3, True)]
    difference = api.get("/v1/history", host="a2", number=3).document["difference"]
    assert [each for each in difference if each.startswith("+ ")] == ['+  commandLineArguments: "1000"']
    assert api.get("/v1/history", host="a9").document == {"error": "there is no host 'a9'; there are a1, a2"}
    hosts[1].cut_power()
    assert api.get("/v1/history", host="a2").document["error"].startswith("host a2 sends no history: ")
