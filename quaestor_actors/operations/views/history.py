"""Pure functions that format the configuration history as a table, or one entry in detail."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime, tzinfo
from typing import TYPE_CHECKING, Final

from quaestor_actors.core.changes.history import ConfigurationHistory, HistoryEntry
from quaestor_actors.core.changes.verdict import describe_steps
from quaestor_actors.core.duration import format_duration
from quaestor_actors.core.states import (
    ConfigurationOutcome,
)
from quaestor_actors.operations.views.explain import format_labelled_facts
from quaestor_actors.operations.views.listing import (
    SCHEMA_VERSION,
    Colour,
    Column,
    OutputListing,
    TableDetailLevel,
    TextSpan,
)
from quaestor_actors.operations.views.text import MISSING_VALUE_TEXT, escape_unprintable, format_state, format_timestamp
from quaestor_actors.operations.views.wrapping import wrap_coloured_line
from quaestor_actors.util.data_classes import dataclass

if TYPE_CHECKING:
    from quaestor_actors.operations.views.documents.listings import HistoryDocument

_IN_FORCE_LABEL = "in force"
_RESULT_COLOURS: Final = {
    ConfigurationOutcome.TRIAL: Colour.YELLOW,
    ConfigurationOutcome.CANARY: Colour.YELLOW,
    ConfigurationOutcome.PAUSED: Colour.RED,
    ConfigurationOutcome.ROLLED_BACK: Colour.RED,
    ConfigurationOutcome.ABORTED: Colour.YELLOW,
}
_DIFF_COLOURS: Final = {"+": Colour.GREEN, "-": Colour.RED}


@dataclass(frozen=True, slots=True, kw_only=True)
class HistoryRow:
    """An entry of the configuration history, and whether it is in force."""

    entry: HistoryEntry
    is_in_force: bool

    @property
    def result_label(self) -> str:
        """The configuration's outcome as display text, such as `in force`."""
        is_proven = self.entry.result is ConfigurationOutcome.GOOD
        return _IN_FORCE_LABEL if self.is_in_force and is_proven else format_state(self.entry.result)

    @property
    def result_colour(self) -> Colour | None:
        """The colour of the outcome, or None for a good configuration that is no longer in force."""
        return Colour.GREEN if self.result_label == _IN_FORCE_LABEL else _RESULT_COLOURS.get(self.entry.result)

    @property
    def details(self) -> str:
        """The reason why the configuration failed, or else a summary of its changes."""
        if self.entry.reason:
            return self.entry.reason
        first, *others = self.entry.actions or (MISSING_VALUE_TEXT,)
        return " ".join(first.split()) + (f", and {len(others)} more" if others else "")


def build_history_listing(
    history: ConfigurationHistory, *, cluster: str, remarks: Sequence[str] = (), zone: tzinfo | None = None
) -> OutputListing[HistoryRow]:
    """Build the table of the configuration history, with the newest entry last.

    Args:
        history: the history.
        cluster: its name.
        remarks: remarks beside the list.
        zone: of the times for people; None: of this machine.
    """
    rows = _build_rows(history, history.entries)
    return OutputListing(
        columns=_build_columns(zone),
        rows=rows,
        document=_build_history_document(cluster, rows),
        remarks=(*(() if rows else ("no history",)), *history.unreadable_files, *remarks),
    )


