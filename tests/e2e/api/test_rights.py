"""A token for some agents gets nothing of the others, from any operation of the OpenAPI document."""

from __future__ import annotations

import json
import re
import socket
import zlib
from base64 import b64decode
from collections.abc import Iterator
from itertools import product
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

import pytest
from e2e.api.described_api import DESCRIBED, OPERATIONS, check_described
from e2e.api.event_stream import EventStream
from testbed.api_cluster import TOKENS, ApiClient, api_keys
from testbed.cluster import Cluster
from testbed.host_cluster import make_hosts
from testbed.ports import free_port
from testbed.waiting import wait_until

from quaestor_actors.core.access.limited_answers import HIDDEN_PLACEHOLDER

OWN = "sleeper Waiter Squatted Absent"
"""The agents of the token. The first is in another case, and the last is not configured."""
FOREIGN = re.compile(r"Sleep\b|Sleeper-Admin|Other[A-Z]\w+|salary|no-such-program")
"""The names of the other agents, their output, and their programs."""
SLEEP = "exec sleep 10000"
FAIL = "echo Error: salary of employee 7; exit 1"


def agent(name: str, script: str = SLEEP, **keys: Any) -> dict[str, Any]:
    usual = {"clusterShutdownAction": "Kill", **({} if "schedule" in keys else {"probe": "none", "settleSeconds": 1})}
    return {"agentType": name, "executablePath": "sh", "commandLineArguments": f"-c '{script}'", **usual, **keys}


def in_yaml(*agents: dict[str, Any]) -> str:
    return "".join(f"- {json.dumps(each)}\n" for each in agents)


def limit_token(directory: Path) -> None:
    file = directory / "tokens"
    file.write_text(file.read_text().replace(TOKENS["web-team"], TOKENS["web-team"].replace("Sleeper", OWN)))


def list_agents(ports: list[int], deployed: str = SLEEP) -> list[dict[str, Any]]:
    slow = {"backoffInitialSeconds": 600, "backoffMaxSeconds": 600}
    return [
        agent("Sleeper", f"echo own words; {SLEEP}", processCount=2),
        agent("Waiter", dependsOn={"otherSick": "serving"}),
        agent("Squatted", ports=[ports[0]], **slow),
        agent("Sleep", f"echo salary; {SLEEP}"),
        agent("Sleeper-Admin", FAIL, **slow),
        agent("OtherMissing", executablePath="no-such-program", **slow),
        agent("OtherSick", probe="exec", probeCommand=f"sh -c '{FAIL}'", startupWaitSeconds=600),
        agent("OtherGivesUp", FAIL, intensity=0),
        agent("OtherJob", FAIL, schedule="0 0 1 1 *"),
        agent("OtherSquatted", ports=[ports[1]], **slow),
        agent("OtherWaiter", dependsOn={"OtherSick": "serving"}),
        agent("OtherDeployed", deployed),
    ]


@pytest.fixture(scope="module")
def served(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Cluster, ApiClient]]:
    """Run a cluster whose other agents fail in every way. It has the name of an own agent."""
    directory, port = tmp_path_factory.mktemp("rights"), free_port()
    cluster = Cluster(directory=directory, worker_ports=(), balancer_port=0, name="Sleeper")
    extra = api_keys(directory, port, others=["applyChanges: manual", "strategy: one_for_all", "intensity: 1"])
    limit_token(directory)
    api, program = ApiClient(port), directory / "no-such-program"
    program.symlink_to("/bin/sh")
    with socket.create_server(("127.0.0.1", 0)) as one, socket.create_server(("127.0.0.1", 0)) as other:
        ports = [each.getsockname()[1] for each in (one, other)]
        cluster.write(in_yaml(*list_agents(ports), agent("OtherRemoved", f"echo salary; {SLEEP}")), cluster_extra=extra)
        try:
            cluster.launch(wait_for=f"api on http://127.0.0.1:{port}")
            wait_until(lambda: "gave_up" in {each["phase"] for each in cluster.status()["agents"]}, 60)
            for name in ("OtherDeployed/1", "OtherRemoved/1", "Sleeper/1", "Sleeper/2", "Sleep/1"):
                cluster.wait_for_member(name, "serving")
            assert api.post("/v1/run-now", select="OtherJob", wait=60).status == 424
            cluster.write(in_yaml(*list_agents(ports)), cluster_extra=extra)
            # The configuration comes into force, but not all of its members serve.
            assert api.post("/v1/apply", wait=60).status == 424
            wait_until(lambda: "OtherRemoved" not in {each["agent"] for each in cluster.status()["agents"]}, 60)
            cluster.write(in_yaml(*list_agents(ports, FAIL)), cluster_extra=extra)
            assert api.post("/v1/apply", wait=60).status == 424
            # Only now: a change that needs a missing program is refused.
            program.unlink()
            api.post("/v1/restart", select="OtherMissing")
            wait_until(lambda: program.name in cluster.member("OtherMissing/1")["reason"], 60)
            yield cluster, api
        finally:
            cluster.clean_up()


@pytest.fixture
def team(api: ApiClient) -> ApiClient:
    return ApiClient(api.port, "web-team")


