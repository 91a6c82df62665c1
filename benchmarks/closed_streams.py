"""Measures what it costs a pool of language models that a closed stream keeps its slot. It needs root.

Exit code: 0 if it has measured; 2 if something could not be measured; 130 after Ctrl+C.
"""

from __future__ import annotations

import argparse
import json
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial
from http.client import HTTPConnection
from pathlib import Path
from random import Random

from balancing.children import ChildError
from balancing.web_pool import SETTLE_S, Site, run_quaestor
from balancing.whole_run import conditions, run_isolated

_SHARES = 0.2, 0.5
_WORKERS, _CHATS, _MEAN_TOKENS, _TOKEN_S = 12, 240, 100, 0.03


def _draw_chats(share: float) -> list[tuple[int, int]]:
    """Return the tokens of each answer, and those that its user reads."""
    random = Random(1)  # noqa: S311 - no secret
    lengths = [random.randint(2, 2 * _MEAN_TOKENS - 2) for _ in range(_CHATS)]
    return [(each, random.randint(1, each - 1) if random.random() < share else each) for each in lengths]


def _chat(port: int, chat: tuple[int, int]) -> None:
    tokens, wanted = chat
    with closing(HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
        connection.request("POST", "/", json.dumps({"tokens": tokens, "token_s": _TOKEN_S}))
        with connection.getresponse() as response:
            lines = response.readlines() if wanted == tokens else [response.readline() for _ in range(wanted)]
    if lines != [b"token\n"] * wanted:
        raise ChildError(f"a chat has got {lines}")


def _measure_chats_per_s(directory: Path, share: float, *, cancels: bool) -> float:
    site = Site.create(directory, (1,) * _WORKERS)
    with run_quaestor(site, service={"cancelOnDisconnect": cancels}), ThreadPoolExecutor(2 * _WORKERS) as users:
        time.sleep(SETTLE_S)
        began = time.monotonic()
        list(users.map(partial(_chat, site.port), _draw_chats(share)))
        return _CHATS / (time.monotonic() - began)


def _measure(directory: Path) -> int:
    print(f"{conditions()}\n\n{'chats a second':16}{'default':>10}{'cancelOnDisconnect':>20}")
    for share in _SHARES:
        kept, cancelled = (_measure_chats_per_s(directory, share, cancels=each) for each in (False, True))
        print(f"{f'{100 * share:.0f} % closed':16}{kept:10.2f}{cancelled:20.2f}", flush=True)
    return 0


if __name__ == "__main__":
    argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0]).parse_args()
    sys.exit(run_isolated(_measure, lambda: "none"))
