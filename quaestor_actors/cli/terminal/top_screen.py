"""The screen of `quaestor top` in a terminal: what each key does, and the lines. Pure functions."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence
from dataclasses import dataclass, replace
from enum import StrEnum
from textwrap import wrap
from typing import NamedTuple

from quaestor_actors.actors.messages.agent import Command
from quaestor_actors.core.hosts.selector import on_host
from quaestor_actors.operations.views.listing import ShownList, drawn_line, table_lines
from quaestor_actors.operations.views.text import ELLIPSIS, age, cut, printable, width_of, words
from quaestor_actors.operations.views.top import SortBy, TopRow
from quaestor_actors.operations.views.wrapping import uncoloured, wrapped

ORDERS = {"w": SortBy.WRONG, "c": SortBy.CPU, "m": SortBy.MEMORY, "l": SortBy.LOAD, "n": SortBy.NAME}
COMMANDS = {"r": Command.RESTART, "s": Command.STOP, "a": Command.START, "d": Command.DRAIN}

HELP = """\
↑ ↓, j k     select a member; also page up, page down, home and end
enter        its log, which follows new lines; ↑ scrolls back
e            why it is in its state, and what to do
r            restart it: it finishes its requests, stops and starts again
s            stop it: it stays stopped until you start it
a            start it, or put it back into discovery after a drain
d            drain it: it stays up and gets no new requests
w c m l n    sort by what is wrong, CPU, memory, load or name
q, Ctrl+C    quit; the cluster keeps running

CPU%   share of one CPU; CPU% and MEM are for this host only
LOAD   what the balancer knows: 0 idle, 1 full
!      has failed within the last hour
"""

LEAST_ROWS = 5
"""Lines above the table, and below it, give way to so many of its rows."""
MOST_LINES = 3
"""Lines for the outcome of a command, or for a reason that is cut in the table."""

_ADVICE = "what to do"
_INVERSE, _NORMAL = "\x1b[7m", "\x1b[0m"
_STEPS = {"up": -1, "k": -1, "down": 1, "j": 1}
_PAGES = {"page up": -1, "b": -1, "page down": 1, " ": 1}
_ENDS = {"home": -1, "g": -1, "end": 1, "G": 1}
_BACK = frozenset({"q", "escape", "enter", "left"})
_KEYS = ("↑↓ select", "enter log", "e why", "r restart", "s stop", "a start", "d drain", "? help", "q quit")
_KEYS_OF_TEXT = ("↑↓ scroll", "end newest", "r restart", "s stop", "a start", "d drain", "q back")
_FIRST_TO_GO = (
    "end newest",
    "↑↓ select",
    "↑↓ scroll",
    "e why",
    "a start",
    "d drain",
    "s stop",
    "r restart",
    "enter log",
)
"""The keys that a narrow terminal does not name."""


class Page(StrEnum):
    """What fills the screen."""

    MEMBERS = "members"
    LOG = "log"
    """The last output of the selected member."""
    WHY = "why"
    """What `quaestor explain` shows of it."""
    HELP = "help"


class Wish(StrEnum):
    """What a key asks for, apart from another picture."""

    NOTHING = "nothing"
    END = "end"
    COMMAND = "command"
    """`TopState.command` for `TopState.selected`."""


class TextRow(NamedTuple):
    """A row of a text whose long lines are wrapped."""

    line: int
    part: int
    """0 for the first row of a line."""
    text: str


@dataclass(frozen=True, slots=True, kw_only=True)
class TopState:
    """What the user has chosen."""

    order: SortBy = SortBy.WRONG
    selected: str | None = None
    """A member, as an operator writes it; None: the first one."""
    page: Page = Page.MEMBERS
    scrolled: tuple[int, int] | None = None
    """The line and the part at the top of a text; None: its end is shown, also when lines are added."""
    command: Command | None = None
    """The user has chosen it, and is asked whether to go on."""
    message: str = ""
    """What has become of the last command."""
    is_settled: bool = True
    """The message will not change any more, and the next key removes it."""
    has_keys: bool = True
    """Standard input is a terminal."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Seen:
    """What is on the screen when a key is pressed."""

    members: Sequence[str]
    """In the order in which they are shown."""
    rows: Sequence[TextRow] = ()
    """Of the text, if the page is one."""
    room: int = 1
    """How many members or rows fit the screen."""


