"""Decides how an etcd is kept small: when it compacts its history, defragments its file, and frees its memory.

The history serves watchers: one that was cut off for some time continues from the last change that it knows. If that
change has been compacted away, it gets all current values again.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace
from typing import Final

from quaestor_actors.core.etcd.agent import DEFAULT_QUOTA_BYTES
from quaestor_actors.util.data_classes import dataclass

MAX_HISTORY_REVISIONS: Final = 10_000
MAX_HISTORY_BYTES: Final = 32_000_000
"""The size in bytes at which etcd's history of old values is compacted completely.

It cannot be cut to a smaller size, because etcd reports only the total size, not that of each change.
"""
COMPACTION_STEP: Final = 50
"""The maximum number of revisions that one compaction removes.

A revision may have 128 keys. A compaction that deletes 10,000 keys makes etcd save its database, perhaps at a moment at
which that can lose a write: see `list_workaround_arguments`.
"""

LOG_ENTRIES_PER_SNAPSHOT: Final = 500
"""The number of entries after which etcd trims its log.

With its own default of 100,000, large values fill memory and disk.
"""
IN_MEMORY_LOG_ENTRIES: Final = 5_000 + LOG_ENTRIES_PER_SNAPSHOT
"""The number of log entries that etcd holds in memory, whatever their size.

Before 3.6 no flag changes the 5,000.
"""
LOG_FLUSH_BYTES: Final = 64_000_000
"""The number of written bytes after which large log entries are flushed out of etcd's memory.

If the bytes are in few entries, empty entries are written to push those out.
"""

UPKEEP_CHECK_INTERVAL_S: Final = 2.0
BUSY_CHECK_INTERVAL_S: Final = 0.2
"""The seconds between two checks of etcd's database while it grows fast."""
DEFRAGMENT_INTERVAL_S: Final = 600.0
"""The seconds between two requests of etcd's leader that all members defragment their files if needed.

The request is periodic because the leader knows only the size of its own file.
"""
MAX_TRIES_WHEN_FULL: Final = 2
"""The number of immediate attempts to defragment a full database, as long as nothing is written to it.

One is not enough, because the compaction may still be running during the first.
"""
_USABLE_FRACTION: Final = 0.95
_URGENT_FRACTION: Final = 0.6
"""The fraction of the quota above which etcd's file may be defragmented even during writes."""


@dataclass(frozen=True, slots=True, kw_only=True)
class EtcdStatus:
    member_id: str
    """In the form that etcdctl uses."""
    has_leader: bool
    is_leader: bool
    revision: int
    log_index: int
    """The index of the last entry of the server's log."""
    size_bytes: int
    """The size of the database file, which only a defragmentation shrinks."""
    used_bytes: int
    is_learner: bool = False
    is_full: bool = False
    """Whether the space alarm is on. etcd refuses all changes then."""
    is_damaged: bool = False
    """Whether etcd has found that the data of its servers differ, and so refuses all changes."""


@dataclass(frozen=True, slots=True, kw_only=True)
class UpkeepRules:
    quota_bytes: int = DEFAULT_QUOTA_BYTES
    has_own_retention: bool = False
    """Whether the user has set how much history etcd keeps. Then it is compacted only to keep etcd from filling up."""
    is_attended: bool = False
    """Whether the peers daemon, and not etcd itself, triggers etcd's database saves and compactions.

    That avoids a bug by which some etcd versions lose writes: see `list_workaround_arguments`.
    """

    @property
    def max_history_bytes(self) -> int:
        return self.quota_bytes // 2 if self.has_own_retention else min(MAX_HISTORY_BYTES, self.quota_bytes // 8)


@dataclass(frozen=True, slots=True, kw_only=True)
class UpkeepState:
    """The state that etcd's leader keeps between two maintenance checks."""

    last_status: EtcdStatus
    compacted_revision: int = 0
    """The revision at which the history begins."""
    values_bytes: int | None = 0
    """An estimate of the bytes that etcd's current values take: the least that was in use since the last compaction.

    It includes what was written between that compaction and the next check, and is None until then.
    """
    written_bytes: int = 0
    """What was written since the last decision whether to flush the log."""
    counted_from: int = 0
    """The index of etcd's log at which the counting of `written_bytes` began."""
    defragment_at: float = 0.0
    """The time at which all etcd members next check whether to defragment their files."""
    tries_when_full: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class Chores:
    compactions: tuple[int, ...] = ()
    """The revisions before which the history is compacted, one after the other."""
    should_flush_log: bool = False
    """Whether to write `IN_MEMORY_LOG_ENTRIES` empty entries, which push large ones out of etcd's memory."""
    should_defragment: bool = False
    """Whether each member defragments its file, if it needs to."""
    is_quiet: bool = False
    """Whether nothing was written since the last check."""
    delay_s: float = UPKEEP_CHECK_INTERVAL_S


