"""Words the remarks about lines that a search, or a limit, has left out."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import UTC, datetime
from math import ceil

from quaestor_actors.adapters.output.log_search import MAX_SEARCHED_LINE_BYTES, SEARCH_TIME_LIMIT_S
from quaestor_actors.core.hosts.near_names import format_name_list
from quaestor_actors.core.member.newest_lines import GapCause, OutputGap

_REMARKS = {
    GapCause.COUNT: "{members} may have older matches{when}; ask for more lines, or for a time range",
    GapCause.SIZE: "the lines are too many for one answer, so older ones are missing{when}; "
    "narrow the pattern or the members, or the time range",
    GapCause.TIME: f"the time limit of {SEARCH_TIME_LIMIT_S:g} s has left lines of {{members}} unsearched{{when}}; "
    "select fewer members, or a time range",
    GapCause.PATTERN: "the pattern takes too much time or memory for some lines, so lines of {members} were not "
    "searched{when}; avoid nested repetitions such as (a+)+, or search for a fixed string",
    GapCause.LONG_LINE: f"lines of {{members}} are longer than {MAX_SEARCHED_LINE_BYTES >> 10} KB, and were searched "
    "in parts; a match across two parts is missed",
    GapCause.ROTATION: "lines of {members} were rotated away before they were read{when}",
    GapCause.OLD_HOST: "lines of {members} are missing{when}: a host of 0.2.0 or earlier sends only its last lines; "
    "select fewer members, or read the log on that host",
}


def describe_gaps(gaps: Iterable[OutputGap]) -> list[str]:
    """Return one remark for each cause of gaps."""
    by_cause: dict[GapCause, list[OutputGap]] = {}
    for gap in gaps:
        by_cause.setdefault(gap.cause, []).append(gap)
    return [
        _REMARKS[cause].format(
            members=format_name_list(sorted({gap.member for gap in some})), when=_describe_latest_time(some)
        )
        for cause, some in by_cause.items()
    ]


def _describe_latest_time(gaps: list[OutputGap]) -> str:
    times = [gap.until for gap in gaps if gap.until is not None]
    if len(times) < len(gaps):
        return ""
    return f", up to {datetime.fromtimestamp(ceil(max(times)), UTC).isoformat()}"
