"""Detects etcd data whose write-ahead log is missing, and cleans up after an interrupted first start.

At its first start, etcd creates its database, then its log, and only then writes the list of members into the log. If
it is killed in between, the next start finds a log and assumes that the setup is complete. etcd would then run
without any members, and never serve.
"""

from __future__ import annotations

import shutil
from pathlib import Path

from quaestor_actors.adapters.etcd.database import is_database_blank
from quaestor_actors.adapters.etcd.wal import has_write_ahead_log, is_log_blank

LOST_LOG_REASON = "its log is gone, and only its database is left"


def has_lost_log(directory: Path, log: Path | None = None) -> bool:
    """Return whether an etcd data directory has a database but no write-ahead log.

    etcd would take that for a first start, and skip every write.
    """
    return (
        not has_write_ahead_log(log or directory / "member" / "wal") and (directory / "member" / "snap" / "db").exists()
    )


def undo_unfinished_start(directory: Path, log: Path | None = None) -> None:
    """Remove etcd's database and write-ahead log if both are blank after an interrupted first start.

    Call this only while no etcd runs in the directory, which holds `member`. `log` is the directory of the write-ahead
    log, if that is not in its usual place.

    Raises:
        OSError: they cannot be read or removed.
    """
    member = directory / "member"
    log = log or member / "wal"
    if is_database_blank(member / "snap" / "db") and is_log_blank(log) and not any(member.glob("snap/*.snap*")):
        # The log goes first: without the database, it would no longer be recognised.
        if log.exists():
            shutil.rmtree(log)
        shutil.rmtree(member)
