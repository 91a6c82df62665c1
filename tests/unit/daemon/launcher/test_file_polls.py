"""The launcher polls its files only while something happens, or while the kernel does not watch them."""

from __future__ import annotations

import select
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace

import pytest

from quaestor_actors.daemon.launcher import file_polls
from quaestor_actors.daemon.launcher.event_source import EventSource
from quaestor_actors.daemon.launcher.file_polls import POLL_INTERVAL_S, FilePolls


class Component(EventSource):
    """Counts its polls, on a clock that stands still."""

    def __init__(self, file: Path) -> None:
        self.file = file
        self.now = 0.0
        self.polls = 0
        self.has_work = False

    @property
    def watched_patterns(self) -> tuple[str, ...]:
        return (str(self.file),)

    @property
    def needs_polling(self) -> bool:
        return self.has_work

    def poll_files(self) -> None:
        self.polls += 1

    def count_polls(self, polls: FilePolls, seconds: float) -> int:
        self.polls, until = 0, self.now + seconds
        while polls.wake_at <= until:
            self.now = polls.wake_at
            polls.tick()
        self.now = until
        return self.polls


@pytest.fixture
def component(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Component:
    made = Component(tmp_path / "file")
    monkeypatch.setattr(file_polls, "time", SimpleNamespace(monotonic=lambda: made.now))
    return made


@pytest.fixture
def polls(component: Component) -> Iterator[FilePolls]:
    with closing(FilePolls([component])) as made:
        yield made


def test__at_rest__polls_hardly_ever__but_soon_after_a_change(component: Component, polls: FilePolls) -> None:
    # Another test may mount something meanwhile.
    assert 1 <= component.count_polls(polls, 50) <= 3
    component.file.touch()
    polls.handle_readable(select.select(polls.fds, [], [], 5)[0] or pytest.fail("no event"))
    assert component.count_polls(polls, POLL_INTERVAL_S) == 1
    assert 1 <= component.count_polls(polls, 50) <= 3


def test__work_after_a_message__is_polled_until_it_is_done(component: Component, polls: FilePolls) -> None:
    component.count_polls(polls, 50)
    component.has_work = True
    polls.handle_message(object())
    assert component.count_polls(polls, 50) == 50
    component.has_work = False
    assert component.count_polls(polls, 50) <= 3


def test__file_that_the_kernel_does_not_watch__is_polled_each_second(component: Component, polls: FilePolls) -> None:
    component.file.symlink_to("/proc/uptime")
    assert component.count_polls(polls, 200) == 200
