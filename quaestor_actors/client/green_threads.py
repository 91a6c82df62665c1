"""Keeps a wait from freezing a process that has greenlets, or refuses to run there."""

from __future__ import annotations

import _thread
import sys
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import grpc

from quaestor_actors.client.errors import SetUpError
from quaestor_actors.util.tracing import bypass_interceptors

_REMEDIES = {
    "gevent": "after gevent's patches, and before the first call, run grpc.experimental.gevent.init_gevent(), "
    "and set gevent.get_hub().threadpool.maxsize above the number of calls that run at once",
    "eventlet": "use gevent, or leave the threads alone by eventlet.monkey_patch(thread=False)",
}


def check_threads() -> None:
    """Raise `SetUpError` if a thread that waits in gRPC would keep all others from running."""
    if (library := _name_thread_library()) in _REMEDIES and not _lets_others_run():
        raise SetUpError(f"under {library}, gRPC would block all threads of this process; {_REMEDIES[library]}")


def run_blocking(wait: Callable[[], Any]) -> Any:
    """Wait for a lock. One that gevent has not patched would also block the greenlets that hold the slots."""
    gevent = sys.modules.get("gevent")
    if gevent is not None and _name_thread_library() != "gevent" and isinstance(gevent.getcurrent(), gevent.Greenlet):
        return gevent.get_hub().threadpool.apply(wait)
    return wait()


def _name_thread_library() -> str:
    return (_thread.start_new_thread.__module__ or "").partition(".")[0]


def _lets_others_run() -> bool:
    """Nothing public tells whether `init_gevent` was called. So this makes a call that ends without a connection."""
    have_run: list[None] = []
    with grpc.insecure_channel("unix:/dev/null") as channel, bypass_interceptors():
        _thread.start_new_thread(have_run.append, (None,))
        with suppress(grpc.RpcError):
            channel.unary_unary("/none/none", bytes)(b"", timeout=0)
        return bool(have_run)
