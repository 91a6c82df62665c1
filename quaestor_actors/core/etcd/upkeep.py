"""Decides how an etcd is kept small: when it compacts its history, defragments its file, and frees its memory.

A follower that was cut off for some time goes on from the last change that it knows. Without that change, it gets all
present values anew.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass, replace
from typing import Final

from quaestor_actors.core.etcd.space import DEFAULT_QUOTA_BYTES

KEPT: Final = 10_000
"""The most changes in the history."""
HISTORY_BYTES: Final = 32_000_000
"""A history of this size is compacted whole. etcd tells only the size of everything, not that of each change."""
STEP: Final = 50
"""How many changes are compacted at once. Each may have 128 keys, and an etcd that deletes 10,000 of them saves its
database, perhaps at a bad moment: see `faults.careful_arguments`."""

SNAPSHOT_ENTRIES: Final = 500
"""etcd trims its log after so many entries. With its own default of 100,000, large values fill memory and disk."""
MEMORY_ENTRIES: Final = 5_000 + SNAPSHOT_ENTRIES
"""etcd holds the last entries of its log in memory, whatever their size is. Before 3.6 no flag changes the 5,000."""
MEMORY_BYTES: Final = 64_000_000
"""When so much was written in few entries, empty ones have to push them out of the memory."""

PAUSE_S: Final = 2.0
BUSY_PAUSE_S: Final = 0.2
"""The pause before the next check while the database grows fast."""
ROUND_S: Final = 600.0
"""The leader knows only its own file, so it also has the others check theirs at this interval."""
FULL_ROUNDS: Final = 2
"""How often a full database is defragmented before a change. The first time, the compaction may still be running."""
_ROOM: Final = 0.95
_CROWDED: Final = 0.6
"""Parts of the quota."""


@dataclass(frozen=True, slots=True, kw_only=True)
class EtcdStatus:
    """The state of one server."""

    member_id: str
    """In the form that etcdctl uses."""
    has_leader: bool
    is_leader: bool
    revision: int
    log_index: int
    """The number of the last entry of its log."""
    size_bytes: int
    """That of its file, which only a defragmentation shrinks."""
    used_bytes: int
    is_full: bool = False
    """Whether the space alarm is on. etcd refuses all changes then."""
    is_damaged: bool = False
    """Whether etcd has found that the data of its servers differ. It refuses all changes then, too."""


@dataclass(frozen=True, slots=True, kw_only=True)
class UpkeepRules:
    """The limits of one etcd."""

    quota_bytes: int = DEFAULT_QUOTA_BYTES
    has_own_retention: bool = False
    """The user has chosen how long the history is. It is compacted only to keep etcd from becoming full."""
    is_attended: bool = False
    """etcd neither saves its database nor limits its history by itself: see `faults.careful_arguments`."""

    @property
    def history_bytes(self) -> int:
        """How large the history may become."""
        return self.quota_bytes // 2 if self.has_own_retention else min(HISTORY_BYTES, self.quota_bytes // 8)


@dataclass(frozen=True, slots=True, kw_only=True)
class Upkeep:
    """What the leader of etcd remembers between two checks."""

    last: EtcdStatus
    compacted: int = 0
    """The history begins at this revision."""
    values_bytes: int | None = 0
    """The size without history, or less; None: the history was just compacted, and the next check measures it."""
    written_bytes: int = 0
    written_since: int = 0
    """About so much was written since this entry of the log."""
    round_at: float = 0.0
    """When all members check their files next."""
    full_rounds: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class Chores:
    """What the leader does now."""

    compactions: tuple[int, ...] = ()
    """The revisions before which the history is compacted, one after the other."""
    flushes_log: bool = False
    """Write `MEMORY_ENTRIES` empty entries."""
    defragments: bool = False
    """Have each member defragment its file if it needs to."""
    is_quiet: bool = False
    """Nothing was written since the last check."""
    pause_s: float = PAUSE_S


def own_arguments(given: Collection[str]) -> tuple[str, ...]:
    """Return the arguments with which etcd limits its history by itself; none if a user has flags for that."""
    flags = {"auto-compaction-mode": "revision", "auto-compaction-retention": str(KEPT)}
    return () if flags.keys() & given else tuple(f"--{flag}={value}" for flag, value in flags.items())


def decide(state: Upkeep, status: EtcdStatus, now: float, rules: UpkeepRules) -> tuple[Upkeep, Chores]:
    """Return the next state of the leader, and what it does, after a check of its server."""
    is_quiet = status.revision == state.last.revision
    values_bytes = status.used_bytes if state.values_bytes is None else min(state.values_bytes, status.used_bytes)
    growth = status.used_bytes - values_bytes
    is_large = status.revision > state.compacted and (growth > rules.history_bytes or status.is_full)
    compactions = _plan_compactions(state, status.revision, rules, is_whole=is_large)

    written = state.written_bytes + (growth if is_large else 0)
    is_judged = written >= MEMORY_BYTES
    flushes_log = is_judged and status.log_index - state.written_since < 2 * MEMORY_ENTRIES

    full_rounds = state.full_rounds if status.is_full and is_quiet else 0
    if status.is_full:
        is_due = full_rounds < FULL_ROUNDS or now >= state.round_at
    else:
        is_due = (is_quiet and now >= state.round_at) or needs_defragmentation(status, rules, is_quiet=is_quiet)
    defragments = is_due and not is_large

    is_busy = is_large or state.values_bytes is None or status.used_bytes - state.last.used_bytes > _trickle(rules)
    after = replace(
        state,
        last=status,
        compacted=max((state.compacted, *compactions)),
        values_bytes=None if is_large else values_bytes,
        written_bytes=0 if is_judged else written,
        written_since=status.log_index + flushes_log * MEMORY_ENTRIES if is_judged else state.written_since,
        round_at=now + ROUND_S if defragments else state.round_at,
        full_rounds=full_rounds + defragments,
    )
    return after, Chores(
        compactions=compactions,
        flushes_log=flushes_log,
        defragments=defragments,
        is_quiet=is_quiet,
        pause_s=BUSY_PAUSE_S if is_busy else PAUSE_S,
    )


def _trickle(rules: UpkeepRules) -> int:
    """Return the growth between two checks that does not fill the history soon."""
    return rules.history_bytes // 32


def _plan_compactions(state: Upkeep, revision: int, rules: UpkeepRules, *, is_whole: bool) -> tuple[int, ...]:
    """Return the revisions to compact at. An attended etcd gets one after any change, so that it saves its file."""
    if not rules.is_attended:
        return (revision,) if is_whole else ()
    if not is_whole and revision <= max(state.last.revision, state.compacted):
        return ()
    oldest = revision if is_whole else max(state.compacted + 1, revision - KEPT)
    return (*range(state.compacted + STEP, oldest, STEP), oldest)


def needs_defragmentation(status: EtcdStatus, rules: UpkeepRules, *, is_quiet: bool) -> bool:
    """Return whether a server defragments its file now.

    It answers nothing meanwhile. Before 3.5.6, one that is killed then may also apply its last changes twice. So it
    waits for a quiet moment, unless the file comes near the quota.
    """
    free = status.size_bytes - status.used_bytes
    # `used_bytes` includes the pages of the last compaction until the next change, and a full etcd has none.
    if status.size_bytes > _CROWDED * rules.quota_bytes and (status.is_full or free > rules.quota_bytes / 4):
        return True
    return is_quiet and free > max(status.used_bytes, 2 * HISTORY_BYTES)


def may_skip_member(status: EtcdStatus, *, is_quiet: bool, is_running: bool) -> bool:
    """Return whether the next member may defragment its file, although one has not said that it is done.

    One that runs may still be at work. If it is lost, a second one that pauses stops etcd: so would a full file.
    """
    return not is_running and (status.is_full or not is_quiet)


def has_room(status: EtcdStatus, rules: UpkeepRules) -> bool:
    """Return whether a server can take changes for a while. etcd compares the quota with the size of the file."""
    return status.size_bytes < _ROOM * rules.quota_bytes
