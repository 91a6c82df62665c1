"""A `Child` that sends HTTP requests when they are due, to one address or by `slot`. It repeats none."""

from __future__ import annotations

import json
import os
import sys
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, nullcontext
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException
from typing import Any

from balancing.children import answer
from quaestor_actors.client import Balancers, ClientError

_THREADS, _TIMEOUT_S = 40, 15.0
_REUSE_S = 2.0
"""The server may have closed a connection that has been idle for longer."""

_idle = defaultdict[str, list[tuple[HTTPConnection, float]]](list)


def _post(address: str, work_s: float) -> Any:
    try:
        connection, used_at = _idle[address].pop()
    except IndexError:
        connection, used_at = HTTPConnection(address, timeout=_TIMEOUT_S), 0.0
    if time.monotonic() > used_at + _REUSE_S:
        connection.close()
    connection.request("POST", "/do", json.dumps({"work_s": work_s}).encode(), {"Content-Type": "application/json"})
    response = connection.getresponse()
    body = response.read()
    if response.status != HTTPStatus.OK:
        raise HTTPException(response.status)
    _idle[address].append((connection, time.monotonic()))
    return body


def _call(place: AbstractContextManager[str], due: float, work_s: float) -> dict[str, Any]:
    try:
        with place as address:
            body = _post(address, work_s)
    except (OSError, HTTPException, ClientError) as error:
        return {"due": due, "took_s": time.monotonic() - due, "error": repr(error)}
    return {"due": due, "took_s": time.monotonic() - due, **json.loads(body)}


def main() -> None:
    """Answer each list of calls with their results."""
    address = os.environ["ADDRESS"]
    balancers = Balancers([address]) if os.environ["BY_SLOT"] else None
    with ThreadPoolExecutor(_THREADS) as threads:
        for line in sys.stdin:
            futures = []
            for due, work_s in json.loads(line)["calls"]:
                time.sleep(max(0.0, due - time.monotonic()))
                place = nullcontext(address) if balancers is None else balancers.slot("W", timeout=_TIMEOUT_S)
                futures.append(threads.submit(_call, place, due, work_s))
            answer([each.result() for each in futures])


if __name__ == "__main__":
    main()
