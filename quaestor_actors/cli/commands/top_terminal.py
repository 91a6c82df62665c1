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
from quaestor_actors.core.states import (
    MemberState,
)
from quaestor_actors.errors import NotRunningError, OperationError, QuaestorError
from quaestor_actors.operations.actions.members import WANTED_STATE_BY_COMMAND, send_member_command_to_hosts
from quaestor_actors.operations.queries.hosts import explain_unreachable_host, find_running_cluster
from quaestor_actors.operations.queries.loads import add_member_loads
from quaestor_actors.operations.queries.measurements import UsageSampler
from quaestor_actors.operations.queries.member_log import MAX_RECENT_LOG_LINES, MemberLogReader
from quaestor_actors.operations.queries.selection import restrict_status_to_selectors
from quaestor_actors.operations.views.listing import OutputFormat, render_listing
from quaestor_actors.operations.views.status import ClusterStatus
from quaestor_actors.operations.views.text import (
    ELLIPSIS,
    MISSING_VALUE_TEXT,
    format_clock_time,
    format_state,
    sanitize_for_terminal,
)
from quaestor_actors.operations.views.top import TopMeasurements, TopRow, build_top_listing
from quaestor_actors.operations.views.top_screen import (
    KeyPressEffect,
    ScrollableContent,
    TopPage,
    TopState,
    compute_members_page_size,
    compute_text_page_size,
    format_row_name,
    handle_key,
    move_advice_section_above_events,
    render_help_page,
    render_members_page,
    render_text_page,
    wrap_text_rows,
)
from quaestor_actors.operations.waiting.goals import GoalProgress, MemberGoal, build_goals, check_goals

FAST_POLL_INTERVAL_S = 0.5
"""The short interval, in seconds, at which `top` polls when the screen must update quickly.

It is used once after the start, because CPU use is known only from the second poll on. It is also used while a
command is in progress, and to follow a log.
"""
SLOW_POLL_THRESHOLD_S = 1.0
"""The seconds after which `top` reports that a poll is unanswered, and for how long."""
MAX_LINE_BYTES = 4000
"""The maximum number of bytes that are shown of one log line."""


@dataclass(slots=True, kw_only=True)
class _TextPage:
    """A page of text about a member, such as its log, that is refreshed periodically."""

    title: str
    read_lines: Callable[[], list[str]]
    """The function that reads the page's lines, which is called in the background."""
    appends_lines: bool
    """Whether newly read lines are appended to the page instead of replacing its lines."""
    refresh_interval_s: float
    content_lines: list[str] = field(default_factory=list)
    discarded_old_line_count: int = 0
    """The number of old lines that were dropped from the start of `content_lines`."""
    last_error: str = ""
    next_read_at: float = 0.0
    """The monotonic time at which the page's lines are next read."""
    has_been_read: bool = False
    is_reading: bool = False
    """Whether the page's lines are being read in the background."""


