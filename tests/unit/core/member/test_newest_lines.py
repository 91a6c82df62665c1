"""The newest lines of several members are kept within limits."""

from __future__ import annotations

from functools import partial

from hypothesis import given, settings
from hypothesis import strategies as st

from quaestor_actors.core.member.newest_lines import (
    GapCause,
    NewestLines,
    OutputGap,
    OutputLines,
    compute_time_share_s,
    measure_lines,
)

BATCHES = st.lists(st.tuples(st.integers(1, 5), st.lists(st.binary(max_size=40), min_size=1, max_size=3)), max_size=4)


@settings(max_examples=60)
@given(st.dictionaries(st.sampled_from("abc"), BATCHES), st.none() | st.integers(0, 12), st.integers(0, 1500))
def test__kept_lines__are_the_longest_end_of_all_lines_that_fits(logs, limit: int | None, max_bytes: int) -> None:
    found = NewestLines(limit=limit, max_bytes=max_bytes)
    everything = []
    for member, batches in logs.items():
        batches.sort(key=lambda batch: batch[0])
        everything += [(at, member, text) for at, texts in batches for text in texts]
        for at, texts in reversed(batches):
            found.add(OutputLines(member, at, texts))
    everything.sort(key=lambda line: line[:2])
    wanted = everything if limit is None else everything[max(0, len(everything) - limit) :]
    fitting = list(wanted)
    while measure_lines([text for _, _, text in fitting]) > max_bytes:
        del fitting[0]
    assert [(each.written_at, each.member, text) for each in found.list_lines() for text in each.texts] == fitting
    causes = []
    if fitting != wanted:
        newest_missing_at = wanted[-len(fitting) - 1][0]
        causes = [GapCause.SIZE if any(at > newest_missing_at for at, _, _ in fitting) else GapCause.BURST]
    assert [gap.cause for gap in found.list_gaps()] == causes


def test__time_share__is_equal_behind_the_schedule_and_more_ahead_of_it() -> None:
    share_s = partial(compute_time_share_s, 10.0, members_left=100, fraction_of_bytes=0.5)
    assert (share_s(elapsed_s=8.0), share_s(elapsed_s=1.5)) == (0.02, 4.0)


def test__gap__older_than_the_limit_reaches__is_not_reported() -> None:
    found = NewestLines(limit=1, max_bytes=1000)
    gaps = [OutputGap("a", GapCause.TIME, 1.0), OutputGap("b", GapCause.TIME, 6.0), OutputGap("c", GapCause.TIME)]
    for each in (*gaps, OutputLines("d", 5.0, [b"1", b"2"])):
        found.add(each)
    assert found.list_gaps() == gaps[1:]
