"""`quaestor top` in a terminal, where keys select members and command them."""

from __future__ import annotations

import sys
import time
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from functools import partial
from typing import NoReturn

import click

from quaestor_actors.actors.messages.agent import Command
from quaestor_actors.cli.terminal.background import Background
from quaestor_actors.cli.terminal.following import TIMEOUT_S
from quaestor_actors.cli.terminal.keyboard import Keyboard
from quaestor_actors.cli.terminal.output_options import Output
from quaestor_actors.cli.terminal.screen import Canvas
from quaestor_actors.cli.terminal.top_screen import (
    Page,
    Seen,
    TopState,
    Wish,
    advice_first,
    help_page,
    members_page,
    members_room,
    name_of,
    pressed,
    text_page,
    text_room,
    text_rows,
)
from quaestor_actors.errors import NotRunningError, OperationError, QuaestorError
from quaestor_actors.operations.actions.members import OUTCOMES, send_command
from quaestor_actors.operations.queries.hosts import (
    ask_status,
    fetch_every_host,
    hosts_of,
    running_cluster,
    why_not,
    without_others,
)
from quaestor_actors.operations.queries.loads import add_loads
from quaestor_actors.operations.queries.measurements import Measurements
from quaestor_actors.operations.queries.member_log import FIRST_LINES, MemberLog
from quaestor_actors.operations.queries.selection import only
from quaestor_actors.operations.views.listing import Form, rendered
from quaestor_actors.operations.views.status import ClusterStatus
from quaestor_actors.operations.views.text import ELLIPSIS, NOTHING, clock_time, shown_in_terminal, words
from quaestor_actors.operations.views.top import Measured, TopRow, top_listing
from quaestor_actors.operations.waiting.goals import Goal, GoalProgress, check, goals_for

SOON_S = 0.5
"""The time to the second look, to the next one while a command is under way, and to the next lines of a log."""
PATIENCE_S = 1.0
"""A look that takes longer is reported, and how long it takes."""
LONGEST_LINE = 4000
"""Bytes of a line in a log that are shown."""


@dataclass(slots=True, kw_only=True)
class _Text:
    """A text about a member, which is read again and again."""

    title: str
    read: Callable[[], list[str]]
    """Called in the background."""
    is_added: bool
    """What was read comes below the earlier lines; otherwise it replaces them."""
    period_s: float
    lines: list[str] = field(default_factory=list)
    dropped: int = 0
    """How many lines there were before these."""
    trouble: str = ""
    read_at: float = 0.0
    """The time of the next reading."""
    is_read: bool = False
    is_asked: bool = False
    """A reading is under way."""