class TopTerminal:
    """The interactive screen of `quaestor top`.

    It polls the cluster in the background, so keys act at once.
    """

    def __init__(self, name: str | None, selectors: tuple[str, ...], output: OutputOptions, every_s: float) -> None:
        """Set up the screen's state, and poll the cluster for the first time.

        Raises:
            NotRunningError: no such cluster runs, or it does not answer.
            ConflictError: a selector names no member and no agent.
        """
        self._selectors = selectors
        self._output_options = output
        self._poll_interval_s = every_s
        self._cluster = find_running_cluster(name).name
        self._resource_usage_sampler = UsageSampler()
        self._keyboard = Keyboard()
        self._ui_state = TopState(can_read_key_presses=self._keyboard.is_terminal)
        self._text_page: _TextPage | None = None
        self._command_label = ""
        """The last command and the member it was sent to, as text for the status message."""
        self._goals_of_last_command: tuple[MemberGoal, ...] = ()
        """The member states that the last command should lead to.

        They are kept until they are reached or `DEFAULT_WAIT_TIMEOUT_S` has passed.
        """
        self._command_sent_at = 0.0
        self._last_error = ""
        self._poll_started_at: float | None = None
        """The start time of the poll that is in progress, or None if there is none."""
        self._next_poll_at = 0.0
        self._on_poll_result(self._fetch_status())
        self._background_runner = BackgroundRunner(self._keyboard.interrupt_wait_for_keys)

    def run(self) -> NoReturn:
        """Show the members until q or Ctrl+C."""
        with FullScreenDisplay(sys.stdout, self._keyboard) as canvas:
            while True:
                wait_s = self._start_due_polls()
                self._draw(canvas)
                for key in self._keyboard.wait_for_keys(wait_s):
                    self._handle_key(key)
                self._background_runner.pass_results_to_callbacks()
        raise AssertionError("only a key or a signal ends the loop")

    # Polling the members

    def _fetch_status(self) -> tuple[ClusterStatus, TopMeasurements]:
        """Fetch the cluster's status and the members' usage measurements.

        Only this host's members are included if the other hosts cannot be queried.
        """
        cluster = find_running_cluster(self._cluster)
        problems: tuple[str, ...] = ()
        try:
            hosts = cluster.fetch_hosts()
        except NotRunningError as error:
            if not cluster.own_host:
                raise
            hosts, problems = cluster.fetch_hosts(only_here=True), (f"only this host is shown: {error}",)
        status = add_member_loads(cluster, restrict_status_to_selectors(cluster.build_status(hosts), self._selectors))
        return status, replace(self._resource_usage_sampler.measure(status), errors=problems)

    def _on_poll_result(self, answer: tuple[ClusterStatus, TopMeasurements] | QuaestorError) -> None:
        """Show the result of a poll, and schedule the next poll."""
        now = time.monotonic()
        # CPU use is known only from the second poll on.
        is_soon = bool(self._goals_of_last_command) or not self._next_poll_at
        self._next_poll_at, self._poll_started_at = (
            now + (min(FAST_POLL_INTERVAL_S, self._poll_interval_s) if is_soon else self._poll_interval_s),
            None,
        )
        if isinstance(answer, QuaestorError):
            self._last_error = f"this is the last answer: {answer}"
            return
        self._status, self._latest_usage_measurements = answer
        self._last_error = ""
        self._rebuild_listing()
        if self._goals_of_last_command:
            self._show_command_progress()

    def _rebuild_listing(self) -> None:
        self._member_table = build_top_listing(self._status, self._latest_usage_measurements, self._ui_state.sort_order)

    def _start_due_polls(self) -> float:
        """Start the polls that are due, and return the seconds until the screen next needs an update."""
        now = time.monotonic()
        if self._poll_started_at is None and now >= self._next_poll_at:
            self._poll_started_at = now
            self._background_runner.submit(self._fetch_status, self._on_poll_result)
        text = self._text_page
        if text is not None and not text.is_reading and now >= text.next_read_at:
            text.is_reading = True
            self._background_runner.submit(text.read_lines, partial(self._on_lines_read, text))
        due = [self._next_poll_at if self._poll_started_at is None else now + SLOW_POLL_THRESHOLD_S]
        if text is not None and not text.is_reading:
            due.append(text.next_read_at)
        return min(due) - now

    # Keys

    def _handle_key(self, key: str) -> None:
        before = self._ui_state
        self._ui_state, effect = handle_key(before, key, self._build_viewport())
        if effect is KeyPressEffect.QUIT:
            raise click.exceptions.Exit(0)
        if effect is KeyPressEffect.COMMAND:
            self._send_confirmed_member_command()
        if self._ui_state.sort_order is not before.sort_order:
            self._rebuild_listing()
        if self._ui_state.current_page is not before.current_page:
            self._text_page = self._open_text_page()

    def _build_viewport(self) -> ScrollableContent:
        screen = self._output_options.measure_screen()
        width, height = screen.width or 80, screen.height or 24
        members = [format_row_name(row) for row in self._member_table.rows]
        if self._text_page is None:
            return ScrollableContent(member_names=members, visible_row_count=compute_members_page_size(height))
        rows = wrap_text_rows(self._text_page.content_lines, width, first=self._text_page.discarded_old_line_count)
        return ScrollableContent(member_names=members, rows=rows, visible_row_count=compute_text_page_size(height))

    def _find_selected_row(self) -> TopRow | None:
        return next(
            (row for row in self._member_table.rows if format_row_name(row) == self._ui_state.selected_member), None
        )

    # Commands

    def _send_confirmed_member_command(self) -> None:
        """Send the chosen command to the selected member."""
        row, command = self._find_selected_row(), self._ui_state.command_awaiting_confirmation
        self._command_label = f"{command} {self._ui_state.selected_member}"
        self._goals_of_last_command = ()
        self._ui_state = replace(self._ui_state, command_awaiting_confirmation=None)
        if row is None or command is None:
            self._set_status_message("it is gone", is_settled=True)
            return
        self._set_status_message("asking the cluster", is_settled=False)
        give = partial(_send_member_command, self._cluster, command, row.member.member, row.host)
        self._background_runner.submit(give, partial(self._on_command_reply, self._command_label))

    def _on_command_reply(self, command_label: str, answer: tuple[MemberGoal, ...] | QuaestorError) -> None:
        if command_label != self._command_label:
            return
        if isinstance(answer, QuaestorError):
            self._set_status_message(str(answer), is_settled=True)
            return
        self._set_status_message("requested", is_settled=False)
        self._goals_of_last_command, self._command_sent_at = answer, time.monotonic()
        self._next_poll_at = 0.0

    def _show_command_progress(self) -> None:
        """Show the progress of the last command."""
        is_late = time.monotonic() > self._command_sent_at + DEFAULT_WAIT_TIMEOUT_S
        for state in check_goals(self._status.all_hosts, self._goals_of_last_command):
            has_failed = state.progress is GoalProgress.FAILED or state.state == MemberState.BACKING_OFF
            reason = f": {state.reason}" if has_failed else ""
            is_settled = is_late or state.progress is not GoalProgress.OPEN
            self._set_status_message(f"{format_state(state.state)}{reason}", is_settled=is_settled)
        if self._ui_state.is_status_message_final:
            self._goals_of_last_command = ()

    def _set_status_message(self, outcome: str, *, is_settled: bool) -> None:
        self._ui_state = replace(
            self._ui_state, status_message=f"{self._command_label}: {outcome}", is_status_message_final=is_settled
        )

    # Texts about a member

    def _open_text_page(self) -> _TextPage | None:
        """Create the log or explanation page that the user has just switched to; return None for other pages."""
        row = self._find_selected_row()
        if row is None or self._ui_state.current_page not in {TopPage.LOG, TopPage.WHY}:
            return None
        name = format_row_name(row)
        if self._ui_state.current_page is TopPage.WHY:
            why = partial(_fetch_member_explanation_lines, self._cluster, name, self._output_options)
            return _TextPage(
                title=f"quaestor explain {name}",
                read_lines=why,
                appends_lines=False,
                refresh_interval_s=self._poll_interval_s,
            )
        host = "" if row.host == self._status.own_host else row.host
        log = MemberLogReader(cluster=self._cluster, member=row.member.member, host=host)
        title = f"quaestor logs -f {name}"
        return _TextPage(
            title=title,
            read_lines=partial(_read_new_log_lines, log),
            appends_lines=True,
            refresh_interval_s=FAST_POLL_INTERVAL_S,
        )

    def _on_lines_read(self, text: _TextPage, answer: list[str] | QuaestorError) -> None:
        text.is_reading, text.next_read_at = False, time.monotonic() + text.refresh_interval_s
        if isinstance(answer, QuaestorError):
            text.last_error = f": {answer}"
            return
        text.last_error, text.has_been_read = "", True
        lines = [*text.content_lines, *answer] if text.appends_lines else answer
        text.discarded_old_line_count += max(0, len(lines) - MAX_RECENT_LOG_LINES)
        text.content_lines = lines[-MAX_RECENT_LOG_LINES:]

    # The screen

    def _draw(self, canvas: FullScreenDisplay) -> None:
        screen = self._output_options.measure_screen()
        width, height = screen.width or 80, screen.height or 24
        if self._ui_state.current_page is TopPage.HELP:
            lines = render_help_page(self._ui_state, width=width, height=height)
        elif (text := self._text_page) is not None:
            title = f"{text.title}{text.last_error}"
            if not text.content_lines and not text.last_error:
                title += ": it has written nothing yet" if text.has_been_read else ": reading"
            lines = render_text_page(title, self._ui_state, self._build_viewport(), width=width, height=height)
        else:
            lines = render_members_page(
                self._member_table,
                self._ui_state,
                heading=self._format_heading(),
                now=self._status.now,
                width=width,
                height=height,
                has_colours=screen.has_colours,
                is_wide=self._output_options.output_format is OutputFormat.WIDE,
            )
        canvas.draw_full_screen_lines(lines, render_final_text=self._render_text_to_leave_on_exit)

    def _render_text_to_leave_on_exit(self) -> str:
        """Return the text that stays in the terminal after `top` exits."""
        screen = self._output_options.measure_screen()
        return render_listing(
            self._member_table, self._output_options.output_format, width=screen.width, has_colours=screen.has_colours
        )

    def _format_heading(self) -> str:
        waited_s = 0.0 if self._poll_started_at is None else time.monotonic() - self._poll_started_at
        remark = (
            self._last_error
            or f"every {self._poll_interval_s:g} s, sorted by {self._ui_state.sort_order.value} (keys w c m l n)"
        )
        if waited_s >= SLOW_POLL_THRESHOLD_S and not self._last_error:
            remark = f"this is the last answer: the cluster has been silent for {waited_s:.0f} s"
        return f"{format_clock_time(self._status.now)}  {remark}"


