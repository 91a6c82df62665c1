"""Everything that changes a cluster, through the API."""

from __future__ import annotations

import asyncio
import json
import os
import signal
from collections.abc import Callable, Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import psutil
import pytest
from jsonschema import validate
from testbed.api_cluster import Answer, ApiClient, running_api
from testbed.cluster import ROOT, Cluster

from quaestor_actors.errors import NotRunningError
from quaestor_actors.operations import retries
from quaestor_actors.operations.waiting.goals import GoalProgress
from quaestor_actors.operations.waiting.outcome import ChangeEvaluation, RequestedChange
from quaestor_actors.web.api import write_operations

SCHEMA = json.loads((ROOT / "docs/reference/schemas/change.json").read_text())

AGENTS = """
- agentType: Sleeper
  executablePath: /bin/sleep
  commandLineArguments: "1000"
  processCount: 2
  probe: none
  settleSeconds: 0.1
  clusterShutdownAction: Kill
- agentType: Stubborn
  executablePath: /bin/sh
  commandLineArguments: "-c 'trap \\"\\" TERM; sleep 10000'"
  probe: none
  clusterShutdownAction: Kill
- agentType: Fragile
  executablePath: /bin/sh
  commandLineArguments: "-c 'test -e {folder}/whole && exec sleep 1000'"
  probe: exec
  probeCommand: test -e {folder}/whole
  clusterShutdownAction: Kill
"""


@pytest.fixture(scope="module")
def served(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Cluster, ApiClient]]:
    """Yield a running cluster whose files count when somebody applies them, and a client that may operate."""
    folder = tmp_path_factory.mktemp("api")
    (folder / "whole").touch()
    others = ["applyChanges: manual", "memberMaxStartupRetries: 1"]
    with running_api(folder, agents=AGENTS.format(folder=folder), others=others) as found:
        yield found


def changed(answer: Answer, status: int = 200) -> dict[str, Any]:
    """Return the document of an answer with this status."""
    assert answer.status == status, answer.document
    validate(answer.document, SCHEMA)
    document: dict[str, Any] = answer.document
    return document


def reasons(document: dict[str, Any]) -> dict[str, tuple[str, str]]:
    return {each["member"]: (each["state"], each["reason"]) for each in document["members"]}


@pytest.mark.parametrize(
    ("path", "values", "state", "reason"),
    [
        ("/v1/restart", {}, "serving", "restarted by deploy-bot"),
        ("/v1/restart", {"rolling": True}, "serving", "restarted by deploy-bot, one after the other"),
        ("/v1/stop", {}, "stopped", "stopped by deploy-bot"),
        ("/v1/start", {}, "serving", "started by deploy-bot"),
        ("/v1/drain", {}, "drained", "drained by deploy-bot; it reports no load"),
        ("/v1/start", {}, "serving", "put back by deploy-bot"),
    ],
)
def test__command__is_done_in_the_answer_and_events_name_the_token(
    cluster: Cluster, api: ApiClient, path: str, values: dict[str, Any], state: str, reason: str
) -> None:
    document = changed(api.post(path, select=["Sleeper/2"], wait=30, **values))
    assert (document["progress"], reasons(document)) == ("reached", {"Sleeper/2": (state, reason)})
    assert reason.partition(";")[0] in cluster.run("events", "Sleeper/2").stdout
    assert reason.partition(";")[0] in cluster.run("explain", "Sleeper/2").stdout


def test__scale__the_agent_has_the_number_and_events_name_the_token(cluster: Cluster, api: ApiClient) -> None:
    document = changed(api.post("/v1/scale", agent="sleeper", count=3, wait=30))
    assert reasons(document) == {"Sleeper/3": ("serving", "added by deploy-bot")}
    document = changed(ApiClient(api.port, "web-team").post("/v1/scale", agent="Sleeper", count=2, wait=30))
    assert [(each["goal"], each["state"]) for each in document["members"]] == [("gone", "not there")]
    assert "removed by web-team" in cluster.run("events", "Sleeper/3").stdout
    assert "scaled by web-team" in cluster.run("events").stdout
    assert api.post("/v1/scale", agent="Sleeper", count="+1").status == 400


def test__without_wait__the_answer_comes_before_the_end(api: ApiClient) -> None:
    document = changed(api.post("/v1/stop", select="Stubborn"), 202)
    assert [(each["member"], each["progress"]) for each in document["members"]] == [("Stubborn/1", "open")]
    assert "error" not in document


def test__time_is_over__the_answer_says_what_it_waits_for(cluster: Cluster, api: ApiClient) -> None:
    document = changed(api.post("/v1/stop", select="Stubborn", wait=0.05), 417)
    assert document["progress"] == "open"
    assert document["error"].startswith("after 0.05 s stop Stubborn is not done, and continues:\n  Stubborn/1: ")
    os.killpg(cluster.member("Stubborn/1")["pid"], signal.SIGKILL)
    cluster.wait_for_member("Stubborn/1", "stopped")