def list_requests(method: str, path: str, *names: str) -> Iterator[dict[str, Any]]:
    """Yield values for an operation: each kind of name, once and as a stream."""
    described = DESCRIBED["paths"][path][method]
    body = described.get("requestBody", {}).get("content", {}).get("application/json", {}).get("schema", {})
    known = {*body.get("properties", ()), *(each["name"] for each in described.get("parameters", ()))}
    usual = {"count": 2, "duration": "1m", "signal": "CONT", "since": "1h", "wait": 0.01}
    choices = {"select": [None, *names], "agent": names, "follow": [False, True]}
    for chosen in product(*([(name, each) for each in values] for name, values in choices.items() if name in known)):
        yield {name: value for name, value in (*usual.items(), *chosen) if name in known and value is not None}


def ask(api: ApiClient, method: str, path: str, values: dict[str, Any]) -> str:
    """Return an answer that fits its description; of a stream the first message, with the names in its id."""
    query, body = ("", json.dumps(values)) if method == "post" else (f"?{urlencode(values)}", None)
    with api.opened(method.upper(), f"{path}{query}", body, Accept="text/event-stream") as answer:
        media_type, place = answer.headers.get_content_type(), ""
        if media_type == "text/event-stream":
            fields = [line.decode().partition(": ") for line in iter(answer.readline, b"\n")]
            text = "".join(value for name, _, value in fields if name == "data")
            place = fields[-1][2]
            place = zlib.decompress(b64decode(place)).decode() if path == "/v1/logs" else place
        else:
            text = answer.read().decode()
        assert answer.status < 500, text
        check_described(method, path, answer.status, media_type, text)
    return text + place


def find_leaks(api: ApiClient, method: str, path: str, *names: str) -> dict[str, list[str]]:
    answers = {str(values): ask(api, method, path, values) for values in list_requests(method, path, *names)}
    return {values: found for values, text in answers.items() if (found := FOREIGN.findall(text))}


def test__unlimited_token__sees_every_failure(api: ApiClient) -> None:
    status = api.get("/v1/status").document
    reasons = {each["member"]: f"{each['reason']} {each['last_failure']} {each['check']}" for each in status["members"]}
    for name in ("Sleeper-Admin", "OtherGivesUp", "OtherJob"):
        assert "salary" in reasons[f"{name}/1"]
    assert "is taken by pid" in reasons["OtherSquatted/1"]
    assert "salary" in status["change"]["reason"]
    assert re.search("OtherGivesUp gave up.*salary", json.dumps(api.get("/v1/events", select="Sleeper/1").document))
    for path in ("status", "top", "explain", "events", "logs", "overview", "history", "plan"):
        assert find_leaks(api, "get", f"/v1/{path}", "Absent"), path
    assert find_leaks(api, "post", "/v1/scale", "Absent")


def test__limited_token__gets_its_own_agents(api: ApiClient, team: ApiClient) -> None:
    own = {"Sleeper/1", "Sleeper/2", "Waiter/1", "Squatted/1"}
    for path, select in product(("/v1/status", "/v1/top"), ([], "all")):
        assert {each["member"] for each in team.get(path, select=select).document["members"]} == own
    members = team.get("/v1/overview").document["members"]
    assert members.keys() == own
    assert members["Waiter/1"]["reason"] == f"waits for {HIDDEN_PLACEHOLDER}"
    assert members["Squatted/1"]["last_failure"].endswith(f"is taken by {HIDDEN_PLACEHOLDER}")
    explained = team.get("/v1/explain").document
    assert {each["subject"] for each in (explained, *explained["others"])} == {"Sleeper", "Waiter", "Squatted"}
    assert team.get("/v1/explain", select="Sleeper/2").document["output"][-1] == "own words"
    for name in ("Sleeper/2", "Sleep/1"):
        assert api.post("/v1/restart", select=name, wait=60).status == 200
    assert [each["subject"] for each in team.get("/v1/events", lines=1).document["events"]] == ["Sleeper/2"]
    assert "own words" in ask(team, "get", "/v1/logs", {"select": "all"})
    assert team.get("/v1/status", select="Sleep").document == team.get("/v1/status", select="Nobody").document


@pytest.mark.parametrize(("method", "path"), sorted(OPERATIONS, key=lambda each: each[0] != "get"))
def test__limited_token__finds_and_changes_nothing_of_others(
    api: ApiClient, team: ApiClient, method: str, path: str
) -> None:
    def others() -> list[Any]:
        members = api.get("/v1/status", select=["Sleep", "OtherDeployed"]).document["members"]
        return [(each["member"], each["state"], each["pid"]) for each in members]

    before = others()
    assert find_leaks(team, method, path, "all", "Sleeper/1", "Waiter", "Absent", "Sleeper/9", "Sleep") == {}
    assert others() == before


