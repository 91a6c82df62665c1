"""An etcd that was killed during its first start begins anew, and one that has stored anything never does."""

from __future__ import annotations

import shutil
import struct
from pathlib import Path

from testbed.etcd import run_etcd
from testbed.waiting import wait_until

from quaestor_actors.adapters.etcd.database import is_database_blank
from quaestor_actors.adapters.etcd.first_start import undo_unfinished_start
from quaestor_actors.adapters.etcd.wal import is_log_blank
from quaestor_actors.adapters.keeper.data import EtcdFiles


def cut_log(data: Path, *, zeros: int = 4096) -> None:
    """Leave the three records with which etcd creates its log, and some zeros."""
    (log,) = data.glob("member/wal/*.wal")
    with log.open("r+b") as file:
        for _ in range(3):
            (length,) = struct.unpack("<I4x", file.read(8))
            file.seek((length + 7) // 8 * 8, 1)
        file.truncate()
        file.write(bytes(zeros))


def test__only_blank_files_are_removed_and_etcd_then_serves(tmp_path: Path) -> None:
    with run_etcd(tmp_path) as etcd:
        (node,) = etcd.nodes
        etcd.ctl("put", "key", "value")
        node.process.terminate()
        node.process.wait()
        data = node.plan.folder / "data"
        database = data / "member" / "snap" / "db"
        used = Path(shutil.copytree(data, tmp_path / "used", ignore=shutil.ignore_patterns("*.tmp")))

        cut_log(data)
        undo_unfinished_start(data)
        assert database.exists(), "the database has a key"
        database.write_bytes(database.read_bytes()[:8192] + bytes(100_000))
        undo_unfinished_start(data)
        assert database.exists(), "the database is damaged"

        # With a blank log, etcd makes a blank database, and then waits for good.
        database.unlink()
        node.start()
        wait_until(lambda: is_database_blank(database), what="a new database")
        node.kill()
        assert is_log_blank(data / "member" / "wal")
        shutil.copy(database, used / "member" / "snap")
        undo_unfinished_start(used)
        assert (used / "member" / "wal").exists(), "the log has a key"

        # So the log looks if the kill comes while etcd opens it.
        cut_log(data, zeros=0)
        undo_unfinished_start(data)
        assert not database.exists()
        node.start()
        node.expect_ready()


def test__file_alone__stays_until_etcd_has_served_alone(tmp_path: Path) -> None:
    files = EtcdFiles(tmp_path, data=tmp_path / "member", etcd=tmp_path)
    files.record_start(is_alone=False)
    files.alone_file.touch()
    files.record_serving()
    assert (files.alone_file.exists(), files.has_started_alone) == (True, False)
    files.record_start(is_alone=True)
    assert (files.alone_file.exists(), files.has_started_alone) == (True, True)
    files.record_serving()
    assert not files.alone_file.exists()