class TopTerminal:
    """One `quaestor top`. The cluster is asked in the background, so that a key has its effect at once."""

    def __init__(self, name: str | None, selectors: tuple[str, ...], output: Output, every_s: float) -> None:
        """Ask the cluster once.

        Raises:
            NotRunningError: no such cluster runs, or it does not answer.
            ConflictError: a selector names no member and no agent.
        """
        self._selectors = selectors
        self._output = output
        self._every_s = every_s
        self._cluster = running_cluster(name).name
        self._measurements = Measurements()
        self._keyboard = Keyboard()
        self._state = TopState(has_keys=self._keyboard.is_there)
        self._text: _Text | None = None
        self._order = ""
        """The last command, for people."""
        self._goals: tuple[Goal, ...] = ()
        """Of the last command, until it has reached them, or `TIMEOUT_S` have passed."""
        self._given_at = 0.0
        self._trouble = ""
        self._asked_at: float | None = None
        """When the look began that is under way."""
        self._look_at = 0.0
        self._take(self._ask())
        self._background = Background(self._keyboard.wake)

    def run(self) -> NoReturn:
        """Show the members until q or Ctrl+C."""
        with Canvas(sys.stdout, self._keyboard) as canvas:
            while True:
                wait_s = self._ask_what_is_due()
                self._draw(canvas)
                for key in self._keyboard.wait(wait_s):
                    self._press(key)
                self._background.deliver()
        raise AssertionError("only a key or a signal ends the loop")

    # Looks at the members

    def _ask(self) -> tuple[ClusterStatus, Measured]:
        """Return the members and their measurements. If the other hosts cannot be asked, those of this host."""
        directory = running_cluster(self._cluster)
        trouble: tuple[str, ...] = ()
        try:
            shown = fetch_every_host(directory)
        except NotRunningError as error:
            shown = without_others(directory, error)
            trouble = (f"this host alone answers, without the others: {error}",)
        shown = add_loads(directory, only(shown, self._selectors))
        return shown, replace(self._measurements.measure(shown), trouble=trouble)

    def _take(self, answer: tuple[ClusterStatus, Measured] | QuaestorError) -> None:
        """Show the result of a look."""
        now = time.monotonic()
        # Processor time is known from the second look on.
        is_soon = bool(self._goals) or not self._look_at
        self._look_at, self._asked_at = now + (min(SOON_S, self._every_s) if is_soon else self._every_s), None
        if isinstance(answer, QuaestorError):
            self._trouble = f"this is the last answer: {answer}"
            return
        self._shown, self._measured = answer
        self._trouble = ""
        self._sort()
        if self._goals:
            self._follow()

    def _sort(self) -> None:
        self._listing = top_listing(self._shown, self._measured, self._state.order)

    def _ask_what_is_due(self) -> float:
        """Ask for what is due, and return the time until the screen changes by itself."""
        now = time.monotonic()
        if self._asked_at is None and now >= self._look_at:
            self._asked_at = now
            self._background.ask(self._ask, self._take)
        text = self._text
        if text is not None and not text.is_asked and now >= text.read_at:
            text.is_asked = True
            self._background.ask(text.read, partial(self._add, text))
        due = [self._look_at if self._asked_at is None else now + PATIENCE_S]
        if text is not None and not text.is_asked:
            due.append(text.read_at)
        return min(due) - now

    # Keys

    def _press(self, key: str) -> None:
        before = self._state
        self._state, wish = pressed(before, key, self._seen())
        if wish is Wish.END:
            raise click.exceptions.Exit(0)
        if wish is Wish.COMMAND:
            self._command()
        if self._state.order is not before.order:
            self._sort()
        if self._state.page is not before.page:
            self._text = self._opened()

    def _seen(self) -> Seen:
        screen = self._output.screen()
        width, height = screen.width or 80, screen.height or 24
        members = [name_of(row) for row in self._listing.rows]
        if self._text is None:
            return Seen(members=members, room=members_room(height))
        rows = text_rows(self._text.lines, width, first=self._text.dropped)
        return Seen(members=members, rows=rows, room=text_room(height))

    def _selected(self) -> TopRow | None:
        return next((row for row in self._listing.rows if name_of(row) == self._state.selected), None)

    # Commands

    def _command(self) -> None:
        """Give the chosen command to the selected member."""
        row, command = self._selected(), self._state.command
        self._order = f"{command} {self._state.selected}"
        self._goals = ()
        self._state = replace(self._state, command=None)
        if row is None or command is None:
            self._say("it is gone", is_settled=True)
            return
        self._say("asking the cluster", is_settled=False)
        give = partial(_give, self._cluster, command, row.member.member, row.host)
        self._background.ask(give, partial(self._given, self._order))

    def _given(self, order: str, answer: tuple[Goal, ...] | QuaestorError) -> None:
        if order != self._order:
            return
        if isinstance(answer, QuaestorError):
            self._say(str(answer), is_settled=True)
            return
        self._say("requested", is_settled=False)
        self._goals, self._given_at = answer, time.monotonic()
        self._look_at = 0.0

    def _follow(self) -> None:
        """Say how far the last command is."""
        is_late = time.monotonic() > self._given_at + TIMEOUT_S
        for state in check(hosts_of(self._shown).values(), self._goals):
            has_failed = state.progress is GoalProgress.FAILED or state.state == "backing_off"
            reason = f": {state.reason}" if has_failed else ""
            is_settled = is_late or state.progress is not GoalProgress.OPEN
            self._say(f"{words(state.state)}{reason}", is_settled=is_settled)
        if self._state.is_settled:
            self._goals = ()

    def _say(self, outcome: str, *, is_settled: bool) -> None:
        self._state = replace(self._state, message=f"{self._order}: {outcome}", is_settled=is_settled)

    # Texts about a member

    def _opened(self) -> _Text | None:
        """Return the text of a page that was just opened; None: it has none."""
        row = self._selected()
        if row is None or self._state.page not in {Page.LOG, Page.WHY}:
            return None
        name = name_of(row)
        if self._state.page is Page.WHY:
            why = partial(_why, self._cluster, name, self._output)
            return _Text(title=f"quaestor explain {name}", read=why, is_added=False, period_s=self._every_s)
        host = "" if row.host == self._shown.own_host else row.host
        log = MemberLog(cluster=self._cluster, member=row.member.member, host=host)
        title = f"quaestor logs -f {name}"
        return _Text(title=title, read=partial(_added, log), is_added=True, period_s=SOON_S)

    def _add(self, text: _Text, answer: list[str] | QuaestorError) -> None:
        text.is_asked, text.read_at = False, time.monotonic() + text.period_s
        if isinstance(answer, QuaestorError):
            text.trouble = f": {answer}"
            return
        text.trouble, text.is_read = "", True
        lines = [*text.lines, *answer] if text.is_added else answer
        text.dropped += max(0, len(lines) - FIRST_LINES)
        text.lines = lines[-FIRST_LINES:]

    # The screen

    def _draw(self, canvas: Canvas) -> None:
        screen = self._output.screen()
        width, height = screen.width or 80, screen.height or 24
        if self._state.page is Page.HELP:
            lines = help_page(self._state, width=width, height=height)
        elif (text := self._text) is not None:
            title = f"{text.title}{text.trouble}"
            if not text.lines and not text.trouble:
                title += ": it has written nothing yet" if text.is_read else ": reading"
            lines = text_page(title, self._state, self._seen(), width=width, height=height)
        else:
            lines = members_page(
                self._listing,
                self._state,
                heading=self._heading(),
                now=self._shown.now,
                width=width,
                height=height,
                has_colours=screen.has_colours,
                is_wide=self._output.form is Form.WIDE,
            )
        canvas.show(lines, kept=self._last_page)

    def _last_page(self) -> str:
        """Return what stays in the terminal after the end."""
        screen = self._output.screen()
        return rendered(self._listing, self._output.form, width=screen.width, has_colours=screen.has_colours)

    def _heading(self) -> str:
        waited_s = 0.0 if self._asked_at is None else time.monotonic() - self._asked_at
        remark = self._trouble or f"every {self._every_s:g} s, sorted by {self._state.order.value} (keys w c m l n)"
        if waited_s >= PATIENCE_S and not self._trouble:
            remark = f"this is the last answer: the cluster has been silent for {waited_s:.0f} s"
        return f"{clock_time(self._shown.now)}  {remark}"