def test__member_that_cannot_start__is_a_failure_with_the_reason(cluster: Cluster, api: ApiClient) -> None:
    (cluster.directory / "whole").unlink()
    document = changed(api.post("/v1/restart", select="Fragile", wait=30), 424)
    assert document["progress"] == "failed"
    assert document["error"].startswith("restart Fragile has failed:\n  Fragile/1: ")
    document = changed(api.post("/v1/apply", wait=30), 424)
    assert (document["actions"], reasons(document)["Fragile/1"][0]) == ([], "failed")
    (cluster.directory / "whole").touch()
    changed(api.post("/v1/start", select="Fragile", wait=30))


@pytest.mark.parametrize(
    ("name", "select", "status", "error"),
    [
        ("web-team", "Stubborn", 403, "the token web-team is only for Sleeper"),
        ("web-team", ["all", "Stubborn/1"], 403, "the token web-team is only for Sleeper"),
        ("grafana", "Sleeper", 403, "the token grafana is only for reading"),
        ("deploy-bot", ["Sleeper/1", "Sleepr/2"], 409, "has no member 'Sleepr/2'; nothing was done"),
        ("deploy-bot", [], 400, 'select is missing: name members or agents, or "all"'),
    ],
)
def test__command_that_must_not_be__changes_nothing(
    cluster: Cluster, api: ApiClient, name: str, select: Any, status: int, error: str
) -> None:
    before = {each["member"]: each["incarnation"] for each in cluster.status()["members"]}
    answer = ApiClient(api.port, name).post("/v1/restart", select=select, wait=30)
    assert answer.status == status
    assert error in answer.document["error"]
    assert {each["member"]: each["incarnation"] for each in cluster.status()["members"]} == before


@pytest.fixture
def edited(cluster: Cluster) -> Iterator[Callable[[str, str], Path]]:
    """Return a function that replaces a text in the configuration file, which is as before after the test."""
    file = cluster.directory / "quaestor.cluster.config.yml"
    before = file.read_text()

    def edit(old: str, new: str) -> Path:
        assert old in before
        file.write_text(before.replace(old, new))
        return file

    yield edit
    file.write_text(before)


def test__faulty_file__is_named_and_changes_nothing(api: ApiClient, edited: Callable[[str, str], Path]) -> None:
    file = edited("processCount: 2", "processCount: two")
    line = next(at for at, text in enumerate(file.read_text().splitlines(), 1) if "two" in text)
    fault = f"{file}:{line}:17: agents[0].processCount: expected a whole number, found text 'two'\nnothing was done"
    for answer in (api.get("/v1/plan"), api.post("/v1/apply", wait=30)):
        assert (answer.status, answer.document) == (409, {"error": fault})


@pytest.mark.long
def test__plan__is_that_of_the_command(cluster: Cluster, api: ApiClient, edited: Callable[[str, str], Path]) -> None:
    file = edited('"1000"', '"2000"')
    shown = json.loads(cluster.run("plan", "-c", str(file.parent), "-o", "json").stdout)
    assert [each["subject"] for each in shown["actions"]] == ["Sleeper/1", "Sleeper/2"]
    assert api.get("/v1/plan").document == shown


def test__apply_of_the_same_files__needs_no_verdict(api: ApiClient) -> None:
    """The first configuration stays, even if a member keeps it on trial for ever."""
    document = changed(api.post("/v1/apply", wait=5))
    assert (document["progress"], document["actions"]) == ("reached", [])
    assert [(each["number"], each["how"]) for each in document["configurations"]] == [(1, "launched")]


def sleeping(cluster: Cluster) -> list[str]:
    """Return the argument of each member of the agent `Sleeper`."""
    members = [each for each in cluster.status()["members"] if each["member"].startswith("Sleeper/")]
    return [psutil.Process(each["pid"]).cmdline()[1] for each in members]


