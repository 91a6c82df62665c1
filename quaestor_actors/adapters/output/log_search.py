"""Reads one member's log from its end, and yields the lines that match a pattern.

Secrets are masked before the pattern sees a line. Otherwise its matches, or its time, would tell what they are.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import field
from math import inf
from pathlib import Path

from quaestor_actors.adapters.output.log_parts import LineBlock, LogLineQuery, RotatedAwayError, read_lines_newest_first
from quaestor_actors.core.member.newest_lines import GapCause, OutputGap, OutputLines, can_continue_from, measure_lines
from quaestor_actors.util.data_classes import dataclass

SEARCH_TIME_LIMIT_S = 10.0
"""The seconds for which one host searches."""
KILL_DELAY_S = 3.0
"""The seconds after its deadline at which a search process that has not answered is killed."""
MAX_SEARCHED_LINE_BYTES = 1 << 18
"""The length in bytes above which a line is searched in parts."""

LineSelector = Callable[[Sequence[bytes]], Sequence[bytes]]


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberSearch:
    """The search of one member's log and of its rotated files."""

    member: str
    path: Path
    query: LogLineQuery
    count: int | None
    """The search ends after this many lines."""
    max_bytes: int
    """The search ends when its lines take more than this."""
    deadline: float
    """By the monotonic clock."""
    secrets: frozenset[str] = field(repr=False)


def search_log(search: MemberSearch, select: LineSelector | None = None) -> Iterator[OutputLines | OutputGap]:
    """Yield the lines that `select` chooses, or all lines, the newest first; and where lines may be missing.

    Raises:
        OperationError: a file cannot be read.
    """
    missing, free_bytes, at = inf if search.count is None else search.count, search.max_bytes, None
    if missing == 0:
        return
    newest_at = None
    try:
        for block in read_lines_newest_first(search.path, search.query):
            at = block.written_at or at
            newest_at = newest_at or at
            if time.monotonic() > search.deadline:
                until = at if can_continue_from(at, newest_read_at=newest_at) else None
                yield OutputGap(search.member, GapCause.TIME, until)
                return
            texts = _mask_block(block, search.secrets)
            if select is not None:
                if block.may_be_cut_at_start and len(block.lines[0]) >= search.query.max_line_bytes:
                    yield OutputGap(search.member, GapCause.LONG_LINE, at)
                texts = select(texts)
            if len(texts) >= missing:
                yield OutputLines(search.member, block.written_at, texts[-int(missing) :])
                yield OutputGap(search.member, GapCause.COUNT, at)
                return
            if texts:
                yield OutputLines(search.member, block.written_at, texts)
                missing, free_bytes = missing - len(texts), free_bytes - measure_lines(texts)
                if free_bytes < 0:
                    return
    except RotatedAwayError:
        yield OutputGap(search.member, GapCause.ROTATION, at)


def _mask_block(block: LineBlock, secrets: frozenset[str]) -> Sequence[bytes]:
    if not secrets:
        return block.lines
    # A command starts faster without these.
    from quaestor_actors.core.secrets.log_masking import mask_lines  # noqa: PLC0415
    from quaestor_actors.core.secrets.masking import prepare_masker  # noqa: PLC0415

    return mask_lines(
        prepare_masker(secrets),
        block.lines,
        may_be_cut_at_start=block.may_be_cut_at_start,
        may_be_cut_at_end=block.is_cut_at_end,
    )
