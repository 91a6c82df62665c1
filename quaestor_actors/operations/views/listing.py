"""Pure functions that render a command's output as a terminal table, a wide table, TSV, JSON or YAML.

Each command declares its columns once, in an `OutputListing`. To fit a narrow terminal, a table first drops its
less important columns (see `Tier`), and then cuts its one flexible-width column with an ellipsis. Lines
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
    MISSING,
    clip_to_width,
    escape_unprintable,
    format_state,
    format_timestamp,
    measure_width,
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
"""In terminal cells, like all widths."""

MIN_FLEXIBLE_WIDTH = 16
"""If the terminal leaves less for the flexible column, the table drops other columns instead."""
MUST_SHOW_WIDTHS = (48, 32, MIN_FLEXIBLE_WIDTH)
"""What a table tries to reserve for `Column.must_show`. A shorter text reserves only its own length.

The first of these widths counts that leaves space for more than the minimal set of columns.
"""


class OutputFormat(StrEnum):
    """The output formats that `-o` can choose."""

    TABLE = "table"
    """Fits the width of the terminal."""
    WIDE = "wide"
    """A table with all columns, in which nothing is cut."""
    JSON = "json"
    YAML = "yaml"
    TSV = "tsv"
    """A header and rows, separated by tabs; not aligned."""

    @property
    def is_human_readable(self) -> bool:
        """Whether the format is a table for people to read, so that remarks are printed with it."""
        return self in {OutputFormat.TABLE, OutputFormat.WIDE}


class Tier(IntEnum):
    """How many of its columns a table shows. A column appears if the table's tier is at least its own."""

    MINI = 0
    SMALL = 1
    CONDENSED = 2
    FULL = 3
    WIDE = 4
    """Only in the formats `wide` and `tsv`."""


class Colour(StrEnum):
    """The value is the ANSI SGR code."""

    GREEN = "32"
    YELLOW = "33"
    RED = "31"


TextSpan = tuple[str, Colour | None]


@dataclass(frozen=True, slots=True, kw_only=True)
class Column(Generic[_ShownRow_contra]):
    title: str
    text: Callable[[_ShownRow_contra], Cell]
    tier: Tier = Tier.MINI
    is_flexible: bool = False
    """It takes the remaining width, and is cut first. A table has at most one such column."""
    must_show: Callable[[_ShownRow_contra], str] | None = None
    """Of the flexible column: the beginning of the text, for which a narrow table drops other columns."""
    tsv: Callable[[_ShownRow_contra], Cell] | None = None
    """Takes the place of `text` in TSV."""
    terminal: Callable[[_ShownRow_contra], str] | None = None
    """Takes the place of `text` on a terminal. It may differ from piped output, because no program parses it."""
    colour: Callable[[_ShownRow_contra], Colour | None] | None = None
    has_content: Callable[[_ShownRow_contra], bool] | None = None
    """The format `table` omits the column if this is false for every row."""
    is_last_in_tsv: bool = False
    """Set it on new columns, so that the older ones keep the positions that scripts rely on."""


@dataclass(frozen=True, slots=True, kw_only=True)
class OutputListing(Generic[Row]):
    columns: Sequence[Column[Row]]
    rows: Sequence[Row]
    document: Mapping[str, object] | Callable[[], Mapping[str, object]]
    """For JSON and YAML. Its type is declared as `views.fields` describes."""
    header_lines: tuple[str, ...] = ()
    lines_instead_of_table: tuple[tuple[TextSpan, ...], ...] | None = None
    """Only in the format `table`."""
    remarks: tuple[str, ...] = ()
    """They go to standard error, in the formats for people."""


def resolve_document(listing: OutputListing[Row]) -> Mapping[str, object]:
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
    """A state that was reached by ending on purpose has no colour."""
    if state in _HEALTHY_STATES:
        return Colour.GREEN
    if state in _FAILED_STATES:
        return Colour.RED
    return None if state in _INACTIVE_STATES else Colour.YELLOW


def build_state_column(state: Callable[[Row], str]) -> Column[Row]:
    return Column(
        title="STATE",
        text=lambda row: format_state(state(row)),
        tsv=state,
        colour=lambda row: choose_state_colour(state(row)),
    )


def build_host_column(host: Callable[[Row], str | None]) -> Column[Row]:
    """Return the HOST column, which a table omits on a single machine."""
    return Column(title="HOST", text=lambda row: host(row) or None, has_content=lambda row: bool(host(row)))


def build_since_column(since: Callable[[Row], float | None], now: float, *, tier: Tier) -> Column[Row]:
    """The column shows how long a state has lasted. In TSV it has the time at which the state began."""
    return Column(
        title="SINCE",
        text=lambda row: None if (at := since(row)) is None else format_duration(now - at),
        tsv=lambda row: None if (at := since(row)) is None else format_timestamp(at),
        tier=tier,
    )


def render_listing(
    listing: OutputListing[Row],
    form: OutputFormat,
    *,
    width: int | None = None,
    has_colours: bool = False,
    is_compact: bool = False,
) -> str:
    """Return the text without a final newline. With no `width`, nothing is cut.

    `is_compact` gives JSON in one line, and YAML as one document of several.
    """
    match form:
        case OutputFormat.TABLE:
            return "\n".join(_render_body(listing, width=width, has_colours=has_colours))
        case OutputFormat.WIDE:
            body = render_wide_table(listing.columns, listing.rows, has_colours=has_colours)
            return "\n".join(_prepend_header(listing, body, width=None))
        case OutputFormat.JSON | OutputFormat.YAML:
            return _render_document(resolve_document(listing), form, is_compact=is_compact)
        case OutputFormat.TSV:
            return "\n".join(render_tsv(listing.columns, listing.rows))
        case _:
            assert_never(form)


