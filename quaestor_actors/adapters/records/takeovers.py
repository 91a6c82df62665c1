"""Counts how often new processes have adopted a lease, so that a crash loop does not keep it alive."""

from __future__ import annotations

import logging
from pathlib import Path

from quaestor_actors.core.restart import Takeovers
from quaestor_actors.util import records
from quaestor_actors.util.atomic_file import write_atomically

log = logging.getLogger(__name__)


def may_keep_lease(path: Path, *, now: float, ttl_s: float) -> bool:
    """Return whether a restarted process may keep its predecessor's etcd lease, and count the restart.

    It may not if the restarts form a crash loop.

    Args:
        path: the file with the count.
        now: seconds of the clock since boot.
        ttl_s: how long the lease lasts.
    """
    try:
        before = records.loads(Takeovers, path.read_bytes())
    except (OSError, *records.DAMAGED):
        before = Takeovers()
    after = before.add(now, ttl_s)
    try:
        write_atomically(path, records.dumps(after))
    except OSError as error:
        log.error("cannot write %s: %s", path, error.strerror or error)  # noqa: TRY400 - a full disk is no bug
    if not after.is_crash_loop(ttl_s):
        return True
    log.error(
        "%d starts within %.0f s: this one takes a new lease, and the old one ends", after.count, after.duration_s
    )
    return False
