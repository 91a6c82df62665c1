"""A list and its forms: a table that fits the terminal, all columns, TSV, JSON and YAML. Pure functions.

A list declares its columns once. A table has four tiers: full, condensed, small and mini; the first one that fits is
taken. The column that takes the rest is cut with an ellipsis. No line of a table is ever wrapped. Without a width
nothing is cut, so that a search finds everything.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from enum import IntEnum, StrEnum
from typing import Any, Generic, TypeVar, assert_never

from quaestor_actors.operations.views.text import (
    ELLIPSIS,
    NOTHING,
    age,
    beginning,
    cut,
    moment,
    printable,
    width_of,
    words,
)

Row = TypeVar("Row")

SCHEMA_VERSION = 1
"""Of every document in JSON and YAML; within a version fields are only added."""

GAP = 2
"""Cells between two columns."""

REST_AT_LEAST = 16
"""Cells for the column that takes the rest, if it needs them; with less room the next smaller tier is taken."""
ROOMS = (48, 32, REST_AT_LEAST)
"""The same for a column whose beginning matters more than most other columns: the first of these for which there is a
tier above the smallest. No beginning needs more than it is long."""


class Form(StrEnum):
    """What `-o` chooses."""

    TABLE = "table"
    """For people; on a terminal it fits the width."""
    WIDE = "wide"
    """For people: all columns, and nothing is cut."""
    JSON = "json"
    YAML = "yaml"
    TSV = "tsv"
    """A header and rows, separated by tabs; not aligned."""

    @property
    def is_for_people(self) -> bool:
        """Whether remarks are printed beside the list."""
        return self in {Form.TABLE, Form.WIDE}


class Tier(IntEnum):
    """The smallest tier of a table that has a column."""

    MINI = 0
    """The column is always there."""
    SMALL = 1
    """The column is there unless the table is very narrow."""
    CONDENSED = 2
    FULL = 3
    WIDE = 4
    """The column is only in the forms `wide` and `tsv`."""


class Colour(StrEnum):
    """The colour of a state: the parameter of the terminal's SGR command."""

    GREEN = "32"
    """Serves."""
    YELLOW = "33"
    """Neither serves nor has failed."""
    RED = "31"
    """Has failed."""


Piece = tuple[str, Colour | None]
"""A part of a line, and its colour."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Column(Generic[Row]):
    """One column of a list."""

    title: str
    text: Callable[[Row], str]
    """The value for people."""
    tier: Tier = Tier.MINI
    takes_rest: bool = False
    """The column gets the width that the others leave, and is cut first. At most one column of a list does so."""
    beginning: Callable[[Row], str] | None = None
    """Of the column that takes the rest: the part of the value for which other columns give way."""
    exact: Callable[[Row], str] | None = None
    """The value for machines, in the form `tsv`; None: the same as for people."""
    in_terminal: Callable[[Row], str] | None = None
    """The value in a table that has a width, where no program reads it; None: the same as elsewhere."""
    colour: Callable[[Row], Colour | None] | None = None
    is_telling: Callable[[Row], bool] | None = None
    """The form `table` omits the column unless this is true for a row; None: the column is never omitted."""
    is_last_in_tsv: bool = False
    """It is newer than the columns after it, whose places programs know."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ShownList(Generic[Row]):
    """A list at one moment, ready to be shown in any form."""

    columns: Sequence[Column[Row]]
    rows: Sequence[Row]
    document: Mapping[str, Any] | Callable[[], Mapping[str, Any]]
    """Everything, as plain data for JSON and YAML; or a function that returns it, if that takes long."""
    head: tuple[str, ...] = ()
    """Lines above the table, in the forms for people."""
    drawing: tuple[tuple[Piece, ...], ...] | None = None
    """Lines that replace the table in the form `table`; None: it shows the table."""
    notes: tuple[str, ...] = ()
    """Remarks on standard error, in the forms for people."""


def document_of(listing: ShownList[Any]) -> Mapping[str, Any]:
    """Return everything in a list as plain data."""
    return listing.document() if callable(listing.document) else listing.document


_SERVING = frozenset({"serving", "running", "succeeded", "SERVING", "here", "joined", "restored"})
_FAILED = frozenset({"failed", "crashed", "gave_up", "NOT_SERVING", "unreachable", "lost", "missed", "ejected"})
_AT_REST = frozenset({"stopped", "done", "idle", "paused"})


