"""Pure functions for the key handling and rendering of the interactive `quaestor top` screen."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence
from dataclasses import replace
from enum import StrEnum
from textwrap import wrap
from typing import NamedTuple

from quaestor_actors.actors.messages.agent import MemberCommand
from quaestor_actors.core.duration import format_duration
from quaestor_actors.core.hosts.selector import append_host_to_member_name
from quaestor_actors.operations.views.listing import OutputListing, render_line, render_table
from quaestor_actors.operations.views.text import (
    ELLIPSIS,
    escape_unprintable,
    format_state,
    measure_width,
    strip_colours,
    truncate,
    wrap_coloured,
)
from quaestor_actors.operations.views.top import TopRow, TopSortOrder
from quaestor_actors.util.data_classes import dataclass

ORDERS = {
    "w": TopSortOrder.WRONG,
    "c": TopSortOrder.CPU,
    "m": TopSortOrder.MEMORY,
    "l": TopSortOrder.LOAD,
    "n": TopSortOrder.NAME,
}
COMMANDS = {
    "r": MemberCommand.RESTART,
    "s": MemberCommand.STOP,
    "a": MemberCommand.START,
    "d": MemberCommand.DRAIN,
}

HELP_TEXT = """\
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

MIN_TABLE_ROWS = 5
"""The header and the footer are shortened to show these."""
MAX_FOOTER_LINES = 3

