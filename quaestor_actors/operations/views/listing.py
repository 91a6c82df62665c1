"""Pure functions that render a command's output as a terminal table, a wide table, TSV, JSON or YAML.

Each command declares its columns once, in an `OutputListing`. To fit a narrow terminal, a table first drops its
less important columns (see `TableDetailLevel`), and then cuts its one flexible-width column with an ellipsis. Lines
are never wrapped. If no terminal width is given, nothing is cut, so that a search of the output finds everything.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping, Sequence
from enum import IntEnum, StrEnum
from typing import Generic, TypeVar, assert_never

from quaestor_actors.core.duration import format_duration
from quaestor_actors.core.states import (
    ActorState,
    AgentPhase,
    DisplayState,
    HealthCheckStatus,
    HostConnectionState,
    JobDisplayState,
    LocationEventState,
    MemberState,
)
from quaestor_actors.operations.views.text import (
    ELLIPSIS,
    MISSING_VALUE_TEXT,
    clip_to_width,
    escape_unprintable,
    format_state,
    format_timestamp,
    measure_display_width,
    truncate,
)
from quaestor_actors.util.data_classes import dataclass

Row = TypeVar("Row")
_ShownRow_contra = TypeVar("_ShownRow_contra", contravariant=True)
Cell = str | int | None
"""The value of a table's cell. None is shown as `-`."""

SCHEMA_VERSION = 1
"""The schema version of every JSON and YAML document. Within a version, fields are only added."""

COLUMN_GAP = 2
"""The number of terminal cells between two columns."""

MIN_FLEXIBLE_COLUMN_WIDTH = 16
"""The minimum width, in characters, to which a table's flexible-width column is truncated.

If the terminal leaves less space than this, the table drops other columns instead.
"""
MUST_SHOW_TEXT_WIDTHS = (48, 32, MIN_FLEXIBLE_COLUMN_WIDTH)
"""The widths, in characters, that a table tries to reserve for the text from `Column.get_must_show_text`.

They are tried in order, and the first one that leaves space for more than the minimal set of columns is used.

A shorter text reserves only its own length.
"""


class OutputFormat(StrEnum):
    """The output formats that `-o` can choose."""

    TABLE = "table"
    """A human-readable table that fits the width of the terminal."""
    WIDE = "wide"
    """A human-readable table with all columns and no truncation."""
    JSON = "json"
    YAML = "yaml"
    TSV = "tsv"
    """A header and rows, separated by tabs; not aligned."""

    @property
    def is_human_readable(self) -> bool:
        """Whether the format is a table for people to read, so that remarks are printed with it."""
        return self in {OutputFormat.TABLE, OutputFormat.WIDE}


class TableDetailLevel(IntEnum):
    """How many of its columns a table shows, from `MINI` for the narrowest terminal up to `WIDE` for all.

    A column appears if the table's level is at least the column's `min_detail_level`.
    """

    MINI = 0
    """The detail level of columns that are always shown."""
    SMALL = 1
    """The detail level of columns that are shown unless the table is very narrow."""
    CONDENSED = 2
    FULL = 3
    WIDE = 4
    """The detail level of columns that appear only in the formats `wide` and `tsv`."""


class Colour(StrEnum):
    """A terminal colour for displaying states. The value is the ANSI SGR code."""

    GREEN = "32"
    """The colour of healthy states, such as serving."""
    YELLOW = "33"
    """The colour of a state that is neither serving nor failed."""
    RED = "31"
    """The colour of a failed state."""


TextSpan = tuple[str, Colour | None]
"""A piece of text within a line, paired with its colour."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Column(Generic[_ShownRow_contra]):
    """The definition of one table column: its title, and how a row's value is displayed."""

    title: str
    text: Callable[[_ShownRow_contra], Cell]
    """The function that returns a row's human-readable text for this column."""
    min_detail_level: TableDetailLevel = TableDetailLevel.MINI
    has_flexible_width: bool = False
    """Whether this column takes the remaining width and is truncated first.

    At most one column of a table is flexible.
    """
    get_must_show_text: Callable[[_ShownRow_contra], str] | None = None
    """A function that returns the beginning of a row's cell text, which must stay visible in a narrow table.

    Other columns are dropped to make space for that text. Only the flexible-width column uses this function.
    """
    format_tsv_cell: Callable[[_ShownRow_contra], Cell] | None = None
    """The function that returns a row's value in TSV output, or None to use the human-readable text."""
    format_terminal_cell: Callable[[_ShownRow_contra], str] | None = None
    """A function that returns a row's cell text for a terminal, or None to use `text` there too.

    The text may differ from that of piped output, because no program parses a terminal.
    """
    colour: Callable[[_ShownRow_contra], Colour | None] | None = None
    row_has_content: Callable[[_ShownRow_contra], bool] | None = None
    """A function that returns whether a row has anything worth showing in this column.

    The `table` format omits the column if the function is false for every row. None disables this check.
    """
    is_last_in_tsv: bool = False
    """Whether this column is moved to the end in TSV output.

    Set it on newly added columns, so that the older ones keep the positions that scripts rely on.
    """