def test__silences__of_others_are_neither_seen_nor_ended(api: ApiClient, team: ApiClient) -> None:
    def targets(client: ApiClient, path: str) -> set[str]:
        return {each["target"] for each in client.get(path).document["silences"]}

    api.post("/v1/unsilence", select="all")
    assert api.post("/v1/silence", select="OtherJob", duration="1h").status == 200
    assert team.post("/v1/silence", select="all", duration="1h").status == 200
    assert targets(team, "/v1/status") == {"Sleeper", "Waiter", "Squatted"}
    wait_until(lambda: "OtherJob" in targets(api, "/v1/overview"), what="the silence in the overview")
    assert "OtherJob" not in targets(team, "/v1/overview")
    assert team.post("/v1/unsilence", select="OtherJob").status == 403
    assert team.post("/v1/unsilence", select="all").status == 200
    assert targets(api, "/v1/status") == {"OtherJob"}


def test__signal_to_all__reaches_the_own_agents_and_names_the_token(team: ApiClient) -> None:
    team.post("/v1/start", select="Sleeper", wait=60)
    answer = team.post("/v1/signal", select="all", signal="cont")
    assert (answer.status, answer.document["signal"]) == (424, "SIGCONT")
    outcomes = {(each["member"].partition("/")[0], each["outcome"]) for each in answer.document["members"]}
    assert outcomes == {("Sleeper", "sent"), ("Waiter", "not_sent"), ("Squatted", "not_sent")}
    events = team.get("/v1/events", select="Sleeper/1", lines=1).document["events"]
    assert [each["reason"] for each in events] == ["SIGCONT sent by web-team"]
    assert team.post("/v1/signal", select="Sleep", signal="KILL").status == 403
    assert team.post("/v1/signal", select="Sleeper", signal="NONE").status == 400


def test__all__commands_the_own_agents(team: ApiClient) -> None:
    document = team.post("/v1/stop", select="all", wait=60).document
    assert document["progress"] == "reached"
    assert {each["member"].partition("/")[0] for each in document["members"]} == {"Sleeper", "Waiter", "Squatted"}


def test__agents_that_are_added_later__are_covered_in_open_and_resumed_streams(
    cluster: Cluster, api: ApiClient, team: ApiClient
) -> None:
    def read_until(documents: Iterator[Any], word: str) -> str:
        texts = [json.dumps(next(documents))]
        while word not in texts[-1]:
            texts.append(json.dumps(next(documents)))
        return "".join(texts)

    file = cluster.directory / "quaestor.cluster.config.yml"
    added = in_yaml(agent("OtherNew", f"echo salary; {SLEEP}"), agent("Absent", dependsOn={"OtherNew": "started"}))
    (cluster.directory / "no-such-program").symlink_to("/bin/sh")
    events = EventStream(team, "/v1/events", lines=1)
    with events.connected() as documents:
        next(documents)
    with EventStream(team, "/v1/overview").connected() as documents:
        renamed = file.read_text().replace(in_yaml(agent("OtherDeployed", FAIL)), in_yaml(agent("OtherRenamed")))
        file.write_text(renamed + added)
        assert api.post("/v1/apply").status == 202
        assert not FOREIGN.findall(read_until(documents, "Absent/1"))
    with events.connected() as documents:
        assert not FOREIGN.findall(read_until(documents, "Absent/1"))


@pytest.mark.long
def test__several_hosts__limited_token_finds_nothing_of_others(tmp_path: Path) -> None:
    agents = in_yaml(
        agent("Sleeper", f"echo own words; {SLEEP}"),
        agent("OtherThere", FAIL, hosts=["a2"], restart="temporary"),
        agent("Waiter", hosts=["a2"], dependsOn={"OtherThere": "completed"}),
        agent("Sleep", f"echo salary; {SLEEP}"),
    )
    hosts = make_hosts(tmp_path, addresses=("127.0.0.1", "127.0.0.2"), agents=agents)
    port = free_port()
    file = hosts[0].directory / "quaestor.cluster.config.yml"
    file.write_text(file.read_text().replace("agents:", f"  {api_keys(hosts[0].directory, port)}\nagents:", 1))
    limit_token(hosts[0].directory)
    api, team = ApiClient(port), ApiClient(port, "web-team")
    try:
        for host in hosts:
            host.launch()
        wait_until(lambda: "salary" in hosts[0].members().get("OtherThere/1@a2", {}).get("last_failure", ""), 60)
        hosts[0].wait_for_output(f"api on http://127.0.0.1:{port}")
        assert api.post("/v1/scale", agent="Sleep@a2", count=2, wait=60).status == 200
        assert team.get("/v1/overview").document["members"].keys() == {"Sleeper/1@a1", "Sleeper/1@a2", "Waiter/1@a2"}
        assert ask(team, "get", "/v1/logs", {}).count("own words") == 2
        assert "OtherThere" in ask(api, "get", "/v1/explain", {"select": "Waiter"})
        for method, path in OPERATIONS:
            assert find_leaks(team, method, path, "all", "all@a2", "Waiter", "Absent@a2") == {}, path
        states = {name: each["state"] for name, each in hosts[0].members().items() if name.startswith("Sleep/")}
        assert states == dict.fromkeys(("Sleep/1@a1", "Sleep/1@a2", "Sleep/2@a2"), "serving")
    finally:
        for host in hosts:
            host.clean_up()
