"""The API and the commands show the same documents, on one host and from any of several."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest
from testbed.api_cluster import ApiClient, running_api
from testbed.cluster import WORKER, Cluster
from testbed.host_cluster import HostCluster
from testbed.ports import free_port
from testbed.waiting import wait_until

CHANGING = frozenset(
    ("for_s", "machine", "cpu_percent", "memory_bytes", "load", "answered", "left_s", "process_started")
)
"""Fields that differ between any two looks."""

ASKED: tuple[tuple[str, dict[str, Any], tuple[str, ...]], ...] = (
    ("/v1/status", {}, ("status",)),
    ("/v1/status", {"select": ["Sleeper/2", "sleeper/1"]}, ("status", "Sleeper/2", "sleeper/1")),
    ("/v1/top", {}, ("top",)),
    ("/v1/explain", {"select": "Sleeper/1"}, ("explain", "Sleeper/1")),
    ("/v1/explain", {"select": "Sleeper"}, ("explain", "Sleeper")),
    ("/v1/hosts", {}, ("hosts",)),
    ("/v1/history", {}, ("history",)),
    ("/v1/history", {"number": 1}, ("history", "1")),
    ("/v1/registry", {}, ("registry", "list")),
    ("/v1/peers", {}, ("peers",)),
    ("/v1/xds", {}, ("xds",)),
)


def steady(document: Any) -> Any:
    """Return a document without the fields that always change."""
    if isinstance(document, list):
        return [steady(each) for each in document]
    if not isinstance(document, dict):
        return document
    return {name: steady(value) for name, value in document.items() if name not in CHANGING}


def expect_same(
    cluster: Cluster, api: ApiClient, path: str, parameters: dict[str, Any], command: tuple[str, ...]
) -> None:
    """Wait until the API answers what a command prints: the cluster may change between the two."""

    def is_same() -> bool:
        answer = api.get(path, **parameters)
        assert answer.status == 200, answer.document
        printed = cluster.run(*command, "-o", "json")
        assert printed.returncode == 0, printed.stderr
        return bool(steady(answer.document) == steady(json.loads(printed.stdout)))

    wait_until(is_same, what=f"{path} and {' '.join(command)} to be the same")


@pytest.mark.parametrize(("path", "parameters", "command"), ASKED)
def test__one_host__each_document_is_that_of_the_command(
    cluster: Cluster, api: ApiClient, path: str, parameters: dict[str, Any], command: tuple[str, ...]
) -> None:
    expect_same(cluster, api, path, parameters, command)


@pytest.mark.long
@pytest.mark.parametrize(("path", "parameters", "command"), ASKED)
def test__several_hosts__each_of_them_has_the_documents_of_the_command(
    hosts: list[tuple[HostCluster, ApiClient]], path: str, parameters: dict[str, Any], command: tuple[str, ...]
) -> None:
    for host, api in hosts:
        expect_same(host, api, path, parameters, command)


def test__several_subjects__there_is_an_explanation_of_each(api: ApiClient) -> None:
    found = api.get("/v1/explain", select=["Sleeper/2", "Sleeper"]).document
    assert [each["subject"] for each in (found, *found["others"])] == ["Sleeper/2", "Sleeper"]


def test__no_member_fails__explain_asks_for_one(api: ApiClient) -> None:
    answer = api.get("/v1/explain")
    assert (answer.status, answer.document) == (
        409,
        {"error": "no member fails; name one with select, such as Worker/2"},
    )


def test__a_failed_command__its_message_is_the_answer(api: ApiClient) -> None:
    answer = api.get("/v1/history", number=99)
    assert (answer.status, answer.document["error"][:38]) == (409, "the history has no configuration 99; t")


def test__registry_without_health__differs_in_nothing_else(tmp_path: Path) -> None:
    port = free_port()
    worker = f"""
        - agentType: Worker
          executablePath: {WORKER}
          commandLineArguments: "Worker {{Port}}"
          ports: [{port}]
          serviceNames: [Worker]
    """
    with running_api(tmp_path, agents=worker) as (_, api):
        (asked,) = wait_until(lambda: api.get("/v1/registry").document["registrations"], what="a location")
        (known,) = api.get("/v1/registry", health="false").document["registrations"]
    assert (asked["port"], asked["health"], known["health"]) == (port, "serving", None)
    unknown = {"health": None, "health_reason": None}
    assert asked | unknown == known