def colour_of_state(state: str) -> Colour | None:
    """Return green for serving, red for failed, no colour for ended on purpose, and yellow for everything else."""
    if state in _SERVING:
        return Colour.GREEN
    if state in _FAILED:
        return Colour.RED
    return None if state in _AT_REST else Colour.YELLOW


def state_column(state: Callable[[Row], str], *, text: Callable[[Row], str] | None = None) -> Column[Row]:
    """Return the column of a state, in its colour and for people in words, or in a terminal as this text."""
    return Column(
        title="STATE",
        text=lambda row: words(state(row)),
        in_terminal=text,
        exact=state,
        colour=lambda row: colour_of_state(state(row)),
    )


def since_column(since: Callable[[Row], float | None], now: float, *, tier: Tier) -> Column[Row]:
    """Return the column of how long a state has lasted; for machines it has the time at which the state began."""
    return Column(
        title="SINCE",
        text=lambda row: NOTHING if (at := since(row)) is None else age(now - at),
        exact=lambda row: NOTHING if (at := since(row)) is None else moment(at),
        tier=tier,
    )


def rendered(
    listing: ShownList[Any],
    form: Form,
    *,
    width: int | None = None,
    has_colours: bool = False,
    is_compact: bool = False,
) -> str:
    """Return a list as text, without a newline at the end.

    Args:
        listing: the list.
        form: of the text.
        width: of the terminal, in cells; None: nothing is cut.
        has_colours: whether states have colours, in the forms for people.
        is_compact: JSON in one line, and YAML as one document of several.
    """
    match form:
        case Form.TABLE:
            return "\n".join(_table_or_drawing(listing, width=width, has_colours=has_colours))
        case Form.WIDE:
            body = wide_lines(listing.columns, listing.rows, has_colours=has_colours)
            return "\n".join(_below_head(listing, body, width=None))
        case Form.JSON:
            return json.dumps(document_of(listing), indent=None if is_compact else 2)
        case Form.YAML:
            return _yaml(listing, is_one_of_many=is_compact)
        case Form.TSV:
            return "\n".join(tsv_lines(listing.columns, listing.rows))
        case _:
            assert_never(form)


def _table_or_drawing(listing: ShownList[Any], *, width: int | None, has_colours: bool) -> list[str]:
    if listing.drawing is None:
        body = table_lines(listing.columns, listing.rows, width=width, has_colours=has_colours)
    else:
        body = [drawn_line(pieces, width=width, has_colours=has_colours) for pieces in listing.drawing]
    return _below_head(listing, body, width=width)


def _below_head(listing: ShownList[Any], body: list[str], *, width: int | None) -> list[str]:
    head = [drawn_line(((line, None),), width=width, has_colours=False) for line in listing.head]
    return [*head, *([""] if head and body else []), *body]


def _yaml(listing: ShownList[Any], *, is_one_of_many: bool) -> str:
    # Only this form needs the library.
    import yaml

    plain = json.loads(json.dumps(document_of(listing)))
    text: str = yaml.safe_dump(plain, sort_keys=False, width=1_000_000, explicit_start=is_one_of_many)
    return text.rstrip("\n")


def drawn_line(pieces: Sequence[Piece], *, width: int | None, has_colours: bool) -> str:
    """Return a line that consists of pieces."""
    texts = [printable(text) for text, _ in pieces]
    needed = sum(map(width_of, texts))
    is_cut = width is not None and needed > width
    left = needed if width is None or not is_cut else width - 1
    line = ""
    for text, (_, colour) in zip(texts, pieces, strict=True):
        line += _coloured(beginning(text, left), colour if has_colours else None)
        left = max(0, left - width_of(text))
    return line + ELLIPSIS if is_cut else line


def table_lines(
    columns: Sequence[Column[Any]], rows: Sequence[Any], *, width: int | None, has_colours: bool
) -> list[str]:
    """Return the header and a line for each row, none of them longer than the width; nothing without rows."""
    telling = [column for column in columns if column.is_telling is None or any(map(column.is_telling, rows))]
    cells = _cells_of(telling, rows, in_terminal=width is not None)
    natural = _natural_widths(cells)
    places = _places(telling, natural, _beginning(telling, rows), width)
    shown = [telling[at] for at in places]
    cells = [tuple(line[at] for at in places) for line in cells]
    return _lines(shown, rows, cells, _fitted(shown, [natural[at] for at in places], width), has_colours=has_colours)


