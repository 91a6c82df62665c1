"""The description of the API is that of the running server."""

from __future__ import annotations

import json
from typing import Any
from urllib.parse import urlencode

import pytest
from e2e.api.described_api import DESCRIBED, OPERATIONS, check_described
from testbed.api_cluster import ApiClient

VALUES: dict[str, dict[str, Any]] = {
    "/v1/calls": {"service": "Nobody"},
    "/v1/drain": {"select": "Sleeper/1"},
    "/v1/explain": {"select": "Sleeper"},
    "/v1/hosts/drain": {"host": "a1"},
    "/v1/hosts/undrain": {"host": "a1"},
    "/v1/restart": {"select": ["Sleeper/1", "Sleeper/2"], "rolling": True},
    "/v1/run-now": {"select": "Sleeper"},
    "/v1/scale": {"agent": "Sleeper", "count": 3, "wait": 30},
    "/v1/signal": {"select": "Sleeper/3", "signal": "CONT"},
    "/v1/silence": {"select": "Sleeper", "duration": "1h"},
    "/v1/start": {"select": "all", "wait": 30},
    "/v1/stop": {"select": "Sleeper/2"},
    "/v1/unsilence": {"select": "all"},
    "/v1/usage": {"select": "Sleeper/2"},
}
"""The values that an operation needs, by its path."""

REFUSED = {"/v1/abort", "/v1/calls", "/v1/hosts/drain", "/v1/promote", "/v1/rollback", "/v1/run-now"}
"""These need a configuration on trial, a service, other hosts, a former one, or a job."""


def expect_described(api: ApiClient, method: str, path: str, values: dict[str, Any]) -> int:
    """Ask, and check that the answer has a described code, media type and form; return the code."""
    query, body = ("", json.dumps(values)) if method == "post" else (f"?{urlencode(values, doseq=True)}", None)
    with api.opened(method.upper(), f"{path}{query}", body) as answer:
        text, code, media_type = answer.read().decode(), answer.status, answer.headers.get_content_type()
    check_described(method, path, code, media_type, text)
    return code


def test__server__sends_its_description_to_every_token(api: ApiClient) -> None:
    assert ApiClient(api.port, "web-team").get("/v1/openapi.json").document == DESCRIBED


@pytest.mark.parametrize(("method", "path"), OPERATIONS)
def test__each_operation__answers_as_described(api: ApiClient, method: str, path: str) -> None:
    code = expect_described(api, method, path, VALUES.get(path, {}))
    assert code in ({409} if path in REFUSED else {200, 202})


@pytest.mark.parametrize(("method", "path"), OPERATIONS)
@pytest.mark.parametrize("wrong", [{"selects": "Sleeper"}, {"lines": "many"}, {"wait": -1}, {"number": "first"}])
def test__wrong_value__is_refused_as_described(api: ApiClient, method: str, path: str, wrong: dict[str, Any]) -> None:
    assert expect_described(api, method, path, {**VALUES.get(path, {}), **wrong}) == 400


@pytest.mark.parametrize(
    ("body", "why"),
    [
        ("[" * 50_000, "the body is no JSON"),
        ("[1]", "the body must be a JSON object"),
        ('{"select": null}', "select is missing"),
        ('{"select": [["Sleeper"]]}', "select: ['Sleeper'] is no text"),
        ('{"select": "Sleeper", "waits": 5}', "unknown parameter 'waits'; there are select, rolling, wait"),
    ],
)
def test__body_that_means_nothing__is_refused(api: ApiClient, body: str, why: str) -> None:
    with api.opened("POST", "/v1/restart", body) as answer:
        assert answer.status == 400
        assert why in json.load(answer)["error"]


@pytest.mark.parametrize("path", sorted(DESCRIBED["paths"]))
def test__wrong_method__the_answer_names_the_right_one(api: ApiClient, path: str) -> None:
    there = {method.upper() for method in DESCRIBED["paths"][path]}
    answer = api.post(path) if there == {"GET"} else api.get(path)
    (right,) = there
    assert (answer.status, answer.headers["Allow"]) == (405, right)
    assert f"use {right} {path}" in answer.document["error"]


@pytest.mark.parametrize(
    ("path", "meant"), [("/v1/statsu", "/v1/status"), ("/status", "/v1/status"), ("/v1/host/", "/v1/hosts")]
)
def test__unknown_path__the_answer_names_the_nearest(api: ApiClient, path: str, meant: str) -> None:
    answer = api.get(path)
    assert answer.status == 404
    assert f"did you mean {meant}?" in answer.document["error"]