def name_of(row: TopRow) -> str:
    """Return the name of a member as an operator writes it."""
    return on_host(row.member.member, row.host)


def selected_of(state: TopState, members: Sequence[str]) -> str | None:
    """Return the selected member, or the first one if that is gone; None: there are no members."""
    return state.selected if state.selected in members else next(iter(members), None)


def pressed(state: TopState, key: str, seen: Seen) -> tuple[TopState, Wish]:
    """Return the state after a key, and what it asks for. A key is a letter, or has a name such as `page up`."""
    if state.is_settled:
        state = replace(state, message="")
    if state.command is not None:
        # Any key but y leaves everything as it is: the question may come as a surprise.
        return (state, Wish.COMMAND) if key == "y" else (replace(state, command=None), Wish.NOTHING)
    match state.page:
        case Page.HELP:
            return replace(state, page=Page.MEMBERS), Wish.NOTHING
        case Page.LOG | Page.WHY if key in _BACK:
            return replace(state, page=Page.MEMBERS, scrolled=None), Wish.NOTHING
        case Page.LOG | Page.WHY if key not in COMMANDS:
            return replace(state, scrolled=_scrolled(state, key, seen)), Wish.NOTHING
        case Page.MEMBERS if key == "q":
            return state, Wish.END
        case Page.MEMBERS if key in {"?", "h"}:
            return replace(state, page=Page.HELP), Wish.NOTHING
        case Page.MEMBERS if key in ORDERS:
            return replace(state, order=ORDERS[key]), Wish.NOTHING
    return _with_member(state, key, seen), Wish.NOTHING


def _with_member(state: TopState, key: str, seen: Seen) -> TopState:
    """Return the state after a key that concerns the selected member."""
    selected = selected_of(state, seen.members) if state.page is Page.MEMBERS else state.selected
    if selected is None:
        return state
    if key in COMMANDS:
        return replace(state, selected=selected, command=COMMANDS[key])
    if key == "enter":
        return replace(state, selected=selected, page=Page.LOG, scrolled=None)
    if key == "e":
        return replace(state, selected=selected, page=Page.WHY, scrolled=(0, 0))
    if step := _step(key, seen):
        place = min(max(0, seen.members.index(selected) + step), len(seen.members) - 1)
        return replace(state, selected=seen.members[place])
    return state


def _step(key: str, seen: Seen) -> int:
    """Return how far a key moves; 0: it does not move."""
    everything = len(seen.members) + len(seen.rows)
    return _STEPS.get(key, 0) + _PAGES.get(key, 0) * max(1, seen.room - 1) + _ENDS.get(key, 0) * everything


def _scrolled(state: TopState, key: str, seen: Seen) -> tuple[int, int] | None:
    last = max(0, len(seen.rows) - seen.room)
    place = min(max(0, first_row(state, seen) + _step(key, seen)), last)
    if not seen.rows or (place == last and state.page is Page.LOG):
        return None
    return seen.rows[place][:2]


def first_row(state: TopState, seen: Seen) -> int:
    """Return the place of the row at the top of a text."""
    last = max(0, len(seen.rows) - seen.room)
    return last if state.scrolled is None else min(last, bisect_left(seen.rows, state.scrolled))


def text_rows(lines: Sequence[str], width: int, *, first: int = 0) -> list[TextRow]:
    """Return the rows of a text; `first` is the number of its first line, if there were lines before that."""
    return [
        TextRow(number, part, text)
        for number, line in enumerate(lines, start=first)
        for part, text in enumerate(wrapped(line, width))
    ]


def members_room(height: int) -> int:
    """Return how far a page key moves among the members."""
    return max(1, height - LEAST_ROWS)


def text_room(height: int) -> int:
    """Return how many rows of a text fit the screen: the title, an empty line, the message and the keys are there."""
    return max(1, height - 4)