def _beginning(columns: Sequence[Column[Any]], rows: Sequence[Any]) -> int:
    """Return the width of the longest beginning that matters; 0 if there is none."""
    texts = (printable(column.beginning(row)) for column in columns if column.beginning is not None for row in rows)
    return max(map(width_of, texts), default=0)


def _places(columns: Sequence[Column[Any]], natural: Sequence[int], beginning: int, width: int | None) -> list[int]:
    """Return the places of the columns that are shown: those of the largest tier that leaves enough room."""
    for room in ROOMS:
        least = max(REST_AT_LEAST, min(room, beginning))
        for tier in (Tier.FULL, Tier.CONDENSED, Tier.SMALL):
            places = [at for at, column in enumerate(columns) if column.tier <= tier]
            if width is None or _least_width(columns, natural, places, least) <= width:
                return places
    return [at for at, column in enumerate(columns) if column.tier is Tier.MINI]


def wide_lines(columns: Sequence[Column[Any]], rows: Sequence[Any], *, has_colours: bool) -> list[str]:
    """Return the header and a line for each row, with all columns and nothing cut; nothing without rows."""
    cells = _cells_of(columns, rows, in_terminal=False)
    return _lines(columns, rows, cells, _natural_widths(cells), has_colours=has_colours)


def tsv_lines(columns: Sequence[Column[Any]], rows: Sequence[Any]) -> list[str]:
    r"""Return the header and a line for each row, all columns, separated by tabs; `\` escapes unprintable letters."""
    columns = sorted(columns, key=lambda column: column.is_last_in_tsv)
    lines = ["\t".join(column.title for column in columns)]
    for row in rows:
        values = ((column.exact or column.text)(row) for column in columns)
        lines.append("\t".join(printable(value.replace("\\", "\\\\")) for value in values))
    return lines


def _coloured(text: str, colour: Colour | None) -> str:
    return text if colour is None or not text else f"\x1b[{colour.value}m{text}\x1b[0m"


def _cells_of(columns: Sequence[Column[Any]], rows: Sequence[Any], *, in_terminal: bool) -> list[tuple[str, ...]]:
    """Return the header and all rows as text."""
    header = tuple(column.title for column in columns)
    texts = [column.in_terminal if in_terminal and column.in_terminal else column.text for column in columns]
    return [header, *(tuple(printable(text(row)) for text in texts) for row in rows)]


def _natural_widths(cells: Sequence[Sequence[str]]) -> list[int]:
    return [max(map(width_of, column)) for column in zip(*cells, strict=True)]


def _least_width(columns: Sequence[Column[Any]], natural: Sequence[int], places: Sequence[int], rest: int) -> int:
    """Return the width of the columns at these places if the one that takes the rest has no more than it needs."""
    least = (min(natural[at], rest) if columns[at].takes_rest else natural[at] for at in places)
    return sum(least) + GAP * (len(places) - 1)


def _fitted(columns: Sequence[Column[Any]], natural: Sequence[int], width: int | None) -> list[int]:
    """Return the widths of the columns; the column that takes the rest shrinks first, then the rightmost ones."""
    if width is None:
        return list(natural)
    surplus = sum(natural) + GAP * (len(columns) - 1) - width
    widths, left = [], width
    for column, wanted in zip(columns, natural, strict=True):
        size = max(0, wanted - max(0, surplus)) if column.takes_rest else wanted
        widths.append(max(0, min(size, left)))
        left -= widths[-1] + GAP
    return widths


def _lines(
    columns: Sequence[Column[Any]],
    rows: Sequence[Any],
    cells: Sequence[Sequence[str]],
    widths: Sequence[int],
    *,
    has_colours: bool,
) -> list[str]:
    if not rows:
        return []
    fitted = [[cut(cell, width) for cell, width in zip(line, widths, strict=True)] for line in cells]
    lines = [_padded(fitted[0], widths)]
    for row, line in zip(rows, fitted[1:], strict=True):
        colours = [column.colour(row) if has_colours and column.colour else None for column in columns]
        lines.append(_padded(line, widths, colours))
    return lines


def _padded(cells: Sequence[str], widths: Sequence[int], colours: Sequence[Colour | None] | None = None) -> str:
    # A terminal would wrap spaces at the end of a line that fills it.
    end = max((at for at, cell in enumerate(cells) if cell), default=-1)
    line = ""
    for at, (cell, width) in enumerate(zip(cells[: end + 1], widths, strict=False)):
        padding = " " * (width - width_of(cell) + GAP) if at < end else ""
        line += _coloured(cell, None if colours is None else colours[at]) + padding
    return line
