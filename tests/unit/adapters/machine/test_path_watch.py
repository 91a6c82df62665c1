"""The kernel reports every change of what a path leads to, or the caller is told to poll."""

from __future__ import annotations

import os
import select
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from quaestor_actors.adapters.machine.inotify import Inotify
from quaestor_actors.adapters.machine.path_watch import POLLS_UNTIL_RETRY, PathWatch, escape_paths


@pytest.fixture
def watch() -> Iterator[PathWatch]:
    with closing(PathWatch()) as made:
        yield made


@pytest.fixture
def patterns(tmp_path: Path) -> list[str]:
    """Lay out a deployed release, and return what a launcher would watch in it."""
    layout = """
        mkdir -p srv/one/agents srv/two 'odd[1]' run/empty teams/a other
        touch srv/one/main.yml srv/two/main.yml srv/one/agents/a.yml other/secret 'odd[1]/file' teams/a/env
        ln -s one srv/current; ln -s ../../other/secret srv/one/secret; ln -s loop srv/one/loop
        ln srv/one/main.yml hard-link
    """
    subprocess.run(["sh", "-ec", layout], cwd=tmp_path, check=True)
    names = ("srv/current/main.yml", "srv/current/secret", "srv/current/loop", "srv/current/missing/file", "run/empty")
    plain = escape_paths(tmp_path / name for name in (*names, "odd[1]/file"))
    return [*plain, f"{tmp_path}/srv/current/agents/*.yml", f"{tmp_path}/teams/*/env"]


def is_readable(watch: PathWatch) -> bool:
    return bool(select.select([watch.fd], [], [], 0)[0])


def settle(watch: PathWatch, patterns: list[str]) -> None:
    """Renew the watch until it reports nothing. Other tests may mount something meanwhile."""
    assert any(watch.renew(patterns) and not is_readable(watch) for _ in range(10))


@pytest.mark.parametrize(
    "change",
    [
        "echo more >> srv/one/main.yml",
        "echo more >> hard-link",
        "echo more >> other/secret",
        "echo more >> 'odd[1]/file'",
        "chmod 600 srv/one/main.yml",
        "touch new; mv new srv/one/main.yml",
        "rm srv/one/agents/a.yml",
        "touch srv/one/agents/b.yml",
        "mkdir srv/one/missing",
        "mkdir teams/b",
        "ln -s two next; mv -T next srv/current",
        "mv srv elsewhere",
        "rmdir run/empty",
        "mkdir new; mv -T new run/empty",
    ],
)
def test__change__is_reported(watch: PathWatch, patterns: list[str], tmp_path: Path, change: str) -> None:
    # What is open does not report its own removal.
    held = [os.open(tmp_path / name, os.O_RDONLY) for name in ("run/empty", "srv/one/main.yml")]
    settle(watch, patterns)
    subprocess.run(["sh", "-ec", change], cwd=tmp_path, check=True)
    assert is_readable(watch)
    assert not watch.renew(patterns)
    settle(watch, patterns)
    for descriptor in held:
        os.close(descriptor)


def test__swapped_link__is_followed_to_its_new_target(watch: PathWatch, patterns: list[str], tmp_path: Path) -> None:
    settle(watch, patterns)
    (tmp_path / "srv/current").unlink()
    (tmp_path / "srv/current").symlink_to(tmp_path / "srv/two")
    settle(watch, patterns)
    shutil.rmtree(tmp_path / "srv/one")
    (tmp_path / "srv/unrelated").touch()
    assert not list(watch._inotify.read_events())
    (tmp_path / "srv/two/main.yml").write_text("new")
    assert is_readable(watch)


def test__file_system_without_events__is_polled(watch: PathWatch, tmp_path: Path) -> None:
    (tmp_path / "link").symlink_to("/proc/uptime")
    assert not any(watch.renew([f"{tmp_path}/link"]) for _ in range(3))


def test__no_watches_left__is_polled_until_there_are_some(
    watch: PathWatch, patterns: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as exhausted:
        exhausted.setattr(Inotify, "_add_watch", lambda *_: -1)
        assert not any(watch.renew(patterns) for _ in range(3))
    assert any(watch.renew(patterns) for _ in range(2 * POLLS_UNTIL_RETRY))
