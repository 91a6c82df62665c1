"""A full disk while the launcher writes its files: the record of the actor system and the cookie."""

from __future__ import annotations

import resource
import signal
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from testbed.waiting import wait_until

from quaestor_actors.adapters.records import runtime_directory
from quaestor_actors.adapters.records.history import ConfigurationHistoryStore
from quaestor_actors.adapters.records.runtime_directory import ActorSystemRecord, LauncherLock
from quaestor_actors.core.configuration import Configuration
from quaestor_actors.core.states import ConfigurationOutcome
from quaestor_actors.daemon.launcher.tree.runtime_files import RuntimeFiles
from quaestor_actors.transport.cookie import COOKIE_BYTES, load_cookie, load_or_create_cookie
from quaestor_actors.util.atomic_file import write_atomically

RECORD = ActorSystemRecord(admin_port=1, root_address="127.0.0.1:2")


@contextmanager
def full_disk() -> Iterator[None]:
    """Prevent files of this process from growing, as on a full disk."""
    before = resource.getrlimit(resource.RLIMIT_FSIZE)
    handler = signal.signal(signal.SIGXFSZ, signal.SIG_IGN)
    resource.setrlimit(resource.RLIMIT_FSIZE, (0, before[1]))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, before)
        signal.signal(signal.SIGXFSZ, handler)


def test__write_atomically__full_disk__keeps_the_old_content_and_leaves_no_file(tmp_path: Path) -> None:
    write_atomically(tmp_path / "file", "old")
    with full_disk(), pytest.raises(OSError, match="File too large"):
        write_atomically(tmp_path / "file", "new")
    assert (tmp_path / "file").read_text() == "old"
    assert [each.name for each in tmp_path.iterdir()] == ["file"]


@pytest.fixture
def lock(tmp_path: Path) -> Iterator[LauncherLock]:
    lock = LauncherLock(tmp_path, "demo")
    yield lock
    lock.release()


def test__publish__full_disk__is_reported_once_and_done_later(tmp_path: Path, lock: LauncherLock) -> None:
    printed: list[str] = []
    publication = RuntimeFiles(tmp_path, printed.append, lock=lock)
    with full_disk():
        publication.publish(RECORD)
        publication.publish(RECORD)
        assert publication.needs_polling
    assert len(printed) == 1
    assert "members are kept, but commands do not find this cluster" in printed[0]

    def is_published() -> bool:
        publication.poll_files()
        return runtime_directory.read_system_record(tmp_path) == RECORD

    wait_until(is_published, what="the record")
    assert printed[1:] == ["commands find this cluster again"]
    assert not publication.needs_polling


def test__publication__removed_while_the_disk_is_full__is_not_written_later(tmp_path: Path, lock: LauncherLock) -> None:
    publication = RuntimeFiles(tmp_path, lambda _: None, lock=lock)
    with full_disk():
        publication.publish(RECORD)
    publication.remove(runtime_directory.ACTOR_SYSTEM_FILE_NAME)
    publication.poll_files()
    assert not publication.has_write_failed
    assert runtime_directory.read_system_record(tmp_path) is None


def test__first_cookie__full_disk__is_used_and_does_not_block_the_next_start(tmp_path: Path) -> None:
    with full_disk():
        cookie = load_or_create_cookie(tmp_path / "cookie")
    assert len(cookie) == COOKIE_BYTES
    assert list(tmp_path.iterdir()) == []
    assert load_or_create_cookie(tmp_path / "cookie") == load_cookie(tmp_path / "cookie")


def test__history__full_disk__keeps_the_configuration_in_memory_and_writes_it_later(tmp_path: Path) -> None:
    history = ConfigurationHistoryStore(tmp_path / "history")
    configuration = Configuration(files={"/a.yml": b"agents: []"}, folder="/", links={}, digest="a")
    with full_disk():
        good = history.record_result(
            history.add_entry(configuration, by="anna", how="launched"), ConfigurationOutcome.GOOD
        )
        assert history.write_error.endswith(": File too large")
        assert history.read().entry_in_force == good
    trial = history.add_entry(configuration, by="anna", how="apply")
    assert (history.write_error, trial.former) == ("", good.number)
    assert ConfigurationHistoryStore(tmp_path / "history").read().entries == (good, trial)