_ADVICE_HEADING = "what to do"
_INVERSE_VIDEO, _NORMAL_VIDEO = "\x1b[7m", "\x1b[0m"
_LINE_KEYS = {"up": -1, "k": -1, "down": 1, "j": 1}
_PAGE_KEYS = {"page up": -1, "b": -1, "page down": 1, " ": 1}
_JUMP_KEYS = {"home": -1, "g": -1, "end": 1, "G": 1}
_BACK_KEYS = frozenset({"q", "escape", "enter", "left"})
_MEMBER_KEY_HINTS = ("↑↓ select", "enter log", "e why", "r restart", "s stop", "a start", "d drain", "? help", "q quit")
_TEXT_KEY_HINTS = ("↑↓ scroll", "end newest", "r restart", "s stop", "a start", "d drain", "q back")
_HINT_DROP_ORDER = (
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
"""The order in which a narrow terminal drops the key hints."""


class TopPage(StrEnum):
    MEMBERS = "members"
    LOG = "log"
    WHY = "why"
    """The output of `quaestor explain`."""
    HELP = "help"


class KeyEffect(StrEnum):
    """The effect that a key has, apart from redrawing the screen."""

    NOTHING = "nothing"
    QUIT = "end"
    COMMAND = "command"
    """Send the pending command to the selected member."""


class TextRow(NamedTuple):
    """One screen row of a text whose long lines are wrapped."""

    line: int
    wrap_index: int
    """Among the rows of its line, from 0."""
    text: str


@dataclass(frozen=True, slots=True, kw_only=True)
class TopState:
    order: TopSortOrder = TopSortOrder.WRONG
    selected: str | None = None
    """The name of the selected member, such as `Worker/2@a3`, or None for the first member."""
    page: TopPage = TopPage.MEMBERS
    scroll: tuple[int, int] | None = None
    """The line number and wrap index of a text page's top row, or None to follow the end of the text."""
    pending: MemberCommand | None = None
    """The command that the user is asked to confirm."""
    message: str = ""
    """The progress or the outcome of the last command."""
    is_final: bool = True
    """Whether the status message will no longer change, so that the next key press removes it."""
    has_keyboard: bool = True
    """Whether standard input is a terminal."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Viewport:
    """The members or text rows that the user can scroll through, and how many fit on the screen."""

    members: Sequence[str]
    rows: Sequence[TextRow] = ()
    """The wrapped rows of the log or explanation, if the page shows one."""
    height: int = 1
    """The number of members or rows that fit on the screen."""


def format_row_name(row: TopRow) -> str:
    """Return the member name of a table row as an operator types it, such as `Worker/2@a3`."""
    return append_host_to_member_name(row.member.member, row.host)


def resolve_selection(state: TopState, members: Sequence[str]) -> str | None:
    """Return the selected member, or the first member if it is gone, or None if there are no members."""
    return state.selected if state.selected in members else next(iter(members), None)


def handle_key(state: TopState, key: str, viewport: Viewport) -> tuple[TopState, KeyEffect]:
    """The key is a character, or a name such as `page up`."""
    if state.is_final:
        state = replace(state, message="")
    if state.pending is not None:
        # Any key but y leaves everything as it is: the question may come as a surprise.
        return (state, KeyEffect.COMMAND) if key == "y" else (replace(state, pending=None), KeyEffect.NOTHING)
    match state.page:
        case TopPage.HELP:
            return replace(state, page=TopPage.MEMBERS), KeyEffect.NOTHING
        case TopPage.LOG | TopPage.WHY if key in _BACK_KEYS:
            return replace(state, page=TopPage.MEMBERS, scroll=None), KeyEffect.NOTHING
        case TopPage.LOG | TopPage.WHY if key not in COMMANDS:
            return replace(state, scroll=_scroll(state, key, viewport)), KeyEffect.NOTHING
        case TopPage.MEMBERS if key == "q":
            return state, KeyEffect.QUIT
        case TopPage.MEMBERS if key in {"?", "h"}:
            return replace(state, page=TopPage.HELP), KeyEffect.NOTHING
        case TopPage.MEMBERS if key in ORDERS:
            return replace(state, order=ORDERS[key]), KeyEffect.NOTHING
    return _handle_member_key(state, key, viewport), KeyEffect.NOTHING


def _handle_member_key(state: TopState, key: str, viewport: Viewport) -> TopState:
    selected = resolve_selection(state, viewport.members) if state.page is TopPage.MEMBERS else state.selected
    if selected is None:
        return state
    if key in COMMANDS:
        return replace(state, selected=selected, pending=COMMANDS[key])
    if key == "enter":
        return replace(state, selected=selected, page=TopPage.LOG, scroll=None)
    if key == "e":
        return replace(state, selected=selected, page=TopPage.WHY, scroll=(0, 0))
    if step := _measure_step(key, viewport):
        place = min(max(0, viewport.members.index(selected) + step), len(viewport.members) - 1)
        return replace(state, selected=viewport.members[place])
    return state


def _measure_step(key: str, viewport: Viewport) -> int:
    """Return the number of rows by which a key moves the selection or scrolls the text, or 0."""
    everything = len(viewport.members) + len(viewport.rows)
    return (
        _LINE_KEYS.get(key, 0)
        + _PAGE_KEYS.get(key, 0) * max(1, viewport.height - 1)
        + _JUMP_KEYS.get(key, 0) * everything
    )


def _scroll(state: TopState, key: str, viewport: Viewport) -> tuple[int, int] | None:
    last = max(0, len(viewport.rows) - viewport.height)
    place = min(max(0, find_top_row(state, viewport) + _measure_step(key, viewport)), last)
    if not viewport.rows or (place == last and state.page is TopPage.LOG):
        return None
    return viewport.rows[place][:2]


def find_top_row(state: TopState, viewport: Viewport) -> int:
    last = max(0, len(viewport.rows) - viewport.height)
    return last if state.scroll is None else min(last, bisect_left(viewport.rows, state.scroll))


def wrap_text_rows(lines: Sequence[str], width: int, *, first: int = 0) -> list[TextRow]:
    """The lines are numbered from `first`, which is above 0 if older lines have been discarded."""
    return [
        TextRow(number, part, text)
        for number, line in enumerate(lines, start=first)
        for part, text in enumerate(wrap_coloured(line, width))
    ]


def fit_members(height: int) -> int:
    """Return the number of rows by which Page Up and Page Down move in the list of members."""
    return max(1, height - MIN_TABLE_ROWS)


def fit_text(height: int) -> int:
    """Return how many rows of a log or explanation fit on a screen of this height.

    The title, an empty line, the message and the key hints take the other rows.
    """
    return max(1, height - 4)


def render_keys(state: TopState, width: int) -> str:
    if not state.has_keyboard:
        return truncate("Ctrl+C ends this", width)
    if state.pending is not None:
        question = f"{state.pending.value} {state.selected}? y: yes, any other key: no"
        return f"{_INVERSE_VIDEO}{truncate(question, width)}{_NORMAL_VIDEO}"
    if state.page is TopPage.HELP:
        return truncate("any key: back to the members", width)
    keys = list(_MEMBER_KEY_HINTS if state.page is TopPage.MEMBERS else _TEXT_KEY_HINTS)
    for key in _HINT_DROP_ORDER:
        if len("  ".join(keys)) > width and key in keys:
            keys.remove(key)
    return truncate("  ".join(keys), width)


def render_members_page(
    listing: OutputListing[TopRow],
    state: TopState,
    *,
    heading: str,
    now: float,
    width: int,
    height: int,
    has_colours: bool,
    is_wide: bool = False,
) -> list[str]:
    """With `is_wide` all columns are there, and the terminal's edge cuts them."""
    members = [format_row_name(row) for row in listing.rows]
    selected = resolve_selection(state, members)
    table = render_table(listing.columns, listing.rows, width=None if is_wide else width, has_colours=has_colours)
    titles, *rows = table or [""]
    foot = _wrap_footer(state.message, width)
    place = 0
    if selected is not None:
        place = members.index(selected)
        plain = strip_colours(rows[place])
        line = wrap_coloured(plain, width)[0]
        rows[place] = f"{_INVERSE_VIDEO}{line}{' ' * (width - measure_width(line))}{_NORMAL_VIDEO}"
        if (line != plain or line.endswith(ELLIPSIS)) and not foot:
            foot = _format_full_reason(listing.rows[place], now, width)
    # The titles, an empty line above them, and the keys.
    spare = height - 3 - min(len(rows), MIN_TABLE_ROWS)
    foot = foot[: max(1 if state.message else 0, spare - len(listing.header_lines) - 1)]
    head = listing.header_lines[: max(0, spare - len(foot) - 1)]
    page_size = max(1, height - 3 - len(foot) - len(head) - 1)
    first = max(0, min(place - page_size // 2, len(rows) - page_size))
    visible_lines = [wrap_coloured(line, width)[0] for line in rows[first : first + page_size]]
    if len(visible_lines) < len(rows):
        heading = f"{heading}; {first + 1}-{first + len(visible_lines)} of {len(rows)} members"
    top = [render_line(((line, None),), width=width, has_colours=False) for line in (heading, *head)]
    lines = [*top, "", wrap_coloured(titles, width)[0], *visible_lines]
    return _fill_screen(lines, [*foot, render_keys(state, width)], height)


def _format_full_reason(row: TopRow, now: float, width: int) -> list[str]:
    """Return footer lines with a member's state and full reason, for when the table has truncated it."""
    return _wrap_footer(
        f"{format_row_name(row)} {format_state(row.state)} for {format_duration(now - row.since)}: {row.reason}", width
    )


def _wrap_footer(text: str, width: int) -> list[str]:
    return [truncate(line, width) for line in wrap(escape_unprintable(text), width)][:MAX_FOOTER_LINES]


def render_text_page(title: str, state: TopState, viewport: Viewport, *, width: int, height: int) -> list[str]:
    first = find_top_row(state, viewport)
    rows = [row.text for row in viewport.rows[first : first + viewport.height]]
    return _fill_screen(
        [truncate(title, width), "", *rows],
        [*(_wrap_footer(state.message, width) or [""]), render_keys(state, width)],
        height,
    )


def move_advice_up(lines: list[str]) -> list[str]:
    """Return the output of `quaestor explain` with its section "what to do" moved above the events.

    In a shell the user sees the end of that output first, but on a page of `top` its beginning.
    """
    if _ADVICE_HEADING not in lines:
        return lines
    facts, advice = lines.index(""), lines.index(_ADVICE_HEADING)
    return [*lines[:facts], "", *lines[advice:], *lines[facts : advice - 1]]


def render_help_page(state: TopState, *, width: int, height: int) -> list[str]:
    return _fill_screen([truncate(line, width) for line in HELP_TEXT.splitlines()], [render_keys(state, width)], height)


def _fill_screen(lines: list[str], below: list[str], height: int) -> list[str]:
    """Return exactly `height` lines: `lines`, padded or cut to fit, followed by the footer lines `below`."""
    below = below[-height:]
    visible_lines = lines[: height - len(below)]
    return [*visible_lines, *[""] * (height - len(below) - len(visible_lines)), *below]
