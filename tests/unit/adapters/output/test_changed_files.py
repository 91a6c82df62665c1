"""Readers sleep until their files have changed, and share one watch."""

from __future__ import annotations

import asyncio
import os
from pathlib import Path

import pytest
from testbed.processes import file_watches

from quaestor_actors.adapters.output import changed_files
from quaestor_actors.adapters.output.changed_files import (
    DirectorySubscription,
    FileChangeDispatcher,
    FileChangeSubscription,
)

LONG_S = 30.0
SHORT_S = 0.01


def count_watches(descriptor: int | None) -> int:
    return Path(f"/proc/self/fdinfo/{descriptor}").read_text().count("inotify wd:")


def test__each_reader__wakes_for_its_own_files(tmp_path: Path) -> None:
    one, other = tmp_path / "one", tmp_path / "other"
    one.touch()
    other.touch()

    async def read() -> None:
        changes = FileChangeDispatcher()
        first, second = FileChangeSubscription(changes, [one]), FileChangeSubscription(changes, [one, other])
        # Nobody has looked at them yet.
        assert (await first.wait_for_changes(LONG_S), await second.wait_for_changes(LONG_S)) == ({one}, {one, other})
        for _ in range(3):
            other.write_text("x")
            assert await second.wait_for_changes(LONG_S) == {other}
        assert await first.wait_for_changes(SHORT_S) == set()
        one.write_text("x")
        assert (await first.wait_for_changes(LONG_S), await second.wait_for_changes(LONG_S)) == ({one}, {one})
        first.close()
        second.close()

    before = file_watches(os.getpid())
    asyncio.run(read())
    assert file_watches(os.getpid()) == before


def test__files_of_a_directory__need_one_watch_also_after_it_is_replaced(tmp_path: Path) -> None:
    logs = tmp_path / "logs"
    logs.mkdir()
    (logs / "own").touch()

    async def read() -> None:
        files = DirectorySubscription(FileChangeDispatcher(), [logs / "own"], directory=logs, suffix=".events")
        assert logs in await files.wait_for_changes(LONG_S)
        for name in "abca":
            (logs / f"{name}.log").write_text("x")
            (logs / f"{name}.events").write_text("x")
            assert await files.wait_for_changes(LONG_S) == {logs / f"{name}.events"}
        assert count_watches(files._inotify.fd) == 1
        logs.rename(tmp_path / "old")
        logs.mkdir()
        while await files.wait_for_changes(SHORT_S):
            pass
        (logs / "d.events").write_text("x")
        assert logs / "d.events" in await files.wait_for_changes(LONG_S)
        files.close()

    asyncio.run(read())


def test__file_that_appears__wakes_its_reader(tmp_path: Path) -> None:
    missing = tmp_path / "folder" / "missing"

    async def read() -> None:
        files = FileChangeSubscription(FileChangeDispatcher(), [missing, tmp_path])
        await files.wait_for_changes(LONG_S)
        missing.parent.mkdir()
        assert await files.wait_for_changes(LONG_S) == {missing, tmp_path}
        missing.touch()
        assert await files.wait_for_changes(LONG_S) == {missing}
        missing.rename(tmp_path / "moved")
        assert missing in await files.wait_for_changes(LONG_S)
        files.close()

    asyncio.run(read())


def test__no_watch_left__files_are_looked_at_now_and_then(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    class NoWatch(changed_files.OneShotFileWatch):
        def __init__(self) -> None:
            super().__init__()
            self.close()

    monkeypatch.setattr(changed_files, "OneShotFileWatch", NoWatch)
    monkeypatch.setattr(changed_files, "POLL_INTERVAL_S", SHORT_S)
    path = tmp_path / "file"
    path.touch()

    async def read() -> None:
        files = FileChangeSubscription(FileChangeDispatcher(), [path])
        for _ in range(3):
            assert await files.wait_for_changes() == {path}
        files.close()

    asyncio.run(read())
