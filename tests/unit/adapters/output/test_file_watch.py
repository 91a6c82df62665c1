"""The kernel's reports of changes to quiet files."""

from __future__ import annotations

import os
import select
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from quaestor_actors.adapters.output.file_watch import OneShotFileWatch


@pytest.fixture
def watch() -> Iterator[OneShotFileWatch]:
    made = OneShotFileWatch()
    yield made
    made.close()


def append(log: Path, text: str) -> None:
    """Write to the end of a file, as members do."""
    with log.open("a") as writer:
        writer.write(text)


def reported(watch: OneShotFileWatch) -> set[int]:
    """Return the watches that have ended, without waiting."""
    assert watch.fd is not None
    return watch.read_fired()[0] if select.select([watch.fd], [], [], 0)[0] else set()


@pytest.mark.parametrize(
    "change",
    [
        lambda log: append(log, "more"),
        lambda log: os.truncate(log, 0),
        lambda log: log.rename(log.with_name("kept")),
        lambda log: log.unlink(),
        lambda log: log.with_name("other").rename(log),
    ],
    ids=["written", "truncated", "renamed", "removed", "replaced"],
)
def test__change_of_an_open_file__is_reported_once(
    watch: OneShotFileWatch, tmp_path: Path, change: Callable[[Path], object]
) -> None:
    log, quiet = tmp_path / "log", tmp_path / "quiet"
    for path in (log, quiet, tmp_path / "other"):
        path.write_text("a line\n")
    with log.open("a") as writer:
        number, other = watch.watch_file(log), watch.watch_file(quiet)
        assert None not in {number, other}
        assert reported(watch) == set()
        change(log)
        assert reported(watch) == {number}
        writer.write("more")
        writer.flush()
        assert reported(watch) == set()


def test__missing_file__cannot_be_watched(watch: OneShotFileWatch, tmp_path: Path) -> None:
    assert watch.watch_file(tmp_path / "missing") is None
