"""A `Child` whose threads call without a pause: through the gateway $GATEWAY, or else by the SDK and $BALANCERS.

First answer, unasked: null. The one question has `threads`, `work_s`, and `until` on the monotonic clock. It gets the
workers' answers. A failed call ends the process.
"""

from __future__ import annotations

import json
import os
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException

from balancing.children import answer
from quaestor_actors.client import Balancers, balanced_channel

_TIMEOUT_S = 60.0
"""Longer than a run, so that a starved call is late, and does not fail."""


def _post(gateway: str, body: bytes) -> bytes:
    with closing(HTTPConnection(gateway, timeout=_TIMEOUT_S)) as connection:
        connection.request("POST", "/do", body)
        response = connection.getresponse()
        if response.status != HTTPStatus.OK:
            raise HTTPException(response.status)
        return response.read()


def _keep_backlog(call: Callable[[bytes], bytes]) -> None:
    answer(None)
    question = json.loads(input())
    body = json.dumps({"work_s": question["work_s"]}).encode()
    answers = []

    def keep_calling(_: int) -> None:
        while time.monotonic() < question["until"]:
            answers.append(json.loads(call(body)))

    with ThreadPoolExecutor(question["threads"]) as threads:
        list(threads.map(keep_calling, range(question["threads"])))
    answer(answers)


def main() -> None:
    if gateway := os.environ["GATEWAY"]:
        _keep_backlog(partial(_post, gateway))
        return
    with Balancers(os.environ["BALANCERS"].split()) as balancers, balanced_channel("W", balancers) as channel:
        _keep_backlog(partial(channel.unary_unary("/W/Do"), timeout=_TIMEOUT_S))


if __name__ == "__main__":
    main()
