"""Logs and events that only another user can read: one message, and no traceback."""

from __future__ import annotations

import codecs
import importlib
import multiprocessing
import os
import shutil
import tempfile
from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

import pytest

from quaestor_actors.adapters.output.member_output import LogTailReader, read_last_lines
from quaestor_actors.adapters.records.event_selection import ClusterEventReader
from quaestor_actors.errors import OperationError
from quaestor_actors.operations.queries import records

NOBODY = 65534


@pytest.fixture
def logs() -> Iterator[Path]:
    """Yield the logs of a cluster of another user, in a folder that every user can reach."""
    if os.geteuid() != 0:
        pytest.skip("only root can be another user")
    base = Path(tempfile.mkdtemp())
    base.chmod(0o755)
    (base / "demo").mkdir()
    for name in ("W-1.log", "W.events"):
        (base / "demo" / name).write_text("secret\n")
        (base / "demo" / name).chmod(0o600)
    yield base / "demo"
    shutil.rmtree(base)


def lines(logs: Path) -> None:
    read_last_lines(logs / "W-1.log", 1)


def new_lines(logs: Path) -> None:
    LogTailReader(logs / "W-1.log")


def events(logs: Path) -> None:
    ClusterEventReader(logs).read_new_events()


def latest(logs: Path) -> None:
    os.environ.update(QUAESTOR_LOG_DIR=str(logs.parent), QUAESTOR_RUNTIME_DIR=str(logs.parent / "run"))
    records.find_log_directory(None)


def message(look: Callable[[Path], None], logs: Path) -> str:
    try:
        look(logs)
    except OperationError as error:
        return str(error)
    return "no error"


@pytest.mark.parametrize(
    ("look", "mode", "told"),
    [
        (lines, 0o755, "cannot read {logs}/W-1.log: Permission denied"),
        (new_lines, 0o755, "cannot read {logs}/W-1.log: Permission denied"),
        (events, 0o755, "cannot read {logs}/W.events: Permission denied"),
        (latest, 0o700, "the logs in {logs} are root's: ask as that user"),
    ],
)
def test__files_of_another_user__are_named(logs: Path, look: Callable[[Path], None], mode: int, told: str) -> None:
    logs.chmod(mode)
    # The other user may not be able to import them.
    codecs.lookup("ascii")
    importlib.import_module("resource")
    context = multiprocessing.get_context("fork")
    with ProcessPoolExecutor(1, mp_context=context, initializer=os.setuid, initargs=(NOBODY,)) as pool:
        assert pool.submit(message, look, logs).result(timeout=60) == told.format(logs=logs)