@dataclass(frozen=True, slots=True, kw_only=True)
class OutputListing(Generic[Row]):
    """A snapshot of rows with their columns, ready to be rendered in any format."""

    columns: Sequence[Column[Row]]
    rows: Sequence[Row]
    document: Mapping[str, object] | Callable[[], Mapping[str, object]]
    """The data for JSON and YAML output, or a function that builds the data on demand.

    Its type is declared as `views.fields` describes.
    """
    header_lines: tuple[str, ...] = ()
    """The lines printed above the table in the human-readable formats."""
    lines_instead_of_table: tuple[tuple[TextSpan, ...], ...] | None = None
    """The lines to print instead of the table in the format `table`, or None to print the table."""
    remarks: tuple[str, ...] = ()
    """The remarks printed to standard error in the human-readable formats."""


def resolve_listing_document(listing: OutputListing[Row]) -> Mapping[str, object]:
    """Return a listing's data for JSON or YAML output, building it first if it is lazy."""
    return listing.document() if callable(listing.document) else listing.document


# The outcomes of a job's runs are text here, as only some commands load `JobRunOutcome`.
_HEALTHY_STATES = frozenset(
    {
        MemberState.SERVING,
        ActorState.RUNNING,
        JobDisplayState.RUNNING,
        HostConnectionState.HERE,
        HostConnectionState.JOINED,
    }
    | {LocationEventState.RESTORED, HealthCheckStatus.SERVING, "succeeded"}
)
_FAILED_STATES = frozenset(
    {MemberState.FAILED, DisplayState.EJECTED, ActorState.CRASHED, AgentPhase.GAVE_UP, HostConnectionState.LOST}
    | {HealthCheckStatus.NOT_SERVING, HealthCheckStatus.UNREACHABLE, "missed", "run_failed", "no_result"}
)
_INACTIVE_STATES = frozenset(
    {MemberState.STOPPED, DisplayState.RESTING, DisplayState.DONE, JobDisplayState.IDLE, JobDisplayState.PAUSED}
)


def choose_state_colour(state: str) -> Colour | None:
    """Return the display colour of a state.

    Serving is green, failed is red, ended on purpose has no colour, and everything else is yellow.
    """
    if state in _HEALTHY_STATES:
        return Colour.GREEN
    if state in _FAILED_STATES:
        return Colour.RED
    return None if state in _INACTIVE_STATES else Colour.YELLOW


def build_state_column(state: Callable[[Row], str]) -> Column[Row]:
    """Return a STATE column that shows each row's state in that state's colour."""
    return Column(
        title="STATE",
        text=lambda row: format_state(state(row)),
        format_tsv_cell=state,
        colour=lambda row: choose_state_colour(state(row)),
    )


def build_host_column(host: Callable[[Row], str | None]) -> Column[Row]:
    """Return the HOST column, which a table omits on a single machine."""
    return Column(title="HOST", text=lambda row: host(row) or None, row_has_content=lambda row: bool(host(row)))


def build_since_column(since: Callable[[Row], float | None], now: float, *, tier: TableDetailLevel) -> Column[Row]:
    """Return the SINCE column, which shows how long a state has lasted.

    In TSV output it holds the time at which the state began.
    """
    return Column(
        title="SINCE",
        text=lambda row: None if (at := since(row)) is None else format_duration(now - at),
        format_tsv_cell=lambda row: None if (at := since(row)) is None else format_timestamp(at),
        min_detail_level=tier,
    )


