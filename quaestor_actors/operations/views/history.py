"""Pure functions that format the configuration history as a table, or one entry in detail."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import datetime, tzinfo
from typing import Annotated, Final, NotRequired, TypedDict

from quaestor_actors.core.changes.history import ConfigurationHistory, HistoryEntry
from quaestor_actors.core.changes.verdict import describe_steps
from quaestor_actors.core.duration import format_duration
from quaestor_actors.core.states import ConfigurationOutcome
from quaestor_actors.operations.views.explain import format_facts, format_plain_lines
from quaestor_actors.operations.views.fields import Field, Time, build_document
from quaestor_actors.operations.views.listing import SCHEMA_VERSION, Colour, Column, OutputListing, TextSpan, Tier
from quaestor_actors.operations.views.status_documents import SchemaVersionAndClusterFields
from quaestor_actors.operations.views.text import (
    MISSING,
    escape_unprintable,
    format_state,
    format_timestamp,
    wrap_coloured,
)
from quaestor_actors.util.data_classes import dataclass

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
    entry: HistoryEntry
    is_in_force: bool

    @property
    def result_label(self) -> str:
        is_proven = self.entry.result is ConfigurationOutcome.GOOD
        return _IN_FORCE_LABEL if self.is_in_force and is_proven else format_state(self.entry.result)

    @property
    def result_colour(self) -> Colour | None:
        return Colour.GREEN if self.result_label == _IN_FORCE_LABEL else _RESULT_COLOURS.get(self.entry.result)

    @property
    def details(self) -> str:
        if self.entry.reason:
            return self.entry.reason
        first, *others = self.entry.actions or (MISSING,)
        return " ".join(first.split()) + (f", and {len(others)} more" if others else "")


class HistoryEntryDocument(TypedDict):
    """A configuration."""

    number: Annotated[int, Field(minimum=1)]
    at: Time
    """When it began: ISO 8601."""
    by: str
    """The name of the user."""
    how: str
    """How it came, as readable text."""
    in_force: bool
    """Whether the cluster runs with it, or did so when it stopped."""
    result: Annotated[str, Field(convert=str, examples=ConfigurationOutcome)]
    reason: str
    """Why it has this result, as readable text; empty: there is nothing to say."""
    judged_at: Time | None
    """null: it is on trial."""
    former: int | None
    """The last good configuration when it began; null: there was none."""
    canary: Annotated[str | None, Field(convert=str)]
    """How many members of each agent have it until a person decides, as 1 or 25%; null: all get it."""
    actions: Sequence[str]
    """What it has changed, as readable text."""
    steps: NotRequired[Annotated[Sequence[str], Field(lambda entry, _now: describe_steps(entry.steps or ()))]]
    """The steps of its change in their order, as readable text. Empty if it had none, or version 0.2.0 recorded it."""
    files: Annotated[Sequence[str], Field("configuration.files")]
    """The files, the leading one first."""
    links: Annotated[Mapping[str, str], Field("configuration.links")]
    """The links in the path of their directory. Each has the directory that it points to, which is the release."""


class HistoryDocument(SchemaVersionAndClusterFields):
    """`quaestor history -o json`."""

    entries: Sequence[HistoryEntryDocument]
    """The newest last. With a number it has this one alone."""
    difference: NotRequired[Sequence[str]]
    """Only with a number: the lines of a unified diff from the files of `former`.

    *** masks values that may be secrets.
    """


def build_history_listing(
    history: ConfigurationHistory, *, cluster: str, remarks: Sequence[str] = (), zone: tzinfo | None = None
) -> OutputListing[HistoryRow]:
    rows = _build_rows(history, history.entries)
    return OutputListing(
        columns=_build_columns(zone),
        rows=rows,
        document=_build_document(cluster, rows),
        remarks=(*(() if rows else ("no history",)), *history.unreadable_files, *remarks),
    )


def build_entry_listing(
    history: ConfigurationHistory,
    entry: HistoryEntry,
    difference: Sequence[str],
    *,
    cluster: str,
    width: int | None = None,
    zone: tzinfo | None = None,
) -> OutputListing[HistoryRow]:
    """Show one entry in detail. `difference` is the diff of its files from those of the last good entry before it."""
    (row,) = rows = _build_rows(history, [entry])
    facts = [
        ("when", _format_time(entry.at, zone) + _describe_trial(entry)),
        ("by", entry.by),
        ("how", entry.how),
        *([("why", entry.reason)] if entry.reason else []),
        *([("canary", f"{entry.canary} of each agent")] if entry.canary else []),
        *(("file", name) for name in entry.configuration.files),
        *(("link", f"{link} -> {release}") for link, release in entry.configuration.links.items()),
    ]
    lines: list[tuple[TextSpan, ...]] = [
        ((f"configuration {entry.number} of {cluster}: ", None), (row.result_label, row.result_colour)),
        *format_facts(facts, width),
    ]
    if entry.actions:
        lines += _format_section("changes", (f"  {action}" for action in entry.actions), width)
    if steps := describe_steps(entry.steps or ()):
        lines += _format_section("steps", (f"  {number}. {step}" for number, step in enumerate(steps, 1)), width)
    if entry.former is not None:
        title = f"difference to {entry.former}" if difference else f"no line differs from {entry.former}"
        lines += _format_section(title, difference, width)
    document: HistoryDocument = {**_build_document(cluster, rows), "difference": list(difference)}
    return OutputListing(
        columns=_build_columns(zone), rows=rows, document=document, lines_instead_of_table=tuple(lines)
    )


def _format_section(title: str, lines: Iterable[str], width: int | None) -> Iterator[tuple[TextSpan, ...]]:
    """Lines are wrapped and never cut, because any of them may be the one that matters."""
    yield from format_plain_lines("", title)
    for line in lines:
        text, colour = escape_unprintable(line), _DIFF_COLOURS.get(line[:1])
        for row in [text] if width is None else wrap_coloured(text, width):
            yield ((row, colour),)


def _describe_trial(entry: HistoryEntry) -> str:
    return (
        ""
        if entry.judged_at is None
        else f"; {format_state(entry.result)} after {format_duration(entry.judged_at - entry.at)}"
    )


def _build_rows(history: ConfigurationHistory, entries: Sequence[HistoryEntry]) -> list[HistoryRow]:
    return [HistoryRow(entry=each, is_in_force=each == history.entry_in_force) for each in entries]


def _build_columns(zone: tzinfo | None) -> tuple[Column[HistoryRow], ...]:
    return (
        Column(title="NUMBER", text=lambda one: one.entry.number),
        Column(
            title="WHEN",
            text=lambda one: _format_time(one.entry.at, zone),
            tsv=lambda one: format_timestamp(one.entry.at),
            tier=Tier.SMALL,
        ),
        Column(title="BY", text=lambda one: one.entry.by, tier=Tier.CONDENSED),
        Column(title="HOW", text=lambda one: one.entry.how, tier=Tier.FULL),
        Column(title="RESULT", text=lambda one: one.result_label, colour=lambda one: one.result_colour),
        Column(title="DETAILS", text=lambda one: one.details, is_flexible=True),
    )


def _format_time(at: float, zone: tzinfo | None) -> str:
    return f"{datetime.fromtimestamp(at).astimezone(zone):%Y-%m-%d %H:%M:%S}"


def _build_document(cluster: str, rows: Sequence[HistoryRow]) -> HistoryDocument:
    entries = [build_document(HistoryEntryDocument, row.entry, in_force=row.is_in_force) for row in rows]
    return {"schemaVersion": SCHEMA_VERSION, "cluster": cluster, "entries": entries}
