"""Tracks this process's terms as leader, and the user functions that run in them."""

from __future__ import annotations

import os
import select
import time
from collections.abc import Callable
from contextlib import suppress
from math import inf
from typing import NamedTuple

TERM_OVERRUN_EXIT_CODE = 75
"""The exit code of a process whose leader work has outlived its term.

It is EX_TEMPFAIL of sysexits.h.
"""

_STDERR_FD = 2
_STDERR_WRITE_TIMEOUT_MS = 200


def read_boot_clock() -> float:
    """Return the seconds since the machine was booted. This clock also runs while the machine sleeps."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


class RunningLeaderFunction(NamedTuple):
    """A user function that is running while this process is the leader."""

    thread_or_task_id: int
    """The id of the thread or task that runs the function."""
    should_exit_if_outliving_term: bool
    """Whether the process ends if the function outlives the term."""


def describe_work_failure(error: BaseException) -> str:
    """Return a human-readable reason for ending a term whose work has raised an exception."""
    return (
        f"its work has failed: {type(error).__name__}" if isinstance(error, Exception) else "its work was interrupted"
    )


class TermState:
    """The token, deadline and running work of one term in which this process is the leader."""

    __slots__ = ("exit_process_at", "running_functions", "stop_reason", "token", "until")

    def __init__(self, token: int, until: float) -> None:
        """Store the token and the end time of a new term."""
        self.token = token
        self.until = until
        """The time at which the term ends, unless the daemon extends it."""
        self.stop_reason = ""
        """The reason why the term's work must stop, or "" if it may continue."""
        self.running_functions: list[RunningLeaderFunction] = []
        self.exit_process_at = inf
        """The time at which the process exits if the term's work is still running."""

    def holds(self) -> bool:
        """Return whether the term is still valid at this moment."""
        return not self.stop_reason and read_boot_clock() < self.until


