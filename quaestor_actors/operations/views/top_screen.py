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
    measure_display_width,
    truncate,
)
from quaestor_actors.operations.views.top import TopRow, TopSortOrder
from quaestor_actors.operations.views.wrapping import strip_colours, wrap_coloured_line
from quaestor_actors.util.data_classes import dataclass

SORT_ORDERS_BY_KEY = {
    "w": TopSortOrder.WRONG,
    "c": TopSortOrder.CPU,
    "m": TopSortOrder.MEMORY,
    "l": TopSortOrder.LOAD,
    "n": TopSortOrder.NAME,
}
COMMANDS_BY_KEY = {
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
"""The minimum number of table rows to show, for which the header and footer are shortened if needed."""
MAX_FOOTER_LINES = 3
"""The maximum height of the footer, which shows a command's outcome or a member's full reason."""

_EXPLAIN_ADVICE_HEADING = "what to do"
_INVERSE_VIDEO, _NORMAL_VIDEO = "\x1b[7m", "\x1b[0m"
_LINE_STEP_BY_KEY = {"up": -1, "k": -1, "down": 1, "j": 1}
_PAGE_STEP_BY_KEY = {"page up": -1, "b": -1, "page down": 1, " ": 1}
_JUMP_DIRECTION_BY_KEY = {"home": -1, "g": -1, "end": 1, "G": 1}
_KEYS_BACK_TO_MEMBER_TABLE = frozenset({"q", "escape", "enter", "left"})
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
    """The pages that `quaestor top` can display."""

    MEMBERS = "members"
    LOG = "log"
    """The page with the latest output of the selected member."""
    WHY = "why"
    """The page with the output of `quaestor explain` for the selected member."""
    HELP = "help"


class KeyPressEffect(StrEnum):
    """The effect that a key has, apart from redrawing the screen."""

    NOTHING = "nothing"
    QUIT = "end"
    COMMAND = "command"
    """The effect of sending `TopState.command_awaiting_confirmation` to `TopState.selected_member`."""


class TextRow(NamedTuple):
    """One screen row of a text whose long lines are wrapped."""

    line: int
    wrap_index: int
    """The index of this row among the rows of its wrapped line, starting at 0."""
    text: str


@dataclass(frozen=True, slots=True, kw_only=True)
class TopState:
    """The state of the user interface: sort order, selection, page and pending command."""

    sort_order: TopSortOrder = TopSortOrder.WRONG
    selected_member: str | None = None
    """The name of the selected member, such as `Worker/2@a3`, or None for the first member."""
    current_page: TopPage = TopPage.MEMBERS
    scroll_position: tuple[int, int] | None = None
    """The line number and wrap index of a text page's top row, or None to follow the end of the text."""
    command_awaiting_confirmation: MemberCommand | None = None
    """The command that the user has chosen and is asked to confirm."""
    status_message: str = ""
    """The progress or the outcome of the last command."""
    is_status_message_final: bool = True
    """Whether the status message will no longer change, so that the next key press removes it."""
    can_read_key_presses: bool = True
    """Whether standard input is a terminal."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ScrollableContent:
    """The members or text rows that the user can scroll through, and how many fit on the screen."""

    member_names: Sequence[str]
    """The names of the members, in the order in which they are shown."""
    rows: Sequence[TextRow] = ()
    """The wrapped rows of the log or explanation, if the page shows one."""
    visible_row_count: int = 1
    """The number of members or rows that fit on the screen."""


def format_row_name(row: TopRow) -> str:
    """Return the member name of a table row as an operator types it, such as `Worker/2@a3`."""
    return append_host_to_member_name(row.member.member, row.host)


def resolve_selection(state: TopState, members: Sequence[str]) -> str | None:
    """Return the selected member, or the first member if it is gone, or None if there are no members."""
    return state.selected_member if state.selected_member in members else next(iter(members), None)


def handle_key(state: TopState, key: str, viewport: ScrollableContent) -> tuple[TopState, KeyPressEffect]:
    """Return the new UI state and the effect of a key press.

    The key is a character or a name such as `page up`.
    """
    if state.is_status_message_final:
        state = replace(state, status_message="")
    if state.command_awaiting_confirmation is not None:
        # Any key but y leaves everything as it is: the question may come as a surprise.
        return (
            (state, KeyPressEffect.COMMAND)
            if key == "y"
            else (replace(state, command_awaiting_confirmation=None), KeyPressEffect.NOTHING)
        )
    match state.current_page:
        case TopPage.HELP:
            return replace(state, current_page=TopPage.MEMBERS), KeyPressEffect.NOTHING
        case TopPage.LOG | TopPage.WHY if key in _KEYS_BACK_TO_MEMBER_TABLE:
            return replace(state, current_page=TopPage.MEMBERS, scroll_position=None), KeyPressEffect.NOTHING
        case TopPage.LOG | TopPage.WHY if key not in COMMANDS_BY_KEY:
            return replace(
                state, scroll_position=_compute_scroll_position(state, key, viewport)
            ), KeyPressEffect.NOTHING
        case TopPage.MEMBERS if key == "q":
            return state, KeyPressEffect.QUIT
        case TopPage.MEMBERS if key in {"?", "h"}:
            return replace(state, current_page=TopPage.HELP), KeyPressEffect.NOTHING
        case TopPage.MEMBERS if key in SORT_ORDERS_BY_KEY:
            return replace(state, sort_order=SORT_ORDERS_BY_KEY[key]), KeyPressEffect.NOTHING
    return _handle_member_key(state, key, viewport), KeyPressEffect.NOTHING


def _handle_member_key(state: TopState, key: str, viewport: ScrollableContent) -> TopState:
    """Return the state after a key that concerns the selected member."""
    selected = (
        resolve_selection(state, viewport.member_names)
        if state.current_page is TopPage.MEMBERS
        else state.selected_member
    )
    if selected is None:
        return state
    if key in COMMANDS_BY_KEY:
        return replace(state, selected_member=selected, command_awaiting_confirmation=COMMANDS_BY_KEY[key])
    if key == "enter":
        return replace(state, selected_member=selected, current_page=TopPage.LOG, scroll_position=None)
    if key == "e":
        return replace(state, selected_member=selected, current_page=TopPage.WHY, scroll_position=(0, 0))
    if step := _compute_scroll_distance_for_key(key, viewport):
        place = min(max(0, viewport.member_names.index(selected) + step), len(viewport.member_names) - 1)
        return replace(state, selected_member=viewport.member_names[place])
    return state


def _compute_scroll_distance_for_key(key: str, viewport: ScrollableContent) -> int:
    """Return the number of rows by which a key moves the selection or scrolls the text, or 0."""
    everything = len(viewport.member_names) + len(viewport.rows)
    return (
        _LINE_STEP_BY_KEY.get(key, 0)
        + _PAGE_STEP_BY_KEY.get(key, 0) * max(1, viewport.visible_row_count - 1)
        + _JUMP_DIRECTION_BY_KEY.get(key, 0) * everything
    )


def _compute_scroll_position(state: TopState, key: str, viewport: ScrollableContent) -> tuple[int, int] | None:
    last = max(0, len(viewport.rows) - viewport.visible_row_count)
    place = min(
        max(0, find_first_visible_row_index(state, viewport) + _compute_scroll_distance_for_key(key, viewport)), last
    )
    if not viewport.rows or (place == last and state.current_page is TopPage.LOG):
        return None
    return viewport.rows[place][:2]


def find_first_visible_row_index(state: TopState, viewport: ScrollableContent) -> int:
    """Return the index of the row at the top of a text page."""
    last = max(0, len(viewport.rows) - viewport.visible_row_count)
    return last if state.scroll_position is None else min(last, bisect_left(viewport.rows, state.scroll_position))


def wrap_text_rows(lines: Sequence[str], width: int, *, first: int = 0) -> list[TextRow]:
    """Wrap lines to a width, and return the resulting screen rows, each with the number of its line.

    The lines are numbered from `first`, which is above 0 if older lines have been discarded.
    """
    return [
        TextRow(number, part, text)
        for number, line in enumerate(lines, start=first)
        for part, text in enumerate(wrap_coloured_line(line, width))
    ]


def compute_members_page_size(height: int) -> int:
    """Return the number of rows by which Page Up and Page Down move in the list of members."""
    return max(1, height - MIN_TABLE_ROWS)


def compute_text_page_size(height: int) -> int:
    """Return how many rows of a log or explanation fit on a screen of this height.

    The title, an empty line, the message and the key hints take the other rows.
    """
    return max(1, height - 4)


def render_bottom_line(state: TopState, width: int) -> str:
    """Return the bottom line: the confirmation prompt, or the key hints."""
    if not state.can_read_key_presses:
        return truncate("Ctrl+C ends this", width)
    if state.command_awaiting_confirmation is not None:
        question = f"{state.command_awaiting_confirmation.value} {state.selected_member}? y: yes, any other key: no"
        return f"{_INVERSE_VIDEO}{truncate(question, width)}{_NORMAL_VIDEO}"
    if state.current_page is TopPage.HELP:
        return truncate("any key: back to the members", width)
    keys = list(_MEMBER_KEY_HINTS if state.current_page is TopPage.MEMBERS else _TEXT_KEY_HINTS)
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
    """Render the page with the table of members as lines that fill the screen.

    The last line has the key hints.

    With `is_wide` all columns are there, and the terminal's edge cuts them.
    """
    members = [format_row_name(row) for row in listing.rows]
    selected = resolve_selection(state, members)
    table = render_table(listing.columns, listing.rows, width=None if is_wide else width, has_colours=has_colours)
    titles, *rows = table or [""]
    foot = _wrap_footer(state.status_message, width)
    place = 0
    if selected is not None:
        place = members.index(selected)
        plain = strip_colours(rows[place])
        line = wrap_coloured_line(plain, width)[0]
        rows[place] = f"{_INVERSE_VIDEO}{line}{' ' * (width - measure_display_width(line))}{_NORMAL_VIDEO}"
        if (line != plain or line.endswith(ELLIPSIS)) and not foot:
            foot = _format_full_reason(listing.rows[place], now, width)
    # The titles, an empty line above them, and the keys.
    spare = height - 3 - min(len(rows), MIN_TABLE_ROWS)
    foot = foot[: max(1 if state.status_message else 0, spare - len(listing.header_lines) - 1)]
    head = listing.header_lines[: max(0, spare - len(foot) - 1)]
    page_size = max(1, height - 3 - len(foot) - len(head) - 1)
    first = max(0, min(place - page_size // 2, len(rows) - page_size))
    visible_lines = [wrap_coloured_line(line, width)[0] for line in rows[first : first + page_size]]
    if len(visible_lines) < len(rows):
        heading = f"{heading}; {first + 1}-{first + len(visible_lines)} of {len(rows)} members"
    top = [render_line(((line, None),), width=width, has_colours=False) for line in (heading, *head)]
    return _fit_lines_to_screen_height(
        [*top, "", wrap_coloured_line(titles, width)[0], *visible_lines],
        [*foot, render_bottom_line(state, width)],
        height,
    )


def _format_full_reason(row: TopRow, now: float, width: int) -> list[str]:
    """Return footer lines with a member's state and full reason, for when the table has truncated it."""
    return _wrap_footer(
        f"{format_row_name(row)} {format_state(row.state)} for {format_duration(now - row.since)}: {row.reason}", width
    )


def _wrap_footer(text: str, width: int) -> list[str]:
    """Wrap a text into at most `MAX_FOOTER_LINES` footer lines.

    An empty text gives no lines.
    """
    return [truncate(line, width) for line in wrap(escape_unprintable(text), width)][:MAX_FOOTER_LINES]


def render_text_page(title: str, state: TopState, viewport: ScrollableContent, *, width: int, height: int) -> list[str]:
    """Render the page with a member's log or explanation as lines that fill the screen."""
    first = find_first_visible_row_index(state, viewport)
    rows = [row.text for row in viewport.rows[first : first + viewport.visible_row_count]]
    return _fit_lines_to_screen_height(
        [truncate(title, width), "", *rows],
        [*(_wrap_footer(state.status_message, width) or [""]), render_bottom_line(state, width)],
        height,
    )


def move_advice_section_above_events(lines: list[str]) -> list[str]:
    """Return the output of `quaestor explain` with its section "what to do" moved above the events.

    In a shell the user sees the end of that output first, but on a page of `top` its beginning.
    """
    if _EXPLAIN_ADVICE_HEADING not in lines:
        return lines
    facts, advice = lines.index(""), lines.index(_EXPLAIN_ADVICE_HEADING)
    return [*lines[:facts], "", *lines[advice:], *lines[facts : advice - 1]]


def render_help_page(state: TopState, *, width: int, height: int) -> list[str]:
    """Render the help page, which explains all keys and columns, as lines that fill the screen."""
    return _fit_lines_to_screen_height(
        [truncate(line, width) for line in HELP_TEXT.splitlines()], [render_bottom_line(state, width)], height
    )


def _fit_lines_to_screen_height(lines: list[str], below: list[str], height: int) -> list[str]:
    """Return exactly `height` lines: `lines`, padded or cut to fit, followed by the footer lines `below`."""
    below = below[-height:]
    visible_lines = lines[: height - len(below)]
    return [*visible_lines, *[""] * (height - len(below) - len(visible_lines)), *below]
