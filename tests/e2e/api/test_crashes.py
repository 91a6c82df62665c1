"""An operation with a fault: the client gets an answer, and the log the traceback."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path
from typing import Any

import pytest

from quaestor_actors.actors.messages.optional_actors import StartApi
from quaestor_actors.actors.messages.supervision import ActorIdentity
from quaestor_actors.core.access.api_access import ApiPermission, build_api_token
from quaestor_actors.core.spec import ApiSpec
from quaestor_actors.operations.queries.hosts import RunningCluster
from quaestor_actors.web.api import read_operations
from quaestor_actors.web.api.app import build_application


def test__fault_in_an_operation__is_answered_and_goes_on_to_the_log(monkeypatch: pytest.MonkeyPatch) -> None:
    def broken(_group: str | None) -> None:
        raise ZeroDivisionError

    monkeypatch.setattr(read_operations, "fetch_peers_listing", broken)
    identity = ActorIdentity(cluster="test", name="api", incarnation=1)
    nowhere = Path("/nowhere")
    start = StartApi(identity=identity, spec=ApiSpec(port=1), directory=nowhere, log_directory=nowhere, hosts=("",))
    app = build_application(
        start,
        RunningCluster(nowhere),
        tokens=lambda: [build_api_token("bot", "the token of a bot", ApiPermission.READ)],
        host_names=["here"],
    )
    headers = [(b"host", b"here"), (b"authorization", b"Bearer the token of a bot")]
    scope = {"type": "http", "method": "GET", "path": "/v1/peers", "query_string": b"", "headers": headers}
    sent: list[dict[str, Any]] = []

    async def receive() -> dict[str, Any]:
        return {"type": "http.request"}

    async def send(message: dict[str, Any]) -> None:
        sent.append(message)

    with pytest.raises(ZeroDivisionError):
        asyncio.run(app(scope, receive, send))
    assert sent[0]["status"] == 500
    assert "ZeroDivisionError; system.log" in json.loads(sent[1]["body"])["error"]