@pytest.mark.long
def test__deployments__have_their_verdict_in_the_answer(
    cluster: Cluster, api: ApiClient, edited: Callable[[str, str], Path]
) -> None:
    def result(path: str, status: int = 200, **values: Any) -> tuple[str, str]:
        document = changed(api.post(path, wait=60, **values), status)
        (configuration,) = document["configurations"]
        return configuration["result"], configuration["how"]

    edited('"1000"', '"2000"')
    assert result("/v1/apply") == ("good", "apply")
    assert sleeping(cluster) == ["2000", "2000"]
    # In the middle of a change, some members have still the configuration that comes back.
    edited('"1000"', '"2500"')
    changed(api.post("/v1/apply"), 202)
    assert result("/v1/rollback") == ("good", "rollback to 2")
    assert result("/v1/rollback", number=1) == ("good", "rollback to 1")
    assert sleeping(cluster) == ["1000", "1000"]
    edited('"1000"', '"3000"')
    assert result("/v1/apply", canary=1) == ("canary", "apply")
    assert sorted(sleeping(cluster)) == ["1000", "3000"]
    assert result("/v1/promote") == ("good", "apply")
    assert sleeping(cluster) == ["3000", "3000"]
    edited('"1000"', '"4000"')
    assert result("/v1/apply", canary="50%") == ("canary", "apply")
    document = changed(api.post("/v1/abort", wait=60))
    assert [(each["goal"], each["state"]) for each in document["members"]] == [("restarted", "serving")]
    assert sleeping(cluster) == ["3000", "3000"]
    edited('"1000"', '"no time"')
    assert result("/v1/apply", 424) == ("rolled_back", "apply")
    told = cluster.run("events", "--lines", "100").stdout
    assert "configuration 2: apply by deploy-bot" in told
    assert "promoted by deploy-bot" in told
    assert "aborted by deploy-bot" in told


@pytest.mark.long
def test__digest__confirms_only_its_plan(cluster: Cluster, api: ApiClient, edited: Callable[[str, str], Path]) -> None:
    changed(api.post("/v1/apply", wait=60))
    before = sleeping(cluster)
    edited('"1000"', '"5000"')
    digest = api.get("/v1/plan").document["digest"]
    edited('"1000"', '"6000"')
    for values in ({}, {"canary": 1}):
        answer = api.post("/v1/apply", digest=digest, wait=60, **values)
        assert (answer.status, answer.document["is_outdated"], sleeping(cluster)) == (409, True, before)
        assert answer.document["error"].startswith("the plan has changed: ")
    assert api.post("/v1/apply", digest="").status == 400
    edited('"1000"', '"5000"')
    (canary,) = changed(api.post("/v1/apply", digest=digest, canary=1, wait=60))["configurations"]
    assert "is a canary" in changed(api.post("/v1/apply", wait=60), 424)["error"]
    for path in ("/v1/promote", "/v1/abort"):
        assert api.post(path, number=canary["number"] - 1).status == 409
    changed(api.post("/v1/promote", number=canary["number"], wait=60))
    assert api.post("/v1/rollback", digest=digest).status == 409
    assert sleeping(cluster) == ["5000", "5000"]
    changed(api.post("/v1/rollback", digest=api.get("/v1/plan", rollback="true").document["digest"], wait=60))
    assert sleeping(cluster) == before


@pytest.mark.long
def test__new_agent__its_members_are_in_the_answer(api: ApiClient, edited: Callable[[str, str], Path]) -> None:
    new = "- {agentType: New, executablePath: /bin/sleep, commandLineArguments: 999, probe: none}"
    edited("agents:\n", f"agents:\n{new}\n")
    document = changed(api.post("/v1/apply", wait=60))
    assert ("New/1", "serving") in [(each["member"], each["state"]) for each in document["members"]]


def test__silent_cluster__no_client_repeats_the_command_by_itself(monkeypatch: pytest.MonkeyPatch) -> None:
    def command(*_: Any, **__: Any) -> Any:
        raise NotRunningError("the cluster does not answer within 3 s")

    monkeypatch.setattr(write_operations, "run_member_command", command)
    (restart,) = (each for each in write_operations.OPERATIONS if each.path == "/v1/restart")
    asked: Any = SimpleNamespace(
        values={"wait": 0.0},
        selectors=("all",),
        token=SimpleNamespace(name="ann"),
        directory=Path("test"),
        cluster=SimpleNamespace(own_host=""),
    )
    answer = asyncio.run(restart.handler(asked))
    assert (answer.status_code, json.loads(answer.body)["error"]) == (424, "the cluster does not answer within 3 s")


def test__clients_that_wait__share_each_look_until_they_go(monkeypatch: pytest.MonkeyPatch) -> None:
    looks, outcomes = [], []

    async def is_gone() -> bool:
        outcomes.append(len(looks))
        return len(looks) >= 30

    cluster = SimpleNamespace(directory=Path("test"), fetch_hosts=lambda **about: looks.append(about) or {})
    monkeypatch.setattr(retries, "POLL_INTERVAL_S", 0.02)
    asked: Any = SimpleNamespace(values={"wait": 5.0}, is_disconnected=is_gone, cluster=cluster)

    async def wait() -> list[list[ChangeEvaluation]]:
        return await asyncio.gather(
            *(write_operations._wait_for_changes(asked, [RequestedChange(display_name="stop all")]) for _ in range(5))
        )

    assert [each.progress for (each,) in asyncio.run(wait())] == 5 * [GoalProgress.OPEN]
    # A client that was still there just before the last look takes one more.
    assert (30 <= len(looks) < 35, len(outcomes) > 3 * len(looks)) == (True, True)
