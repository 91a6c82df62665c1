"""The configurations of a cluster as a list, and one of them with all that is known of it: pure functions."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime, tzinfo
from typing import Any, Final

from quaestor_actors.core.changes.history import Entry, Past, Result
from quaestor_actors.core.changes.verdict import describe_steps
from quaestor_actors.operations.views.explain import labelled
from quaestor_actors.operations.views.listing import SCHEMA_VERSION, Colour, Column, Piece, ShownList, Tier
from quaestor_actors.operations.views.text import NOTHING, age, moment, printable, words
from quaestor_actors.operations.views.wrapping import wrapped

_COLOURS: Final = {
    Result.TRIAL: Colour.YELLOW,
    Result.CANARY: Colour.YELLOW,
    Result.CANARY: Colour.YELLOW,
    Result.PAUSED: Colour.RED,
    Result.ROLLED_BACK: Colour.RED,
    Result.ABORTED: Colour.YELLOW,
}
_COLOURS_OF_LINES: Final = {"+": Colour.GREEN, "-": Colour.RED}


@dataclass(frozen=True, slots=True, kw_only=True)
class HistoryRow:
    """An entry, and whether it is in force."""

    entry: Entry
    is_in_force: bool

    @property
    def result(self) -> str:
        """The result for people."""
        is_proven = self.entry.result is Result.GOOD
        return "in force" if self.is_in_force and is_proven else words(self.entry.result)

    @property
    def colour(self) -> Colour | None:
        """The colour of the result; none for what is past."""
        return Colour.GREEN if self.result == "in force" else _COLOURS.get(self.entry.result)

    @property
    def details(self) -> str:
        """Why it failed, else what it has changed."""
        if self.entry.reason:
            return self.entry.reason
        first, *others = self.entry.actions or (NOTHING,)
        return " ".join(first.split()) + (f", and {len(others)} more" if others else "")


def history_listing(
    past: Past, *, cluster: str, notes: Sequence[str] = (), zone: tzinfo | None = None
) -> ShownList[HistoryRow]:
    """Return all entries, the newest last.

    Args:
        past: the history.
        cluster: its name.
        notes: remarks beside the list.
        zone: of the times for people; None: of this machine.
    """
    rows = _rows(past, past.entries)
    return ShownList(
        columns=_columns(zone),
        rows=rows,
        document=_document(cluster, rows),
        notes=(*(() if rows else ("no history",)), *past.unreadable, *notes),
    )


def entry_listing(
    past: Past,
    entry: Entry,
    difference: Sequence[str],
    *,
    cluster: str,
    width: int | None = None,
    zone: tzinfo | None = None,
) -> ShownList[HistoryRow]:
    """Return the screen of one entry.

    Args:
        past: the history.
        entry: one of its entries.
        difference: of its files to those of the last good entry before it, line by line.
        cluster: its name.
        width: at which facts continue on the next line; None: a fact is one line.
        zone: of the times for people; None: of this machine.
    """
    (row,) = rows = _rows(past, [entry])
    facts = [
        ("when", _time(entry.at, zone) + _duration(entry)),
        ("by", entry.by),
        ("how", entry.how),
        *([("why", entry.reason)] if entry.reason else []),
        *([("canary", f"{entry.canary} of each agent")] if entry.canary else []),
        *(("file", name) for name in entry.configuration.files),
        *(("link", f"{link} -> {release}") for link, release in entry.configuration.links.items()),
    ]
    lines: list[tuple[Piece, ...]] = [
        ((f"configuration {entry.number} of {cluster}: ", None), (row.result, row.colour)),
        *labelled(facts, width),
    ]
    if entry.actions:
        lines += _section("changes", (f"  {action}" for action in entry.actions), width)
    if steps := describe_steps(entry.steps or ()):
        lines += _section("steps", (f"  {number}. {step}" for number, step in enumerate(steps, 1)), width)
    if entry.former is not None:
        title = f"difference to {entry.former}" if difference else f"no line differs from {entry.former}"
        lines += _section(title, difference, width)
    return ShownList(
        columns=_columns(zone),
        rows=rows,
        document={**_document(cluster, rows), "difference": list(difference)},
        drawing=tuple(lines),
    )


def _section(title: str, lines: Iterable[str], width: int | None) -> Iterator[tuple[Piece, ...]]:
    """Yield a title and lines, of which nothing is cut: each may be the one that matters."""
    yield (("", None),)
    yield ((title, None),)
    for line in lines:
        text, colour = printable(line), _COLOURS_OF_LINES.get(line[:1])
        for row in [text] if width is None else wrapped(text, width):
            yield ((row, colour),)


def _duration(entry: Entry) -> str:
    return "" if entry.judged_at is None else f"; {words(entry.result)} after {age(entry.judged_at - entry.at)}"


def _rows(past: Past, entries: Sequence[Entry]) -> list[HistoryRow]:
    return [HistoryRow(entry=each, is_in_force=each == past.in_force) for each in entries]


def _columns(zone: tzinfo | None) -> tuple[Column[HistoryRow], ...]:
    return (
        Column(title="NUMBER", text=lambda one: str(one.entry.number)),
        Column(
            title="WHEN",
            text=lambda one: _time(one.entry.at, zone),
            exact=lambda one: moment(one.entry.at),
            tier=Tier.SMALL,
        ),
        Column(title="BY", text=lambda one: one.entry.by, tier=Tier.CONDENSED),
        Column(title="HOW", text=lambda one: one.entry.how, tier=Tier.FULL),
        Column(title="RESULT", text=lambda one: one.result, colour=lambda one: one.colour),
        Column(title="DETAILS", text=lambda one: one.details, takes_rest=True),
    )


def _time(at: float, zone: tzinfo | None) -> str:
    return f"{datetime.fromtimestamp(at).astimezone(zone):%Y-%m-%d %H:%M:%S}"


def _document(cluster: str, rows: Sequence[HistoryRow]) -> dict[str, Any]:
    return {
        "schemaVersion": SCHEMA_VERSION,
        "cluster": cluster,
        "entries": [
            {
                "number": each.entry.number,
                "at": moment(each.entry.at),
                "by": each.entry.by,
                "how": each.entry.how,
                "in_force": each.is_in_force,
                "result": each.entry.result.value,
                "reason": each.entry.reason,
                "judged_at": None if each.entry.judged_at is None else moment(each.entry.judged_at),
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