def render_listing(
    listing: OutputListing[Row],
    form: OutputFormat,
    *,
    width: int | None = None,
    has_colours: bool = False,
    is_compact: bool = False,
) -> str:
    """Render a listing in the given output format, without a trailing newline.

    Args:
        listing: the list.
        form: the output format.
        width: the terminal's width in cells, or None to cut nothing.
        has_colours: whether states have colours, in the forms for people.
        is_compact: JSON in one line, and YAML as one document of several.
    """
    match form:
        case OutputFormat.TABLE:
            return "\n".join(_render_table_or_lines(listing, width=width, has_colours=has_colours))
        case OutputFormat.WIDE:
            body = render_wide_table(listing.columns, listing.rows, has_colours=has_colours)
            return "\n".join(_prepend_header(listing, body, width=None))
        case OutputFormat.JSON | OutputFormat.YAML:
            return _render_document(resolve_listing_document(listing), form, is_compact=is_compact)
        case OutputFormat.TSV:
            return "\n".join(render_tsv(listing.columns, listing.rows))
        case _:
            assert_never(form)


def _render_table_or_lines(listing: OutputListing[Row], *, width: int | None, has_colours: bool) -> list[str]:
    if listing.lines_instead_of_table is None:
        body = render_table(listing.columns, listing.rows, width=width, has_colours=has_colours)
    else:
        body = [render_line(pieces, width=width, has_colours=has_colours) for pieces in listing.lines_instead_of_table]
    return _prepend_header(listing, body, width=width)


def _prepend_header(listing: OutputListing[Row], body: list[str], *, width: int | None) -> list[str]:
    head = [render_line(((line, None),), width=width, has_colours=False) for line in listing.header_lines]
    return [*head, *([""] if head and body else []), *body]


def _render_document(document: Mapping[str, object], form: OutputFormat, *, is_compact: bool) -> str:
    # Tables do not need this.
    from quaestor_actors.operations.views.document_text import format_indented_json, format_yaml

    if form is OutputFormat.YAML:
        return ("---\n" if is_compact else "") + format_yaml(document)
    return json.dumps(document) if is_compact else format_indented_json(document)


def render_line(pieces: Sequence[TextSpan], *, width: int | None, has_colours: bool) -> str:
    """Join coloured spans into one line, cut to the width."""
    texts = [escape_unprintable(text) for text, _ in pieces]
    is_cut = width is not None and sum(map(measure_display_width, texts)) > width
    if width is not None and is_cut:
        left = width - 1
        for at, text in enumerate(texts):
            texts[at], left = clip_to_width(text, left), max(0, left - measure_display_width(text))
    if has_colours:
        texts = [_apply_colour(text, colour) for text, (_, colour) in zip(texts, pieces, strict=True)]
    return "".join(texts) + (ELLIPSIS if is_cut else "")


def render_table(
    columns: Sequence[Column[Row]], rows: Sequence[Row], *, width: int | None, has_colours: bool
) -> list[str]:
    """Render a table's header and rows as lines that fit the width.

    The result is empty if there are no rows.
    """
    informative_columns = [
        column for column in columns if column.row_has_content is None or any(map(column.row_has_content, rows))
    ]
    cells = _build_cells(informative_columns, rows, in_terminal=width is not None)
    natural = _compute_content_widths(cells)
    indexes = _select_columns_that_fit(
        informative_columns, natural, _measure_widest_must_show_text(informative_columns, rows), width
    )
    visible_columns = [informative_columns[at] for at in indexes]
    cells = [tuple(line[at] for at in indexes) for line in cells]
    return _render_rows(
        visible_columns,
        rows,
        cells,
        _fit_column_widths(visible_columns, [natural[at] for at in indexes], width),
        has_colours=has_colours,
    )


def _measure_widest_must_show_text(columns: Sequence[Column[Row]], rows: Sequence[Row]) -> int:
    """Return the width of the longest `get_must_show_text` of any cell, or 0 if no column defines one."""
    texts = (
        escape_unprintable(column.get_must_show_text(row))
        for column in columns
        if column.get_must_show_text is not None
        for row in rows
    )
    return max(map(measure_display_width, texts), default=0)


def _select_columns_that_fit(
    columns: Sequence[Column[Row]], natural: Sequence[int], prefix_width: int, width: int | None
) -> list[int]:
    """Return the indexes of the columns to show, at the highest detail level that fits the width."""
    for preferred_width in MUST_SHOW_TEXT_WIDTHS:
        least = max(MIN_FLEXIBLE_COLUMN_WIDTH, min(preferred_width, prefix_width))
        for tier in (TableDetailLevel.FULL, TableDetailLevel.CONDENSED, TableDetailLevel.SMALL):
            indexes = [at for at, column in enumerate(columns) if column.min_detail_level <= tier]
            if width is None or _compute_min_table_width(columns, natural, indexes, least) <= width:
                return indexes
    return [at for at, column in enumerate(columns) if column.min_detail_level is TableDetailLevel.MINI]