def _send_member_command(name: str, command: MemberCommand, member: str, host: str) -> tuple[MemberGoal, ...]:
    """Send a command to a member, and return the member states that show when it is complete.

    Raises:
        QuaestorError: the member did not get it, or its host did not answer.
    """
    cluster = find_running_cluster(name)
    view = cluster.fetch_hosts()[host]
    if view.tree is None or not view.is_current:
        raise OperationError(f"nothing was done, as it is on {explain_unreachable_host(view)}")
    reply = send_member_command_to_hosts(cluster, command, {host: (member,)}).get(host)
    if reply is None:
        raise OperationError(f"{host} does not answer, so the command may or may not have arrived")
    if reply.unknown:
        raise OperationError("it is gone")
    return build_goals(view.tree, reply.members, WANTED_STATE_BY_COMMAND[command], host=host)


def _read_new_log_lines(log: MemberLogReader) -> list[str]:
    """Return the new lines of a member's log, formatted with their times."""
    return [
        f"{MISSING_VALUE_TEXT if at is None else format_clock_time(at):8} {_format_log_line(text)}"
        for at, text in log.read_new_lines()
    ]


def _format_log_line(text: bytes) -> str:
    line = sanitize_for_terminal(text[:MAX_LINE_BYTES].decode(errors="replace"))
    return line + ELLIPSIS if len(text) > MAX_LINE_BYTES else line


def _fetch_member_explanation_lines(cluster: str, name: str, output: OutputOptions) -> list[str]:
    """Return the lines that `quaestor explain` prints for a member."""
    # Only this page needs it.
    from quaestor_actors.operations.reports.explain import fetch_explanation
    from quaestor_actors.operations.views.explain import ActorExplanation, build_explain_listing

    known = fetch_explanation(find_running_cluster(cluster), name)
    if isinstance(known, ActorExplanation):
        return []
    screen = output.measure_screen()
    listing = build_explain_listing(known, width=screen.width, is_wide=False)
    text = render_listing(listing, OutputFormat.TABLE, width=screen.width, has_colours=screen.has_colours)
    return move_advice_section_above_events(text.split("\n"))
