"""The launcher polls its files only while something happens, or while the kernel does not watch them."""

from __future__ import annotations

import select
from contextlib import closing
from types import SimpleNamespace

import pytest

from quaestor_actors.daemon.launcher import callbacks, file_polls
from quaestor_actors.daemon.launcher.file_polls import POLL_INTERVAL_S, FilePolls


class Part:
    """Counts its polls, on a clock that stands still."""

    def __init__(self, file):
        self.file, self.watched_patterns = file, (str(file),)
        self.callbacks = callbacks.Callbacks()
        self.now = 0.0
        self.polls = 0
        self.has_work = False

    def poll_files(self):
        self.polls += 1
        return self.has_work

    def count_polls(self, seconds):
        self.polls, until = 0, self.now + seconds
        while self.now + self.callbacks.timeout_s <= until:
            self.now += self.callbacks.timeout_s
            self.callbacks.run_due()
        self.now = until
        return self.polls


@pytest.fixture
def part(tmp_path, monkeypatch):
    made = Part(tmp_path / "file")
    for module in callbacks, file_polls:
        monkeypatch.setattr(module, "time", SimpleNamespace(monotonic=lambda: made.now))
    with closing(FilePolls([made], made.callbacks)) as made.file_polls:
        yield made


def test__at_rest__polls_hardly_ever__but_soon_after_a_change(part):
    # Another test may mount something meanwhile.
    assert 1 <= part.count_polls(50) <= 3
    part.file.touch()
    part.callbacks.run_readable(select.select(part.callbacks.fds, [], [], 5)[0] or pytest.fail("no event"))
    assert part.count_polls(POLL_INTERVAL_S) == 1
    assert 1 <= part.count_polls(50) <= 3


def test__work_after_a_message__is_polled_until_it_is_done(part):
    part.count_polls(50)
    part.has_work = True
    part.file_polls.end_rest()
    assert part.count_polls(50) == 50
    part.has_work = False
    assert part.count_polls(50) <= 3


def test__file_that_the_kernel_does_not_watch__is_polled_each_second(part):
    part.file.symlink_to("/proc/uptime")
    assert part.count_polls(200) == 200