def render_wide_table(columns: Sequence[Column[Row]], rows: Sequence[Row], *, has_colours: bool) -> list[str]:
    """Render a table with all columns and without truncation.

    The result is empty if there are no rows.
    """
    cells = _build_cells(columns, rows, in_terminal=False)
    return _render_rows(columns, rows, cells, _compute_content_widths(cells), has_colours=has_colours)


def render_tsv(columns: Sequence[Column[Row]], rows: Sequence[Row]) -> list[str]:
    r"""Render the header and the rows as tab-separated lines with all columns.

    A backslash escapes unprintable characters.
    """
    columns = sorted(columns, key=lambda column: column.is_last_in_tsv)
    lines = ["\t".join(column.title for column in columns)]
    for row in rows:
        values = (format_cell((column.format_tsv_cell or column.text)(row)) for column in columns)
        lines.append("\t".join(escape_unprintable(value.replace("\\", "\\\\")) for value in values))
    return lines


def format_cell(value: Cell) -> str:
    """Return the text of a cell."""
    return MISSING_VALUE_TEXT if value is None else str(value)


def _apply_colour(text: str, colour: Colour | None) -> str:
    return text if colour is None or not text else f"\x1b[{colour.value}m{text}\x1b[0m"


def _build_cells(columns: Sequence[Column[Row]], rows: Sequence[Row], *, in_terminal: bool) -> list[tuple[str, ...]]:
    """Return the text of every cell of a table, starting with the header row."""
    header = tuple(column.title for column in columns)
    texts = [
        column.format_terminal_cell if in_terminal and column.format_terminal_cell else column.text
        for column in columns
    ]
    return [header, *(tuple(escape_unprintable(format_cell(text(row))) for text in texts) for row in rows)]


def _compute_content_widths(cells: Sequence[Sequence[str]]) -> list[int]:
    return [max(map(measure_display_width, column)) for column in zip(*cells, strict=True)]


def _compute_min_table_width(
    columns: Sequence[Column[Row]], natural: Sequence[int], indexes: Sequence[int], flexible_width: int
) -> int:
    """Return the total width of the columns at these indexes, with the flexible column at its minimum."""
    least = (min(natural[at], flexible_width) if columns[at].has_flexible_width else natural[at] for at in indexes)
    return sum(least) + COLUMN_GAP * (len(indexes) - 1)


def _fit_column_widths(columns: Sequence[Column[Row]], natural: Sequence[int], width: int | None) -> list[int]:
    """Return the widths of the columns. The flexible column shrinks first, then the rightmost ones."""
    if width is None:
        return list(natural)
    surplus = sum(natural) + COLUMN_GAP * (len(columns) - 1) - width
    widths, left = [], width
    for column, wanted in zip(columns, natural, strict=True):
        size = max(0, wanted - max(0, surplus)) if column.has_flexible_width else wanted
        widths.append(max(0, min(size, left)))
        left -= widths[-1] + COLUMN_GAP
    return widths


def _render_rows(
    columns: Sequence[Column[Row]],
    rows: Sequence[Row],
    cells: Sequence[Sequence[str]],
    widths: Sequence[int],
    *,
    has_colours: bool,
) -> list[str]:
    if not rows:
        return []
    fitted = [[truncate(cell, width) for cell, width in zip(line, widths, strict=True)] for line in cells]
    lines = [_pad_cells(fitted[0], widths)]
    for row, line in zip(rows, fitted[1:], strict=True):
        colours = [column.colour(row) if has_colours and column.colour else None for column in columns]
        lines.append(_pad_cells(line, widths, colours))
    return lines


def _pad_cells(cells: Sequence[str], widths: Sequence[int], colours: Sequence[Colour | None] | None = None) -> str:
    # A terminal would wrap spaces at the end of a line that fills it.
    end = max((at for at, cell in enumerate(cells) if cell), default=-1)
    line = ""
    for at, (cell, width) in enumerate(zip(cells[: end + 1], widths, strict=False)):
        padding = " " * (width - measure_display_width(cell) + COLUMN_GAP) if at < end else ""
        line += _apply_colour(cell, None if colours is None else colours[at]) + padding
    return line
