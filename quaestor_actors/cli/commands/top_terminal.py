"""`quaestor top` in a terminal, where keys select members and send commands to them."""

from __future__ import annotations

import sys
import time
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from functools import partial
from typing import NoReturn

import click

from quaestor_actors.actors.messages.agent import MemberCommand
from quaestor_actors.cli.terminal.background import BackgroundRunner
from quaestor_actors.cli.terminal.following import DEFAULT_WAIT_TIMEOUT_S
from quaestor_actors.cli.terminal.keyboard import Keyboard
from quaestor_actors.cli.terminal.output_options import OutputOptions
from quaestor_actors.cli.terminal.screen import FullScreenDisplay
from quaestor_actors.core.states import MemberState
from quaestor_actors.errors import NotRunningError, OperationError, QuaestorError
from quaestor_actors.operations.actions.members import WANTED_STATES, send_command
from quaestor_actors.operations.queries.hosts import explain_unreachable_host, find_running_cluster
from quaestor_actors.operations.queries.loads import add_member_loads
from quaestor_actors.operations.queries.member_log import MAX_RECENT_LINES, MemberLogReader
from quaestor_actors.operations.queries.selection import narrow_status
from quaestor_actors.operations.queries.top import UsageSampler
from quaestor_actors.operations.views.listing import OutputFormat, render_listing
from quaestor_actors.operations.views.status import ClusterStatus
from quaestor_actors.operations.views.text import (
    ELLIPSIS,
    MISSING,
    format_clock_time,
    format_state,
    sanitize_for_terminal,
)
from quaestor_actors.operations.views.top import TopMeasurements, TopRow, build_top_listing
from quaestor_actors.operations.views.top_screen import (
    KeyEffect,
    TopPage,
    TopState,
    Viewport,
    fit_members,
    fit_text,
    format_row_name,
    handle_key,
    move_advice_up,
    render_help_page,
    render_members_page,
    render_text_page,
    wrap_text_rows,
)
from quaestor_actors.operations.waiting.goals import GoalProgress, MemberGoal, build_goals, check_goals

FAST_POLL_S = 0.5
"""For the second poll, which first knows the CPU use; while a command is in progress; and to follow a log."""
SLOW_POLL_S = 1.0
"""The seconds after which `top` reports that a poll is unanswered, and for how long."""
MAX_LINE_BYTES = 4000


@dataclass(slots=True, kw_only=True)
class _TextPage:
    """A page of text about a member, such as its log, that is refreshed periodically."""

    title: str
    read_lines: Callable[[], list[str]]
    """It is called in the background."""
    appends: bool
    """Whether newly read lines are appended to the page instead of replacing its lines."""
    refresh_interval_s: float
    lines: list[str] = field(default_factory=list)
    dropped: int = 0
    """The number of old lines that are no longer in `lines`."""
    last_error: str = ""
    next_read_at: float = 0.0
    has_been_read: bool = False
    is_reading: bool = False