def _render_body(listing: OutputListing[Row], *, width: int | None, has_colours: bool) -> list[str]:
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
    is_cut = width is not None and sum(map(measure_width, texts)) > width
    if width is not None and is_cut:
        left = width - 1
        for at, text in enumerate(texts):
            texts[at], left = clip_to_width(text, left), max(0, left - measure_width(text))
    if has_colours:
        texts = [_apply_colour(text, colour) for text, (_, colour) in zip(texts, pieces, strict=True)]
    return "".join(texts) + (ELLIPSIS if is_cut else "")


def render_table(
    columns: Sequence[Column[Row]], rows: Sequence[Row], *, width: int | None, has_colours: bool
) -> list[str]:
    """Without rows, there is no header either."""
    useful = [column for column in columns if column.has_content is None or any(map(column.has_content, rows))]
    cells = _build_cells(useful, rows, in_terminal=width is not None)
    natural = _measure_columns(cells)
    indexes = _select_columns(useful, natural, _measure_must_show(useful, rows), width)
    shown = [useful[at] for at in indexes]
    cells = [tuple(line[at] for at in indexes) for line in cells]
    widths = _fit_widths(shown, [natural[at] for at in indexes], width)
    return _render_rows(shown, rows, cells, widths, has_colours=has_colours)


def _measure_must_show(columns: Sequence[Column[Row]], rows: Sequence[Row]) -> int:
    texts = (escape_unprintable(column.must_show(row)) for column in columns if column.must_show for row in rows)
    return max(map(measure_width, texts), default=0)


def _select_columns(
    columns: Sequence[Column[Row]], natural: Sequence[int], prefix_width: int, width: int | None
) -> list[int]:
    """Return the indexes of the columns of the highest tier that fits the width."""
    for preferred_width in MUST_SHOW_WIDTHS:
        least = max(MIN_FLEXIBLE_WIDTH, min(preferred_width, prefix_width))
        for tier in (Tier.FULL, Tier.CONDENSED, Tier.SMALL):
            indexes = [at for at, column in enumerate(columns) if column.tier <= tier]
            if width is None or _measure_least(columns, natural, indexes, least) <= width:
                return indexes
    return [at for at, column in enumerate(columns) if column.tier is Tier.MINI]


def render_wide_table(columns: Sequence[Column[Row]], rows: Sequence[Row], *, has_colours: bool) -> list[str]:
    cells = _build_cells(columns, rows, in_terminal=False)
    return _render_rows(columns, rows, cells, _measure_columns(cells), has_colours=has_colours)


def render_tsv(columns: Sequence[Column[Row]], rows: Sequence[Row]) -> list[str]:
    """A backslash escapes unprintable characters."""
    columns = sorted(columns, key=lambda column: column.is_last_in_tsv)
    lines = ["\t".join(column.title for column in columns)]
    for row in rows:
        values = (format_cell((column.tsv or column.text)(row)) for column in columns)
        lines.append("\t".join(escape_unprintable(value.replace("\\", "\\\\")) for value in values))
    return lines


def format_cell(value: Cell) -> str:
    return MISSING if value is None else str(value)


def _apply_colour(text: str, colour: Colour | None) -> str:
    return text if colour is None or not text else f"\x1b[{colour.value}m{text}\x1b[0m"


def _build_cells(columns: Sequence[Column[Row]], rows: Sequence[Row], *, in_terminal: bool) -> list[tuple[str, ...]]:
    header = tuple(column.title for column in columns)
    texts = [column.terminal if in_terminal and column.terminal else column.text for column in columns]
    return [header, *(tuple(escape_unprintable(format_cell(text(row))) for text in texts) for row in rows)]


def _measure_columns(cells: Sequence[Sequence[str]]) -> list[int]:
    return [max(map(measure_width, column)) for column in zip(*cells, strict=True)]


def _measure_least(
    columns: Sequence[Column[Row]], natural: Sequence[int], indexes: Sequence[int], flexible_width: int
) -> int:
    """Return the total width of the columns at these indexes, with the flexible column at its minimum."""
    least = (min(natural[at], flexible_width) if columns[at].is_flexible else natural[at] for at in indexes)
    return sum(least) + COLUMN_GAP * (len(indexes) - 1)


def _fit_widths(columns: Sequence[Column[Row]], natural: Sequence[int], width: int | None) -> list[int]:
    """The flexible column shrinks first, then the rightmost ones."""
    if width is None:
        return list(natural)
    surplus = sum(natural) + COLUMN_GAP * (len(columns) - 1) - width
    widths, left = [], width
    for column, wanted in zip(columns, natural, strict=True):
        size = max(0, wanted - max(0, surplus)) if column.is_flexible else wanted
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
        padding = " " * (width - measure_width(cell) + COLUMN_GAP) if at < end else ""
        line += _apply_colour(cell, None if colours is None else colours[at]) + padding
    return line
