"""Calls with a limit on the wait. They block as a dead file server would: in a system call."""

from __future__ import annotations

import os
import pickle
import threading
import time

import pytest
from testbed.waiting import wait_until

from quaestor_actors.util import bounded
from quaestor_actors.util.bounded import UnresponsiveError


@pytest.fixture(autouse=True)
def _impatient(monkeypatch):
    monkeypatch.setattr(bounded, "is_on_root_disk", lambda _: False)
    bounded.set_max_timeout(0.05)
    yield
    # Its timeouts would make the next tests impatient.
    bounded._reset_after_fork()


class Server:
    """Answers each call with its number, when it is allowed to."""

    def __init__(self):
        self.calls = 0
        self._answers = threading.Semaphore(0)

    def ask(self, *_):
        self.calls += 1
        number = self.calls
        assert self._answers.acquire(timeout=60)
        return number

    def answer(self):
        self._answers.release()
        wait_until(lambda: not bounded.has_hanging_calls())


def test__call_in_time__returns_or_raises_as_without_a_limit(tmp_path):
    assert bounded.read_with_timeout(tmp_path, os.listdir, tmp_path) == []
    with pytest.raises(FileNotFoundError):
        bounded.write_with_timeout(tmp_path, os.unlink, tmp_path / "missing")


def test__late_call__blocks_its_subject_and_what_is_below_but_nothing_else(tmp_path):
    server = Server()
    with pytest.raises(UnresponsiveError, match=f"^{tmp_path}/app does not answer$") as raised:
        bounded.read_with_timeout(tmp_path / "app", server.ask)
    assert str(pickle.loads(pickle.dumps(raised.value))) == str(raised.value)  # noqa: S301 - our own
    for path in (tmp_path / "app", tmp_path / "app" / "bin"):
        with pytest.raises(UnresponsiveError, match=f"^{path} does"):
            bounded.write_with_timeout(path, server.ask, "something else")
    assert server.calls == 1
    assert bounded.read_with_timeout(tmp_path / "apple", len, "abc") == 3
    server.answer()
    assert bounded.read_with_timeout(tmp_path / "app" / "bin", len, "abc") == 3


def test__subject_that_is_always_late__gives_its_last_answer_and_takes_other_calls(tmp_path):
    server = Server()
    with pytest.raises(UnresponsiveError):
        bounded.read_with_timeout(tmp_path, server.ask)
    server.answer()
    assert [bounded.read_with_timeout(tmp_path, server.ask) for _ in range(3)] == [1, 1, 1]
    assert server.calls == 2
    assert bounded.read_with_timeout(tmp_path, len, "abc") == 3
    server.answer()
    assert bounded.read_with_timeout(tmp_path, server.ask) == 2
    server.answer()


def test__late_write__is_not_made_twice_and_its_result_is_given_once(tmp_path):
    server = Server()
    for _ in range(2):
        with pytest.raises(UnresponsiveError):
            bounded.write_with_timeout(tmp_path, server.ask, "event")
    server.answer()
    assert (bounded.write_with_timeout(tmp_path, server.ask, "event"), server.calls) == (1, 1)
    server.answer()
    assert bounded.write_with_timeout(tmp_path, server.ask, "event") == 2


def test__late_result_that_must_be_released__is_given_to_nobody_else(tmp_path):
    server, released = Server(), []
    with pytest.raises(UnresponsiveError):
        bounded.write_with_timeout(tmp_path, server.ask, release=released.append)
    server.answer()
    wait_until(lambda: released)
    server.answer()
    assert (bounded.write_with_timeout(tmp_path, server.ask, release=released.append), released) == (2, [1])


def test__call_that_works_for_long__is_not_late(tmp_path):
    def work():
        until = time.thread_time() + 0.15
        while time.thread_time() < until:
            os.urandom(1 << 22)
        return "done"

    assert bounded.read_with_timeout(tmp_path, work) == "done"