def last_line(state: TopState, width: int) -> str:
    """Return the question, or the keys that the user can press."""
    if not state.has_keys:
        return cut("Ctrl+C ends this", width)
    if state.command is not None:
        return f"{_INVERSE}{cut(f'{state.command.value} {state.selected}? y: yes, any other key: no', width)}{_NORMAL}"
    if state.page is Page.HELP:
        return cut("any key: back to the members", width)
    keys = list(_KEYS if state.page is Page.MEMBERS else _KEYS_OF_TEXT)
    for key in _FIRST_TO_GO:
        if len("  ".join(keys)) > width and key in keys:
            keys.remove(key)
    return cut("  ".join(keys), width)


def members_page(
    listing: ShownList[TopRow],
    state: TopState,
    *,
    heading: str,
    now: float,
    width: int,
    height: int,
    has_colours: bool,
    is_wide: bool = False,
) -> list[str]:
    """Return the lines of a screen with the members: as many as it has, the last one for the keys.

    With `is_wide` all columns are there, and the terminal's edge cuts them.
    """
    members = [name_of(row) for row in listing.rows]
    selected = selected_of(state, members)
    table = table_lines(listing.columns, listing.rows, width=None if is_wide else width, has_colours=has_colours)
    titles, *rows = table or [""]
    foot = _wrapped_words(state.message, width)
    place = 0
    if selected is not None:
        place = members.index(selected)
        plain = uncoloured(rows[place])
        line = wrapped(plain, width)[0]
        rows[place] = f"{_INVERSE}{line}{' ' * (width - width_of(line))}{_NORMAL}"
        if (line != plain or line.endswith(ELLIPSIS)) and not foot:
            foot = _reason(listing.rows[place], now, width)
    # The titles, an empty line above them, and the keys.
    spare = height - 3 - min(len(rows), LEAST_ROWS)
    foot = foot[: max(1 if state.message else 0, spare - len(listing.head) - 1)]
    head = listing.head[: max(0, spare - len(foot) - 1)]
    room = max(1, height - 3 - len(foot) - len(head) - 1)
    first = max(0, min(place - room // 2, len(rows) - room))
    shown = [wrapped(line, width)[0] for line in rows[first : first + room]]
    if len(shown) < len(rows):
        heading = f"{heading}; {first + 1}-{first + len(shown)} of {len(rows)} members"
    top = [drawn_line(((line, None),), width=width, has_colours=False) for line in (heading, *head)]
    return _filled([*top, "", wrapped(titles, width)[0], *shown], [*foot, last_line(state, width)], height)


def _reason(row: TopRow, now: float, width: int) -> list[str]:
    """Return all that the table has no room for."""
    return _wrapped_words(f"{name_of(row)} {words(row.state)} for {age(now - row.since)}: {row.reason}", width)


def _wrapped_words(text: str, width: int) -> list[str]:
    """Return the first lines of a text; none if it is empty."""
    return [cut(line, width) for line in wrap(printable(text), width)][:MOST_LINES]


def text_page(title: str, state: TopState, seen: Seen, *, width: int, height: int) -> list[str]:
    """Return the lines of a screen with a text about a member."""
    first = first_row(state, seen)
    rows = [row.text for row in seen.rows[first : first + seen.room]]
    return _filled(
        [cut(title, width), "", *rows],
        [*(_wrapped_words(state.message, width) or [""]), last_line(state, width)],
        height,
    )


def advice_first(lines: list[str]) -> list[str]:
    """Return the lines of `quaestor explain` with what to do above the events.

    A command leaves the end of its output on the screen, but a page shows its beginning.
    """
    if _ADVICE not in lines:
        return lines
    facts, advice = lines.index(""), lines.index(_ADVICE)
    return [*lines[:facts], "", *lines[advice:], *lines[facts : advice - 1]]


def help_page(state: TopState, *, width: int, height: int) -> list[str]:
    """Return the lines of a screen with all keys, and what the columns mean."""
    return _filled([cut(line, width) for line in HELP.splitlines()], [last_line(state, width)], height)


def _filled(lines: list[str], below: list[str], height: int) -> list[str]:
    """Return as many lines as the terminal has, the last ones at its end."""
    below = below[-height:]
    shown = lines[: height - len(below)]
    return [*shown, *[""] * (height - len(below) - len(shown)), *below]