class TermTracker:
    """Tracks this process's terms as leader, and the work that runs in them.

    The caller must hold the membership's lock, except for `current_term`.
    """

    def __init__(self, group: str, *, margin_s: float, confirm: Callable[[int, str], None]) -> None:
        """Create a tracker that has no term yet.

        Args:
            group: the group's name, for the message when the process exits.
            margin_s: the seconds between the end of a term and the time when another member may lead.
            confirm: tells the daemon that the work of a term has ended, with the token and the reason.
        """
        self.term_count = 0
        """The number of times that this process has become leader."""
        self._group = group
        self._safety_margin_s = margin_s
        self._notify_daemon_of_stopped_work = confirm
        self._latest_term: TermState | None = None
        """The current term, or else the last one."""
        self._previous_terms: list[TermState] = []
        """The earlier terms whose work is still running."""

    @property
    def current_term(self) -> TermState | None:
        """The current term, or None if this process does not lead."""
        last = self._latest_term
        return last if last is not None and last.holds() else None

    @property
    def token(self) -> int:
        """The token of the current or last term, or 0 if there was none."""
        return 0 if self._latest_term is None else self._latest_term.token

    @property
    def stop_reason(self) -> str:
        """The reason why the current or last term was asked to stop, or "" if it was not."""
        return "" if self._latest_term is None else self._latest_term.stop_reason

    @property
    def has_running_work(self) -> bool:
        """Whether a user function is running in a term that has not expired."""
        return (
            self._latest_term is not None
            and bool(self._latest_term.running_functions)
            and read_boot_clock() < self._latest_term.until
        )

    def find_term_of_thread_or_task(self, worker: int) -> TermState | None:
        """Return the unexpired term in which a thread or task runs leader work, or None."""
        last = self._latest_term
        if (
            last is None
            or read_boot_clock() >= last.until
            or all(work.thread_or_task_id != worker for work in last.running_functions)
        ):
            return None
        return last

    def is_running_leader_work(self, worker: int) -> bool:
        """Return whether a thread or task is running leader work in any term."""
        terms = self._previous_terms if self._latest_term is None else (*self._previous_terms, self._latest_term)
        return any(work.thread_or_task_id == worker for term in terms for work in term.running_functions)

    def apply_leadership_status(self, token: int | None, until: float) -> None:
        """Begin, extend or end the current term according to the daemon's report.

        The report has a token and an end time, or no token if this process does not lead.
        """
        last = self._latest_term
        if last is not None and last.token == token:
            if read_boot_clock() < last.until:
                last.until = until
            else:
                # Only the certainty was lost for a while, and no other member has led. Work that still runs is in its
                # term again, and the reason to stop remains.
                resumed = TermState(last.token, until)
                resumed.running_functions, resumed.stop_reason = last.running_functions, last.stop_reason
                self._latest_term = resumed
                self.term_count += 1
            # The daemon may have ended before it knew.
            self._notify_daemon_if_work_stopped()
            return
        if last is not None:
            last.until = min(last.until, read_boot_clock())
        if token is not None:
            if last is not None and last.running_functions:
                self._previous_terms.append(last)
            self._latest_term = TermState(token, until)
            self.term_count += 1

    def stop(self, why: str, *, token: int | None = None) -> None:
        """Ask the work of the current term to stop. With a token, do so only if the term has that token."""
        if self._latest_term is not None and token in {None, self._latest_term.token}:
            self._latest_term.stop_reason = self._latest_term.stop_reason or why
            self._notify_daemon_if_work_stopped()

    def record_leader_work_end(self, lead: TermState, work: RunningLeaderFunction, failure: str) -> None:
        """Record that a user function which ran during a leader term has ended.

        If the function has failed, the term is stopped, so that another member becomes the leader.
        """
        lead.running_functions.remove(work)
        if self._latest_term is not None and self._latest_term.token == lead.token:
            if failure:
                self._latest_term.stop_reason = self._latest_term.stop_reason or failure
            self._notify_daemon_if_work_stopped()

    def find_answer_deadline(self, lead: TermState) -> float:
        """Return the time until which a leader's function may wait for an answer from the daemon.

        That is normally the end of the term. If the function was asked to stop, the process would exit right at that
        end, so the deadline is earlier by the safety margin.
        """
        return lead.until - self._safety_margin_s if lead.stop_reason else lead.until

    def enforce_deadlines(self, now: float) -> float:
        """Exit the process if a leader's function still runs after its term. Return the time of the next check.

        The exit is necessary because another member is about to become the leader.
        """
        self._previous_terms = [each for each in self._previous_terms if each.running_functions]
        at = inf
        for each in self._previous_terms if self._latest_term is None else (*self._previous_terms, self._latest_term):
            if now < each.until:
                at = min(at, each.until)
            elif any(work.should_exit_if_outliving_term for work in each.running_functions):
                if each.exit_process_at == inf:
                    # Work that was asked to end has had its time.
                    each.exit_process_at = now if each.stop_reason else now + self._safety_margin_s
                if now >= each.exit_process_at:
                    self._exit_on_term_overrun()
                at = min(at, each.exit_process_at)
        return at

    def _notify_daemon_if_work_stopped(self) -> None:
        last = self._latest_term
        if last is not None and last.stop_reason and not last.running_functions:
            self._notify_daemon_of_stopped_work(last.token, last.stop_reason)

    def _exit_on_term_overrun(self) -> None:
        text = (
            f"quaestor: the work of the leader of {self._group} did not end with its term, and another member may lead "
            f"now: this process exits with code {TERM_OVERRUN_EXIT_CODE}\n"
        )
        poller = select.poll()
        poller.register(_STDERR_FD, select.POLLOUT)
        # Nothing may keep the process from ending: no missing stderr, and no full pipe.
        with suppress(OSError):
            if any(event == select.POLLOUT for _, event in poller.poll(_STDERR_WRITE_TIMEOUT_MS)):
                os.write(_STDERR_FD, text.encode())
        os._exit(TERM_OVERRUN_EXIT_CODE)
