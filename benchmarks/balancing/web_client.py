"""A `Child` that sends HTTP requests when they are due, to one address or by `slot`. It repeats none."""

from __future__ import annotations

import json
import os
import time
from collections import defaultdict
from contextlib import nullcontext
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException
from typing import Any

from balancing.due_calls import TIMEOUT_S, make_calls
from quaestor_actors.client import Balancers, ClientError

_REUSE_S = 2.0
"""The server may have closed a connection that has been idle for longer."""

_idle = defaultdict[str, list[tuple[HTTPConnection, float]]](list)


def _post(address: str, work_s: float) -> Any:
    try:
        connection, used_at = _idle[address].pop()
    except IndexError:
        connection, used_at = HTTPConnection(address, timeout=TIMEOUT_S), 0.0
    if time.monotonic() > used_at + _REUSE_S:
        connection.close()
    connection.request("POST", "/do", json.dumps({"work_s": work_s}).encode(), {"Content-Type": "application/json"})
    response = connection.getresponse()
    body = response.read()
    if response.status != HTTPStatus.OK:
        raise HTTPException(response.status)
    _idle[address].append((connection, time.monotonic()))
    return json.loads(body)


def main() -> None:
    address = os.environ["ADDRESS"]
    balancers = Balancers([address]) if os.environ["BY_SLOT"] else None

    def call(work_s: float) -> Any:
        with nullcontext(address) if balancers is None else balancers.slot("W", timeout=TIMEOUT_S) as place:
            return _post(place, work_s)

    make_calls(call, (OSError, HTTPException, ClientError))


if __name__ == "__main__":
    main()
