"""Words the remarks about lines that a search, or a limit, has left out."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import UTC, datetime

from quaestor_actors.adapters.output.log_search import MAX_SEARCHED_LINE_BYTES, SEARCH_TIME_LIMIT_S
from quaestor_actors.core.hosts.near_names import format_name_list
from quaestor_actors.core.member.newest_lines import GapCause, OutputGap, round_up_to_range_end

_REMARKS = {
    GapCause.COUNT: "{members} may have older matches{when}; ask for more lines, or for a time range",
    GapCause.SIZE: "the lines are too many for one answer, so older ones are missing{when}; "
    "{continuation}narrow the pattern or the members",
    GapCause.BURST: "the lines with a time from {start} to {end} are too many for one answer, so some of them and all "
    "older ones are missing; only a narrower pattern or fewer members can show the rest of that second. "
    "A time range that ends at {start} gives the older ones",
    GapCause.TIME: f"the time limit of {SEARCH_TIME_LIMIT_S:g} s has left lines of {{members}} unsearched{{when}}; "
    "{continuation}select fewer members, or simplify the pattern",
    GapCause.PATTERN: "the pattern takes too much time or memory for some lines, so lines of {members} were not "
    "searched{when}; avoid nested repetitions such as (a+)+, or search for a fixed string",
    GapCause.LONG_LINE: f"lines of {{members}} are longer than {MAX_SEARCHED_LINE_BYTES >> 10} KB, and were searched "
    "in parts; a match across two parts is missed",
    GapCause.ROTATION: "lines of {members} were rotated away before they were read{when}",
    GapCause.UNREAD_FILE: "rotated files of {members} were not read, the newest being {files}: quaestor reads only "
    "uncompressed files that are numbered .1, .2 and so on without a gap; read the others on their host, as with zgrep",
}


def describe_gaps(gaps: Iterable[OutputGap]) -> list[str]:
    """Return one remark for each cause of gaps."""
    by_cause: dict[GapCause, list[OutputGap]] = {}
    for gap in gaps:
        by_cause.setdefault(gap.cause, []).append(gap)
    return [_describe_cause(cause, some) for cause, some in by_cause.items()]


def _describe_cause(cause: GapCause, gaps: list[OutputGap]) -> str:
    times = [gap.until for gap in gaps if gap.until is not None]
    end = round_up_to_range_end(max(times, default=1.0))
    has_time = len(times) == len(gaps)
    return _REMARKS[cause].format(
        members=format_name_list(sorted({gap.member for gap in gaps})),
        files=format_name_list(sorted({gap.file_name for gap in gaps})),
        when=f", up to {_format_second(end)}" if has_time else "",
        continuation="continue with a time range that ends then, or " if has_time else "",
        start=_format_second(end - 1),
        end=_format_second(end),
    )


def _format_second(at: int) -> str:
    return datetime.fromtimestamp(at, UTC).isoformat()