class TopTerminal:
    """The interactive screen of `quaestor top`.

    It polls the cluster in the background, so keys act at once.
    """

    def __init__(self, name: str | None, selectors: tuple[str, ...], output: OutputOptions, every_s: float) -> None:
        self._selectors = selectors
        self._output = output
        self._every_s = every_s
        self._cluster = find_running_cluster(name).name
        self._sampler = UsageSampler()
        self._keyboard = Keyboard()
        self._state = TopState(has_keyboard=self._keyboard.is_terminal)
        self._text_page: _TextPage | None = None
        self._command_label = ""
        self._goals: tuple[MemberGoal, ...] = ()
        """Of the last command, until they are reached or `DEFAULT_WAIT_TIMEOUT_S` has passed."""
        self._command_sent_at = 0.0
        self._last_error = ""
        self._poll_started_at: float | None = None
        self._next_poll_at = 0.0
        self._on_poll(self._fetch_status())
        self._runner = BackgroundRunner(self._keyboard.wake)

    def run(self) -> NoReturn:
        """Show the members until q or Ctrl+C."""
        with FullScreenDisplay(sys.stdout, self._keyboard) as canvas:
            while True:
                wait_s = self._start_due_polls()
                self._draw(canvas)
                for key in self._keyboard.wait_for_keys(wait_s):
                    self._handle_key(key)
                self._runner.deliver()
        raise AssertionError("only a key or a signal ends the loop")

    # Polling the members

    def _fetch_status(self) -> tuple[ClusterStatus, TopMeasurements]:
        """Only this host's members are included if the other hosts cannot be asked."""
        cluster = find_running_cluster(self._cluster)
        problems: tuple[str, ...] = ()
        try:
            hosts = cluster.fetch_hosts()
        except NotRunningError as error:
            if not cluster.own_host:
                raise
            hosts, problems = cluster.fetch_hosts(only_here=True), (f"only this host is shown: {error}",)
        status = add_member_loads(cluster, narrow_status(cluster.build_status(hosts), self._selectors))
        return status, replace(self._sampler.measure(status), errors=problems)

    def _on_poll(self, answer: tuple[ClusterStatus, TopMeasurements] | QuaestorError) -> None:
        now = time.monotonic()
        # CPU use is known only from the second poll on.
        is_soon = bool(self._goals) or not self._next_poll_at
        self._next_poll_at, self._poll_started_at = (
            now + (min(FAST_POLL_S, self._every_s) if is_soon else self._every_s),
            None,
        )
        if isinstance(answer, QuaestorError):
            self._last_error = f"this is the last answer: {answer}"
            return
        self._status, self._measurements = answer
        self._last_error = ""
        self._rebuild_listing()
        if self._goals:
            self._show_progress()

    def _rebuild_listing(self) -> None:
        self._table = build_top_listing(self._status, self._measurements, self._state.order)

    def _start_due_polls(self) -> float:
        """Start the polls that are due, and return the seconds until the screen next needs an update."""
        now = time.monotonic()
        if self._poll_started_at is None and now >= self._next_poll_at:
            self._poll_started_at = now
            self._runner.submit(self._fetch_status, self._on_poll)
        text = self._text_page
        if text is not None and not text.is_reading and now >= text.next_read_at:
            text.is_reading = True
            self._runner.submit(text.read_lines, partial(self._on_lines_read, text))
        due = [self._next_poll_at if self._poll_started_at is None else now + SLOW_POLL_S]
        if text is not None and not text.is_reading:
            due.append(text.next_read_at)
        return min(due) - now

    # Keys

    def _handle_key(self, key: str) -> None:
        before = self._state
        self._state, effect = handle_key(before, key, self._build_viewport())
        if effect is KeyEffect.QUIT:
            raise click.exceptions.Exit(0)
        if effect is KeyEffect.COMMAND:
            self._send_pending()
        if self._state.order is not before.order:
            self._rebuild_listing()
        if self._state.page is not before.page:
            self._text_page = self._open_text_page()

    def _build_viewport(self) -> Viewport:
        screen = self._output.measure_screen()
        width, height = screen.width or 80, screen.height or 24
        members = [format_row_name(row) for row in self._table.rows]
        if self._text_page is None:
            return Viewport(members=members, height=fit_members(height))
        rows = wrap_text_rows(self._text_page.lines, width, first=self._text_page.dropped)
        return Viewport(members=members, rows=rows, height=fit_text(height))

    def _find_selected_row(self) -> TopRow | None:
        return next((row for row in self._table.rows if format_row_name(row) == self._state.selected), None)

    # Commands

    def _send_pending(self) -> None:
        row, command = self._find_selected_row(), self._state.pending
        self._command_label = f"{command} {self._state.selected}"
        self._goals = ()
        self._state = replace(self._state, pending=None)
        if row is None or command is None:
            self._tell("it is gone", is_settled=True)
            return
        self._tell("asking the cluster", is_settled=False)
        give = partial(_send, self._cluster, command, row.member.member, row.host)
        self._runner.submit(give, partial(self._on_command_reply, self._command_label))

    def _on_command_reply(self, command_label: str, answer: tuple[MemberGoal, ...] | QuaestorError) -> None:
        if command_label != self._command_label:
            return
        if isinstance(answer, QuaestorError):
            self._tell(str(answer), is_settled=True)
            return
        self._tell("requested", is_settled=False)
        self._goals, self._command_sent_at = answer, time.monotonic()
        self._next_poll_at = 0.0

    def _show_progress(self) -> None:
        is_late = time.monotonic() > self._command_sent_at + DEFAULT_WAIT_TIMEOUT_S
        for state in check_goals(self._status.all_hosts, self._goals):
            has_failed = state.progress is GoalProgress.FAILED or state.state == MemberState.BACKING_OFF
            reason = f": {state.reason}" if has_failed else ""
            is_settled = is_late or state.progress is not GoalProgress.OPEN
            self._tell(f"{format_state(state.state)}{reason}", is_settled=is_settled)
        if self._state.is_final:
            self._goals = ()

    def _tell(self, outcome: str, *, is_settled: bool) -> None:
        self._state = replace(self._state, message=f"{self._command_label}: {outcome}", is_final=is_settled)

    # Texts about a member

    def _open_text_page(self) -> _TextPage | None:
        row = self._find_selected_row()
        if row is None or self._state.page not in {TopPage.LOG, TopPage.WHY}:
            return None
        name = format_row_name(row)
        if self._state.page is TopPage.WHY:
            why = partial(_fetch_explanation, self._cluster, name, self._output)
            return _TextPage(
                title=f"quaestor explain {name}",
                read_lines=why,
                appends=False,
                refresh_interval_s=self._every_s,
            )
        host = "" if row.host == self._status.own_host else row.host
        log = MemberLogReader(cluster=self._cluster, member=row.member.member, host=host)
        title = f"quaestor logs -f {name}"
        return _TextPage(
            title=title,
            read_lines=partial(_read_log, log),
            appends=True,
            refresh_interval_s=FAST_POLL_S,
        )

    def _on_lines_read(self, text: _TextPage, answer: list[str] | QuaestorError) -> None:
        text.is_reading, text.next_read_at = False, time.monotonic() + text.refresh_interval_s
        if isinstance(answer, QuaestorError):
            text.last_error = f": {answer}"
            return
        text.last_error, text.has_been_read = "", True
        lines = [*text.lines, *answer] if text.appends else answer
        text.dropped += max(0, len(lines) - MAX_RECENT_LINES)
        text.lines = lines[-MAX_RECENT_LINES:]

    # The screen

    def _draw(self, canvas: FullScreenDisplay) -> None:
        screen = self._output.measure_screen()
        width, height = screen.width or 80, screen.height or 24
        if self._state.page is TopPage.HELP:
            lines = render_help_page(self._state, width=width, height=height)
        elif (text := self._text_page) is not None:
            title = f"{text.title}{text.last_error}"
            if not text.lines and not text.last_error:
                title += ": it has written nothing yet" if text.has_been_read else ": reading"
            lines = render_text_page(title, self._state, self._build_viewport(), width=width, height=height)
        else:
            lines = render_members_page(
                self._table,
                self._state,
                heading=self._format_heading(),
                now=self._status.now,
                width=width,
                height=height,
                has_colours=screen.has_colours,
                is_wide=self._output.output_format is OutputFormat.WIDE,
            )
        canvas.draw_lines(lines, render_final_text=self._render_final)

    def _render_final(self) -> str:
        """Return the text that stays in the terminal after `top` exits."""
        screen = self._output.measure_screen()
        return render_listing(
            self._table, self._output.output_format, width=screen.width, has_colours=screen.has_colours
        )

    def _format_heading(self) -> str:
        waited_s = 0.0 if self._poll_started_at is None else time.monotonic() - self._poll_started_at
        remark = self._last_error or f"every {self._every_s:g} s, sorted by {self._state.order.value} (keys w c m l n)"
        if waited_s >= SLOW_POLL_S and not self._last_error:
            remark = f"this is the last answer: the cluster has been silent for {waited_s:.0f} s"
        return f"{format_clock_time(self._status.now)}  {remark}"


