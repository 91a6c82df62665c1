"""The loop of a client that makes each call when it is due. It needs only the standard library."""

from __future__ import annotations

import json
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from balancing.children import answer

TIMEOUT_S = 15.0
_THREADS = 40


def make_calls(call: Callable[[float], dict[str, Any]], errors: tuple[type[Exception], ...]) -> None:
    """Answer each list of calls with their results. `call` gets the seconds of work, and may raise `errors`."""

    def measure(due: float, work_s: float) -> dict[str, Any]:
        try:
            result = call(work_s)
        except errors as error:
            result = {"error": repr(error)}
        return {"due": due, "took_s": time.monotonic() - due, **result}

    with ThreadPoolExecutor(_THREADS) as threads:
        for line in sys.stdin:
            futures = []
            for due, work_s in json.loads(line)["calls"]:
                time.sleep(max(0.0, due - time.monotonic()))
                futures.append(threads.submit(measure, due, work_s))
            answer([each.result() for each in futures])
