"""The remark about missing lines gives advice that works."""

from __future__ import annotations

import re
from datetime import datetime

from quaestor_actors.core.member.newest_lines import GapCause, NewestLines, OutputGap, OutputLines
from quaestor_actors.operations.views.output_gaps import describe_gaps


def test__time_ranges_of_the_remarks__lead_past_a_burst_to_the_oldest_line() -> None:
    log = [OutputLines("a", 30.5, [b"new"]), OutputLines("a", 20.5, [b"burst"] * 99), OutputLines("a", 10.5, [b"old"])]
    until, remarks = 99.0, []
    for _ in range(3):
        found = NewestLines(limit=None, max_bytes=1000)
        found.extend(lines for lines in log if (lines.written_at or 0.0) <= until)
        for remark in describe_gaps(found.list_gaps()):
            remarks.append(remark)
            until = datetime.fromisoformat(re.findall(r"(?:up to|ends at) ([^; ]+)", remark)[0]).timestamp()
    assert found.list_lines() == log[-1:]
    assert ["only a narrower pattern" in remark for remark in remarks] == [False, True]


def test__gap_without_a_time__promises_no_continuation() -> None:
    assert "continue" not in describe_gaps([OutputGap("a", GapCause.TIME)])[0]
