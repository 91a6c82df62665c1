"""Counts how often new processes have adopted a lease, so that a crash loop does not keep it alive."""

from __future__ import annotations

import json
import logging
from dataclasses import asdict
from pathlib import Path

from quaestor_actors.core.restart import Takeovers
from quaestor_actors.util.atomic_file import write_atomically

log = logging.getLogger(__name__)


def may_adopt_lease(path: Path, *, now: float, ttl_s: float) -> bool:
    """Count a start that found a previous process's lease, and return whether it may keep that lease.

    Args:
        path: the file with the count.
        now: seconds of the clock since boot.
        ttl_s: how long the lease lasts.
    """
    try:
        document = json.loads(path.read_text(encoding="utf-8"))
        before = Takeovers(int(document["count"]), float(document["first_at"]), float(document["last_at"]))
    except (OSError, ValueError, KeyError, TypeError):
        before = Takeovers()
    after = before.add(now, ttl_s)
    try:
        write_atomically(path, json.dumps(asdict(after)))
    except OSError as error:
        log.error("cannot write %s: %s", path, error.strerror or error)  # noqa: TRY400 - a full disk is no bug
    if not after.is_crash_loop(ttl_s):
        return True
    log.error(
        "%d starts within %.0f s: this one takes a new lease, and the old one ends", after.count, after.duration_s
    )
    return False