def build_history_entry_listing(
    history: ConfigurationHistory,
    entry: HistoryEntry,
    difference: Sequence[str],
    *,
    cluster: str,
    width: int | None = None,
    zone: tzinfo | None = None,
) -> OutputListing[HistoryRow]:
    """Build the detailed view of one entry of the configuration history.

    Args:
        history: the history.
        entry: one of its entries.
        difference: of its files to those of the last good entry before it, line by line.
        cluster: its name.
        width: at which facts continue on the next line; None: a fact is one line.
        zone: of the times for people; None: of this machine.
    """
    (row,) = rows = _build_rows(history, [entry])
    facts = [
        ("when", _format_time(entry.at, zone) + _describe_trial_duration(entry)),
        ("by", entry.by),
        ("how", entry.how),
        *([("why", entry.reason)] if entry.reason else []),
        *([("canary", f"{entry.canary} of each agent")] if entry.canary else []),
        *(("file", name) for name in entry.configuration.files),
        *(("link", f"{link} -> {release}") for link, release in entry.configuration.links.items()),
    ]
    lines: list[tuple[TextSpan, ...]] = [
        ((f"configuration {entry.number} of {cluster}: ", None), (row.result_label, row.result_colour)),
        *format_labelled_facts(facts, width),
    ]
    if entry.actions:
        lines += _format_section("changes", (f"  {action}" for action in entry.actions), width)
    if steps := describe_steps(entry.steps or ()):
        lines += _format_section("steps", (f"  {number}. {step}" for number, step in enumerate(steps, 1)), width)
    if entry.former is not None:
        title = f"difference to {entry.former}" if difference else f"no line differs from {entry.former}"
        lines += _format_section(title, difference, width)
    document: HistoryDocument = {**_build_history_document(cluster, rows), "difference": list(difference)}
    return OutputListing(
        columns=_build_columns(zone),
        rows=rows,
        document=document,
        lines_instead_of_table=tuple(lines),
    )


def _format_section(title: str, lines: Iterable[str], width: int | None) -> Iterator[tuple[TextSpan, ...]]:
    """Yield a section's title and lines, wrapped to the width.

    Lines are never truncated, because any of them may be the one that matters.
    """
    yield (("", None),)
    yield ((title, None),)
    for line in lines:
        text, colour = escape_unprintable(line), _DIFF_COLOURS.get(line[:1])
        for row in [text] if width is None else wrap_coloured_line(text, width):
            yield ((row, colour),)


def _describe_trial_duration(entry: HistoryEntry) -> str:
    return (
        ""
        if entry.judged_at is None
        else f"; {format_state(entry.result)} after {format_duration(entry.judged_at - entry.at)}"
    )


def _build_rows(history: ConfigurationHistory, entries: Sequence[HistoryEntry]) -> list[HistoryRow]:
    return [HistoryRow(entry=each, is_in_force=each == history.entry_in_force) for each in entries]


def _build_columns(zone: tzinfo | None) -> tuple[Column[HistoryRow], ...]:
    return (
        Column(title="NUMBER", text=lambda one: str(one.entry.number)),
        Column(
            title="WHEN",
            text=lambda one: _format_time(one.entry.at, zone),
            format_tsv_cell=lambda one: format_timestamp(one.entry.at),
            min_detail_level=TableDetailLevel.SMALL,
        ),
        Column(title="BY", text=lambda one: one.entry.by, min_detail_level=TableDetailLevel.CONDENSED),
        Column(title="HOW", text=lambda one: one.entry.how, min_detail_level=TableDetailLevel.FULL),
        Column(title="RESULT", text=lambda one: one.result_label, colour=lambda one: one.result_colour),
        Column(title="DETAILS", text=lambda one: one.details, has_flexible_width=True),
    )


def _format_time(at: float, zone: tzinfo | None) -> str:
    return f"{datetime.fromtimestamp(at).astimezone(zone):%Y-%m-%d %H:%M:%S}"


def _build_history_document(cluster: str, rows: Sequence[HistoryRow]) -> HistoryDocument:
    return {
        "schemaVersion": SCHEMA_VERSION,
        "cluster": cluster,
        "entries": [
            {
                "number": each.entry.number,
                "at": format_timestamp(each.entry.at),
                "by": each.entry.by,
                "how": each.entry.how,
                "in_force": each.is_in_force,
                "result": each.entry.result.value,
                "reason": each.entry.reason,
                "judged_at": None if each.entry.judged_at is None else format_timestamp(each.entry.judged_at),
                "former": each.entry.former,
                "canary": None if each.entry.canary is None else str(each.entry.canary),
                "actions": list(each.entry.actions),
                "steps": list(describe_steps(each.entry.steps or ())),
                "files": list(each.entry.configuration.files),
                "links": dict(each.entry.configuration.links),
            }
            for each in rows
        ],
    }