def list_auto_compaction_arguments(user_flags: Collection[str]) -> tuple[str, ...]:
    """Return the arguments that turn on etcd's auto-compaction, or none if the user has set such flags."""
    flags = {"auto-compaction-mode": "revision", "auto-compaction-retention": str(MAX_HISTORY_REVISIONS)}
    return () if flags.keys() & user_flags else tuple(f"--{flag}={value}" for flag, value in flags.items())


def decide_upkeep(state: UpkeepState, status: EtcdStatus, now: float, rules: UpkeepRules) -> tuple[UpkeepState, Chores]:
    is_quiet = status.revision == state.last_status.revision
    values_bytes = status.used_bytes if state.values_bytes is None else min(state.values_bytes, status.used_bytes)
    growth = status.used_bytes - values_bytes
    is_large = status.revision > state.compacted_revision and (growth > rules.max_history_bytes or status.is_full)
    compactions = _plan_compactions(state, status.revision, rules, is_whole=is_large)

    written = state.written_bytes + (growth if is_large else 0)
    is_judged = written >= LOG_FLUSH_BYTES
    should_flush_log = is_judged and status.log_index - state.counted_from < 2 * IN_MEMORY_LOG_ENTRIES

    tries = state.tries_when_full if status.is_full and is_quiet else 0
    if status.is_full:
        is_due = tries < MAX_TRIES_WHEN_FULL or now >= state.defragment_at
    else:
        is_due = (is_quiet and now >= state.defragment_at) or needs_defragmentation(status, rules, is_quiet=is_quiet)
    should_defragment = is_due and not is_large

    # Less growth does not fill the history soon.
    grows_fast = status.used_bytes - state.last_status.used_bytes > rules.max_history_bytes // 32
    is_busy = is_large or state.values_bytes is None or grows_fast
    after = replace(
        state,
        last_status=status,
        compacted_revision=max((state.compacted_revision, *compactions)),
        values_bytes=None if is_large else values_bytes,
        written_bytes=0 if is_judged else written,
        counted_from=status.log_index + should_flush_log * IN_MEMORY_LOG_ENTRIES if is_judged else state.counted_from,
        defragment_at=now + DEFRAGMENT_INTERVAL_S if should_defragment else state.defragment_at,
        tries_when_full=tries + should_defragment,
    )
    return after, Chores(
        compactions=compactions,
        should_flush_log=should_flush_log,
        should_defragment=should_defragment,
        is_quiet=is_quiet,
        delay_s=BUSY_CHECK_INTERVAL_S if is_busy else UPKEEP_CHECK_INTERVAL_S,
    )


def _plan_compactions(state: UpkeepState, revision: int, rules: UpkeepRules, *, is_whole: bool) -> tuple[int, ...]:
    """Return the revisions at which to compact etcd's history now.

    With `rules.is_attended`, there is a compaction whenever anything was written, because that makes
    etcd save its database file.
    """
    if not rules.is_attended:
        return (revision,) if is_whole else ()
    if not is_whole and revision <= max(state.last_status.revision, state.compacted_revision):
        return ()
    oldest = revision if is_whole else max(state.compacted_revision + 1, revision - MAX_HISTORY_REVISIONS)
    return (*range(state.compacted_revision + COMPACTION_STEP, oldest, COMPACTION_STEP), oldest)


def needs_defragmentation(status: EtcdStatus, rules: UpkeepRules, *, is_quiet: bool) -> bool:
    """Return whether an etcd server should defragment its database file now.

    The server answers no requests while it does. Before etcd 3.5.6, a server that is killed meanwhile may also apply
    its last changes twice. So it waits for a moment without writes, unless the file comes near the quota.
    """
    free = status.size_bytes - status.used_bytes
    # `used_bytes` includes the pages of the last compaction until the next change, and a full etcd has none.
    if status.size_bytes > _URGENT_FRACTION * rules.quota_bytes and (status.is_full or free > rules.quota_bytes / 4):
        return True
    return is_quiet and free > max(status.used_bytes, 2 * MAX_HISTORY_BYTES)


def may_defragment_next(status: EtcdStatus, *, is_quiet: bool, is_running: bool) -> bool:
    """Return whether the next etcd member may defragment, although the previous one has not reported its end.

    If the previous member still runs, it may still be defragmenting, so the answer is no. If it is lost, the pause of a
    second member stops the whole etcd. That is accepted if the file is full or still being written to, because a full
    file would stop etcd too.
    """
    return not is_running and (status.is_full or not is_quiet)


def has_free_space(status: EtcdStatus, rules: UpkeepRules) -> bool:
    """Return whether an etcd server's file is far enough below its quota to accept writes for a while.

    etcd compares the quota with the size of the file.
    """
    return status.size_bytes < _USABLE_FRACTION * rules.quota_bytes
