"""The threads of a synchronous server's requests."""

from __future__ import annotations

import sys
import threading
from queue import SimpleQueue

from quaestor_actors.worker.threads import RequestPool

DEADLINE_S = 10


def test__more_calls_than_threads__all_threads_work_and_the_others_wait_in_order() -> None:
    pool, started, gate = RequestPool(3), SimpleQueue[tuple[int, int]](), threading.Semaphore(0)

    def work(number: int) -> None:
        started.put((number, threading.get_ident()))
        assert gate.acquire(timeout=DEADLINE_S)

    for number in range(6):
        pool.submit(work, number)
    threads = dict(started.get(timeout=DEADLINE_S) for _ in range(3))
    assert sorted(threads) == [0, 1, 2]
    for expected in (3, 4, 5):
        gate.release()
        number, thread = started.get(timeout=DEADLINE_S)
        assert (number, thread in threads.values()) == (expected, True)
    gate.release(3)


def test__call_comes_while_the_thread_leaves__is_run(monkeypatch) -> None:
    monkeypatch.setattr("quaestor_actors.worker.threads.IDLE_THREAD_TIMEOUT_S", 0.0)
    pool, done = RequestPool(1), SimpleQueue[int]()
    for number in range(200):
        pool.submit(done.put, number)
        assert done.get(timeout=DEADLINE_S) == number


def test__call_exits__is_logged_and_the_next_one_runs(caplog) -> None:
    pool, done = RequestPool(1), threading.Event()
    pool.submit(sys.exit, 3)
    pool.submit(done.set)
    assert done.wait(DEADLINE_S)
    assert "SystemExit: 3" in caplog.text
