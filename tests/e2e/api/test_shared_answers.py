"""Clients that ask at the same time share one answer, which is never older than any of their questions."""

from __future__ import annotations

import asyncio
import json
from dataclasses import replace
from pathlib import Path
from threading import Semaphore
from typing import Any

import pytest

from quaestor_actors.core.access.api_access import ApiPermission, build_api_token
from quaestor_actors.errors import ConflictError
from quaestor_actors.operations.queries.hosts import RunningCluster
from quaestor_actors.operations.remarks import emit_remark
from quaestor_actors.web.api.operations import ApiRequest
from quaestor_actors.web.api.responses import coalesce_requests


async def _nobody_leaves() -> bool:
    return False


def asked(*selectors: str) -> ApiRequest:
    return ApiRequest(
        cluster=RunningCluster(Path("/nowhere")),
        hosts=("",),
        token=build_api_token("test", "a token", ApiPermission.READ),
        selectors=selectors,
        values={},
        headers={},
        may_continue=lambda: True,
        is_disconnected=_nobody_leaves,
    )


def test__clients_that_come_during_an_answer__share_the_next_one() -> None:
    begun, may_end = Semaphore(0), Semaphore(0)
    answers = iter(range(10))

    def look(_asked: ApiRequest) -> dict[str, Any]:
        number = next(answers)
        begun.release()
        assert may_end.acquire(timeout=60)
        return {"number": number}

    async def ask() -> list[int]:
        answer = coalesce_requests(look)
        first = asyncio.ensure_future(answer(asked()))
        await asyncio.to_thread(begun.acquire)
        # These may have changed the cluster after the first answer was begun.
        others = [asyncio.ensure_future(answer(asked())) for _ in range(9)]
        may_end.release(2)
        return [json.loads(each.body)["number"] for each in await asyncio.gather(first, *others)]

    assert asyncio.run(ask()) == [0, *[1] * 9]


def test__different_questions__have_different_answers() -> None:
    async def ask() -> list[Any]:
        answer = coalesce_requests(lambda one: {"selectors": one.selectors})
        return [
            json.loads(each.body)["selectors"] for each in await asyncio.gather(answer(asked("a")), answer(asked("b")))
        ]

    assert asyncio.run(ask()) == [["a"], ["b"]]


def test__tokens_for_different_agents__have_different_answers() -> None:
    async def ask() -> list[Any]:
        answer = coalesce_requests(lambda one: {"agents": one.token.agents})
        limited = replace(asked(), token=build_api_token("team", "another token", ApiPermission.READ, ["Web"]))
        return [json.loads(each.body)["agents"] for each in await asyncio.gather(answer(asked()), answer(limited))]

    assert asyncio.run(ask()) == [[], ["Web"]]


def test__remark_beside_the_data__is_in_the_document() -> None:
    def look(_asked: ApiRequest) -> dict[str, Any]:
        emit_remark("left out: a3")
        return {"members": []}

    answer = asyncio.run(coalesce_requests(look)(asked()))
    assert json.loads(answer.body) == {"members": [], "remarks": ["left out: a3"]}


def test__failed_answer__fails_for_every_client_and_is_not_kept() -> None:
    outcomes = iter([ConflictError("too early"), None])

    def look(_asked: ApiRequest) -> dict[str, Any]:
        if (error := next(outcomes)) is not None:
            raise error
        return {}

    async def ask() -> None:
        answer = coalesce_requests(look)
        with pytest.raises(ConflictError, match="too early"):
            await answer(asked())
        assert json.loads((await answer(asked())).body) == {}

    asyncio.run(ask())