def _send(name: str, command: MemberCommand, member: str, host: str) -> tuple[MemberGoal, ...]:
    """Return the goals that show when the command is complete."""
    cluster = find_running_cluster(name)
    view = cluster.fetch_hosts()[host]
    if view.tree is None or not view.is_current:
        raise OperationError(f"nothing was done, as it is on {explain_unreachable_host(view)}")
    reply = send_command(cluster, command, {host: (member,)}).get(host)
    if reply is None:
        raise OperationError(f"{host} does not answer, so the command may or may not have arrived")
    if reply.unknown:
        raise OperationError("it is gone")
    return build_goals(view.tree, reply.members, WANTED_STATES[command], host=host)


def _read_log(log: MemberLogReader) -> list[str]:
    return [
        f"{MISSING if at is None else format_clock_time(at):8} {_format_log_line(text)}"
        for at, text in log.read_new_lines()
    ]


def _format_log_line(text: bytes) -> str:
    line = sanitize_for_terminal(text[:MAX_LINE_BYTES].decode(errors="replace"))
    return line + ELLIPSIS if len(text) > MAX_LINE_BYTES else line


def _fetch_explanation(cluster: str, name: str, output: OutputOptions) -> list[str]:
    # Only this page needs it.
    from quaestor_actors.operations.queries.explain import fetch_explanation
    from quaestor_actors.operations.views.explain import ActorExplanation, build_explain_listing

    known = fetch_explanation(find_running_cluster(cluster), name)
    if isinstance(known, ActorExplanation):
        return []
    screen = output.measure_screen()
    listing = build_explain_listing(known, width=screen.width, is_wide=False)
    text = render_listing(listing, OutputFormat.TABLE, width=screen.width, has_colours=screen.has_colours)
    return move_advice_up(text.split("\n"))
