"""An administrator that its launcher no longer expects ends itself, or the launcher ends it."""

from __future__ import annotations

import multiprocessing
import os
from collections.abc import Callable
from multiprocessing.connection import Connection
from pathlib import Path

import pytest

from quaestor_actors.adapters.machine.proc_stat import read_start_ticks
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.daemon.launcher.tree.admin_record import AdminRecord

pytestmark = pytest.mark.filterwarnings("ignore:This process .* is multi-threaded:DeprecationWarning")

FORK = multiprocessing.get_context("fork")
DIRECTORY = Path("/nowhere/small")


def administrator(record: AdminRecord, answers: Connection, go: Connection | None = None) -> None:
    if go is not None:
        go.recv()
    answers.send((record.register(), ProcessId(pid=os.getpid(), start_ticks=read_start_ticks(os.getpid()) or 0)))


def run(record: AdminRecord, meanwhile: Callable[[], object] = lambda: None) -> tuple[bool, ProcessId]:
    """Fork an administrator that signs in after `meanwhile`; return whether it is expected, and its process."""
    (results, answers), (start, go) = FORK.Pipe(duplex=False), FORK.Pipe(duplex=False)
    process = FORK.Process(target=administrator, args=(record, answers, start))
    process.start()
    meanwhile()
    go.send(None)
    answer: tuple[bool, ProcessId] = results.recv()
    process.join()
    return answer


def test__expected_administrator__is_known_to_its_launcher() -> None:
    record = AdminRecord(DIRECTORY)
    assert record.admin is None
    record.expect()
    expected, process = run(record)
    assert expected
    assert record.admin == process


def test__administrator_that_comes_too_late__is_not_expected() -> None:
    record = AdminRecord(DIRECTORY)
    record.expect()
    expected, process = run(record, record.abandon)
    assert not expected
    assert record.admin == process


def test__administrator_that_was_given_up__is_not_mistaken_for_the_next_one() -> None:
    record = AdminRecord(DIRECTORY)
    record.expect()

    def give_up_and_try_again() -> None:
        record.abandon()
        record.expect()

    expected, _ = run(record, give_up_and_try_again)
    assert not expected
    expected, process = run(record)
    assert expected
    assert record.admin == process


def test__launcher_that_gives_up__gets_the_process_to_end() -> None:
    record = AdminRecord(DIRECTORY)
    record.expect()
    _, process = run(record)
    assert record.abandon() == process
    record.expect()
    assert record.admin is None
