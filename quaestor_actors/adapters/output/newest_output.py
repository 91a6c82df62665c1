"""Collects the newest lines of several members of this host, or the newest matching ones, within limits."""

from __future__ import annotations

import os
import time
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import field
from pathlib import Path
from typing import TYPE_CHECKING

from quaestor_actors.adapters.output.log_parts import LogLineQuery, read_total_size
from quaestor_actors.adapters.output.log_search import (
    MAX_SEARCHED_LINE_BYTES,
    SEARCH_TIME_LIMIT_S,
    MemberSearch,
    search_log,
)
from quaestor_actors.adapters.output.member_output import LogTailReader, OutputPosition
from quaestor_actors.core.member.newest_lines import (
    GapCause,
    NewestLines,
    OutputGap,
    compute_time_share_s,
    find_unread_file_names,
)
from quaestor_actors.util.data_classes import dataclass

if TYPE_CHECKING:
    from quaestor_actors.adapters.output.search_process import SearchProcess

_ROUNDING_ERROR_S = 0.001


@dataclass(frozen=True, slots=True, kw_only=True)
class OutputSelection:
    """The lines that are wanted of several members. None means no limit."""

    count: int | None = None
    """Of each member."""
    limit: int | None = None
    """Of all members together."""
    max_bytes: int
    since: float | None = None
    until: float | None = None
    secrets: frozenset[str] = field(default=frozenset(), repr=False)
    """The values that are masked before a line is searched."""
    is_following: bool = False
    """Whether an unfinished last line is left to the reader that continues."""
    is_watched: bool = True
    """Whether a supervisor watches the logs now."""
    time_limit_s: float = SEARCH_TIME_LIMIT_S

    @property
    def lines_per_member(self) -> int | None:
        return min((each for each in (self.count, self.limit) if each is not None), default=None)


def collect_newest_output(
    files: Mapping[str, Path], wanted: OutputSelection, process: SearchProcess | None, found: NewestLines
) -> dict[str, OutputPosition]:
    """Add the wanted lines of members to a collection, and return the positions from which their logs can be followed.

    The members share the time. Small logs come first, and leave their time to large ones.

    `files` are the logs by member. Without a `process`, which has the pattern, all lines match.
    Raises `OperationError` if a file cannot be read, or the process has failed.
    """
    begun_at = time.monotonic()
    count = wanted.lines_per_member
    positions: dict[str, OutputPosition] = {}
    sizes = {member: read_total_size(path) for member, path in files.items()} if process is not None else {}
    total_bytes, bytes_so_far = sum(sizes.values()), 0
    # Without a pattern, the logs that were written last spare the reading of the others.
    for member in sorted(files, key=lambda name: _read_age(files[name]) if process is None else sizes[name]):
        bytes_so_far += sizes.get(member, 0)
        elapsed_s = time.monotonic() - begun_at
        share_s = compute_time_share_s(
            wanted.time_limit_s,
            elapsed_s=elapsed_s,
            members_left=len(files) - len(positions),
            fraction_of_bytes=bytes_so_far / total_bytes if total_bytes else 1.0,
        )
        positions[member] = LogTailReader(files[member]).position
        if share_s <= 0:
            found.add(OutputGap(member, GapCause.TIME))
            continue
        earliest = found.earliest_wanted_time
        query = LogLineQuery(
            count=count if process is None else None,
            end=positions[member].offset if wanted.is_following else None,
            since=wanted.since if earliest is None else max(wanted.since or 0.0, earliest - _ROUNDING_ERROR_S),
            until=wanted.until,
            includes_times=True,
            is_watched=wanted.is_watched,
            max_line_bytes=MAX_SEARCHED_LINE_BYTES,
        )
        search = MemberSearch(
            member=member,
            path=files[member],
            query=query,
            count=count,
            max_bytes=wanted.max_bytes,
            deadline=begun_at + elapsed_s + share_s,
            secrets=wanted.secrets,
        )
        found.extend(search_log(search) if process is None else process.search_log(search))
    if count != 0:
        found.extend(find_unread_files(files, since=wanted.since))
    return positions


def find_unread_files(files: Mapping[str, Path], *, since: float | None) -> list[OutputGap]:
    """Return a gap for each member with a rotated file that is not read, and may have lines after `since`."""
    unread: dict[str, set[str]] = {}
    # Reading the logs reports an error.
    with suppress(OSError):
        for directory in {path.parent for path in files.values()}:
            unread |= find_unread_file_names(os.listdir(directory))  # noqa: PTH208 - there may be thousands
    gaps: list[OutputGap] = []
    for member, path in files.items():
        written: list[tuple[float, str]] = []
        for name in unread.get(path.name, ()):
            with suppress(OSError):
                if (status := path.with_name(name).stat()).st_size and status.st_mtime >= (since or 0.0):
                    written.append((status.st_mtime, name))
        if written:
            gaps.append(OutputGap(member, GapCause.UNREAD_FILE, *max(written)))
    return gaps


def _read_age(path: Path) -> float:
    try:
        return time.time() - path.stat().st_mtime
    except OSError:
        # Reading the log reports the error.
        return 0.0