def _give(cluster: str, command: Command, member: str, host: str) -> tuple[Goal, ...]:
    """Send a command to a member, and return when it will be done.

    Raises:
        QuaestorError: the member did not get it, or its host did not answer.
    """
    directory = running_cluster(cluster)
    view = ask_status(directory)[host]
    if view.tree is None or not view.is_current:
        raise OperationError(f"nothing was done, as it is on {why_not(view)}")
    reply = send_command(directory, command, {host: (member,)}).get(host)
    if reply is None:
        raise OperationError(f"{host} does not answer, and may have got the command or not")
    if reply.unknown:
        raise OperationError("it is gone")
    return goals_for(view.tree, reply.members, OUTCOMES[command], host=host)


def _added(log: MemberLog) -> list[str]:
    """Return the new lines of a log with their times, ready to be shown."""
    return [f"{NOTHING if at is None else clock_time(at):8} {_shown(text)}" for at, text in log.added()]


def _shown(text: bytes) -> str:
    shown = shown_in_terminal(text[:LONGEST_LINE].decode(errors="replace"))
    return shown + ELLIPSIS if len(text) > LONGEST_LINE else shown


def _why(cluster: str, name: str, output: Output) -> list[str]:
    """Return what `quaestor explain` shows of a member."""
    # Only this page needs it.
    from quaestor_actors.operations.reports.explain import find_out
    from quaestor_actors.operations.views.explain import ExplainedActor, explain_listing

    known = find_out(running_cluster(cluster), name)
    if isinstance(known, ExplainedActor):
        return []
    screen = output.screen()
    listing = explain_listing(known, width=screen.width, is_wide=False)
    text = rendered(listing, Form.TABLE, width=screen.width, has_colours=screen.has_colours)
    return advice_first(text.split("\n"))
