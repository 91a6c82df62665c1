"""How several threads wait for the status of one cluster."""

import math
import threading
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

from testbed.waiting import PATIENCE_S

from quaestor_actors.operations.waiting.polling import watch_hosts


def test__first_look__does_not_wait_for_the_held_request_of_another_thread(tmp_path):
    held, released = threading.Event(), threading.Event()

    def fetch_hosts(wait_s=0.0, **_):
        if wait_s:
            held.set()
            assert released.wait(PATIENCE_S)
        return {}

    cluster = SimpleNamespace(directory=tmp_path, fetch_hosts=fetch_hosts)
    first, second = (watch_hosts(lambda: cluster, math.inf) for _ in range(2))
    next(first)
    with ThreadPoolExecutor(1) as pool:
        waiting = pool.submit(next, first)
        assert held.wait(PATIENCE_S)
        look = next(second)
        released.set()
        assert waiting.result() == look
