"""The forms of a list: tiers of a table, cuts, colours, and TSV."""

from __future__ import annotations

import re

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from support.profiles import examples

from quaestor_actors.operations.views.listing import (
    Colour,
    Column,
    Tier,
    choose_state_colour,
    render_line,
    render_table,
    render_tsv,
    render_wide_table,
)
from quaestor_actors.operations.views.text import escape_unprintable, measure_width, truncate

Row = tuple[str, str, str]

COLUMNS: tuple[Column[Row], ...] = (
    Column(title="NAME", text=lambda row: row[0]),
    Column(
        title="STATE",
        text=lambda row: row[1],
        colour=lambda row: choose_state_colour(row[1]),
        tier=Tier.CONDENSED,
    ),
    Column(title="EXTRA", text=lambda _: "more", tier=Tier.FULL),
    Column(title="RARE", text=lambda _: "much more", tier=Tier.WIDE),
    Column(title="WHY", text=lambda row: row[2], is_flexible=True),
)
ROWS: tuple[Row, ...] = (("a", "serving", "because it was started"), ("bb", "failed", "x"))

cells = st.text(max_size=40)


def at(width: int | None, *, has_colours: bool = False) -> list[str]:
    return render_table(COLUMNS, ROWS, width=width, has_colours=has_colours)


def test__full_tier__if_the_width_suffices() -> None:
    assert at(None) == [
        "NAME  STATE    EXTRA  WHY",
        "a     serving  more   because it was started",
        "bb    failed   more   x",
    ]
    assert at(44) == at(None)


@pytest.mark.parametrize(
    ("width", "header"),
    [
        (44, "NAME  STATE    EXTRA  WHY"),
        (38, "NAME  STATE    EXTRA  WHY"),
        (37, "NAME  STATE    WHY"),
        (31, "NAME  STATE    WHY"),
        (30, "NAME  WHY"),
    ],
)
def test__tiers__largest_one_with_room_for_the_reason(width: int, header: str) -> None:
    assert at(width)[0] == header


def test__flexible_column__is_cut_with_an_ellipsis() -> None:
    assert at(38)[1] == "a     serving  more   because it was …"
    assert measure_width(at(38)[1]) <= 38


def test__very_narrow__the_first_columns_remain() -> None:
    assert at(6) == ["NAME", "a", "bb"]
    assert at(3) == ["NA…", "a", "bb"]


def test__wide__has_all_columns_uncut() -> None:
    assert (
        render_wide_table(COLUMNS, ROWS, has_colours=False)[1]
        == "a     serving  more   much more  because it was started"
    )


def test__without_rows__only_tsv_has_a_header() -> None:
    assert render_table(COLUMNS, (), width=80, has_colours=False) == []
    assert render_wide_table(COLUMNS, (), has_colours=False) == []
    assert render_tsv(COLUMNS, ()) == ["NAME\tSTATE\tEXTRA\tRARE\tWHY"]


def test__column_without_information__is_omitted_only_from_the_table() -> None:
    silent: Column[Row] = Column(title="SCOPE", text=lambda row: row[2], has_content=lambda row: bool(row[2]))
    columns = (COLUMNS[0], silent)
    assert render_table(columns, (("a", "", ""),), width=None, has_colours=False) == ["NAME", "a"]
    assert render_table(columns, (("a", "", ""), ("b", "", "x")), width=None, has_colours=False)[0] == "NAME  SCOPE"
    assert render_wide_table(columns, (("a", "", ""),), has_colours=False)[0] == "NAME  SCOPE"


def test__colours__only_for_states_and_without_width() -> None:
    painted = at(38, has_colours=True)
    assert painted[1] == "a     \x1b[32mserving\x1b[0m  more   because it was …"
    assert painted[2] == "bb    \x1b[31mfailed\x1b[0m   more   x"
    assert [re.sub(r"\x1b\[\d+m", "", line) for line in painted] == at(38)


@pytest.mark.parametrize(
    ("state", "colour"),
    [
        ("serving", Colour.GREEN),
        ("running", Colour.GREEN),
        ("SERVING", Colour.GREEN),
        ("starting", Colour.YELLOW),
        ("backing_off", Colour.YELLOW),
        ("UNKNOWN", Colour.YELLOW),
        ("failed", Colour.RED),
        ("crashed", Colour.RED),
        ("NOT_SERVING", Colour.RED),
        ("unreachable", Colour.RED),
        ("stopped", None),
    ],
)
def test__colour_of_a_state(state: str, colour: Colour | None) -> None:
    assert choose_state_colour(state) is colour


@pytest.mark.parametrize(
    ("text", "width", "expected"),
    [
        ("abc", 3, "abc"),
        ("abcd", 3, "ab…"),
        ("abc", 1, "…"),
        ("abc", 0, ""),
        ("", 0, ""),
        ("日本語", 6, "日本語"),
        ("日本語", 5, "日本…"),
        ("日本語", 4, "日…"),
        ("e\u0301e\u0301", 2, "e\u0301e\u0301"),
    ],
)
def test__cut__counts_cells_of_the_terminal(text: str, width: int, expected: str) -> None:
    assert truncate(text, width) == expected


def test__drawn_line__is_cut_as_a_whole() -> None:
    pieces = (("name  ", None), ("serving", Colour.GREEN), (" 9s", None))
    assert render_line(pieces, width=None, has_colours=False) == "name  serving 9s"
    assert render_line(pieces, width=16, has_colours=False) == "name  serving 9s"
    assert render_line(pieces, width=15, has_colours=False) == "name  serving …"
    assert render_line(pieces, width=13, has_colours=False) == "name  servin…"
    assert render_line(pieces, width=4, has_colours=True) == "nam…"
    assert render_line(pieces, width=13, has_colours=True) == "name  \x1b[32mservin\x1b[0m…"


def test__tsv__escapes_tabs_line_ends_and_backslashes() -> None:
    row = ("tab\there", "line\nbreak", "back\\slash \x1b[2J")
    assert render_tsv(COLUMNS, (row,))[1] == "tab\\there\tline\\nbreak\tmore\tmuch more\tback\\\\slash \\x1b[2J"


@given(rows=st.lists(st.tuples(cells, cells, cells), max_size=4), width=st.integers(1, 120))
@settings(max_examples=examples(200))
def test__any_rows__lines_fit_the_terminal_and_are_printable(rows: list[Row], width: int) -> None:
    for line in render_table(COLUMNS, rows, width=width, has_colours=False):
        assert measure_width(line) <= width
        assert line.isprintable()


@given(rows=st.lists(st.tuples(cells, cells, cells), min_size=1, max_size=4))
@settings(max_examples=examples(100))
def test__any_rows__without_a_width_nothing_is_cut(rows: list[Row]) -> None:
    lines = render_table(COLUMNS, rows, width=None, has_colours=False)
    for row, line in zip(rows, lines[1:], strict=True):
        assert all(escape_unprintable(cell).rstrip() in line for cell in row)


@given(rows=st.lists(st.tuples(cells, cells, cells), max_size=4))
@settings(max_examples=examples(100))
def test__any_rows__can_be_restored_from_tsv(rows: list[Row]) -> None:
    for row, line in zip(rows, render_tsv(COLUMNS, rows)[1:], strict=True):
        parts = [part.encode("latin-1", "backslashreplace").decode("unicode_escape") for part in line.split("\t")]
        assert (parts[0], parts[1], parts[4]) == row
