"""Tracks this process's terms as leader, and the user functions that run in them."""

from __future__ import annotations

import os
import select
import time
from collections.abc import Callable
from contextlib import suppress
from math import inf
from typing import NamedTuple

OVERRUN_EXIT_CODE = 75
"""The exit code of a process whose work has outlived its term: EX_TEMPFAIL of sysexits.h."""

_STDERR_FD = 2
_STDERR_TIMEOUT_MS = 200


def read_boot_clock() -> float:
    """Return the seconds since the machine was booted. This clock also runs while the machine sleeps."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


class Work(NamedTuple):
    """A user function that is running while this process is the leader."""

    worker: int
    """The id of the thread or task that runs the function."""
    exits: bool
    """Whether the process ends if the function outlives the term."""


def describe_failure(error: BaseException) -> str:
    return (
        f"its work has failed: {type(error).__name__}" if isinstance(error, Exception) else "its work was interrupted"
    )


class TermState:
    __slots__ = ("exit_at", "stop_reason", "token", "until", "work")

    def __init__(self, token: int, until: float) -> None:
        self.token = token
        self.until = until
        """The time at which the term ends, unless the daemon extends it."""
        self.stop_reason = ""
        """The reason why the term's work must stop, or "" if it may continue."""
        self.work: list[Work] = []
        self.exit_at = inf
        """The time at which the process exits if the term's work is still running."""

    def holds(self) -> bool:
        return not self.stop_reason and read_boot_clock() < self.until


class TermTracker:
    """The caller must hold the membership's lock, except for `current_term`."""

    def __init__(self, group: str, *, margin_s: float, confirm: Callable[[int, str], None]) -> None:
        """`margin_s` is the time between the end of a term and the moment when another member may lead.

        `confirm` tells the daemon that the work of a term has ended, with the token and the reason.
        """
        self.term_count = 0
        self._group = group
        self._margin_s = margin_s
        self._confirm = confirm
        self._last: TermState | None = None
        """The current term, or else the last one."""
        self._earlier: list[TermState] = []
        """The earlier terms whose work is still running."""

    @property
    def current_term(self) -> TermState | None:
        last = self._last
        return last if last is not None and last.holds() else None

    @property
    def token(self) -> int:
        """The token of the current or last term, or 0 if there was none."""
        return 0 if self._last is None else self._last.token

    @property
    def stop_reason(self) -> str:
        """The reason why the current or last term was asked to stop, or "" if it was not."""
        return "" if self._last is None else self._last.stop_reason

    @property
    def has_work(self) -> bool:
        """Whether a user function is running in a term that has not expired."""
        return self._last is not None and bool(self._last.work) and read_boot_clock() < self._last.until

    def find_term(self, worker: int) -> TermState | None:
        """Return the unexpired term in which a thread or task runs leader work, or None."""
        last = self._last
        if last is None or read_boot_clock() >= last.until or all(work.worker != worker for work in last.work):
            return None
        return last

    def is_working(self, worker: int) -> bool:
        """Return whether a thread or task is running leader work in any term."""
        terms = self._earlier if self._last is None else (*self._earlier, self._last)
        return any(work.worker == worker for term in terms for work in term.work)

    def update(self, token: int | None, until: float) -> None:
        """Begin, extend or end the current term, as the daemon says. Without a token, this process does not lead."""
        last = self._last
        if last is not None and last.token == token:
            if read_boot_clock() < last.until:
                last.until = until
            else:
                # Only the certainty was lost for a while, and no other member has led. Work that still runs is in its
                # term again, and the reason to stop remains.
                resumed = TermState(last.token, until)
                resumed.work, resumed.stop_reason = last.work, last.stop_reason
                self._last = resumed
                self.term_count += 1
            # The daemon may have ended before it knew.
            self._confirm_if_stopped()
            return
        if last is not None:
            last.until = min(last.until, read_boot_clock())
        if token is not None:
            if last is not None and last.work:
                self._earlier.append(last)
            self._last = TermState(token, until)
            self.term_count += 1

    def stop(self, why: str, *, token: int | None = None) -> None:
        """Ask the work of the current term to stop. With a token, do so only if the term has that token."""
        if self._last is not None and token in {None, self._last.token}:
            self._last.stop_reason = self._last.stop_reason or why
            self._confirm_if_stopped()

    def end_work(self, lead: TermState, work: Work, failure: str) -> None:
        """A failure stops the term, so that another member leads."""
        lead.work.remove(work)
        if self._last is not None and self._last.token == lead.token:
            if failure:
                self._last.stop_reason = self._last.stop_reason or failure
            self._confirm_if_stopped()

    def answer_deadline(self, lead: TermState) -> float:
        """Return the time until which a leader's function may wait for an answer from the daemon.

        That is normally the end of the term. If the function was asked to stop, the process would exit right at that
        end, so the deadline is earlier by the safety margin.
        """
        return lead.until - self._margin_s if lead.stop_reason else lead.until

    def enforce_deadlines(self, now: float) -> float:
        """Exit the process if a leader's function still runs after its term. Return the time of the next check.

        The exit is necessary because another member is about to become the leader.
        """
        self._earlier = [each for each in self._earlier if each.work]
        at = inf
        for each in self._earlier if self._last is None else (*self._earlier, self._last):
            if now < each.until:
                at = min(at, each.until)
            elif any(work.exits for work in each.work):
                if each.exit_at == inf:
                    # Work that was asked to end has had its time.
                    each.exit_at = now if each.stop_reason else now + self._margin_s
                if now >= each.exit_at:
                    self._exit()
                at = min(at, each.exit_at)
        return at

    def _confirm_if_stopped(self) -> None:
        last = self._last
        if last is not None and last.stop_reason and not last.work:
            self._confirm(last.token, last.stop_reason)

    def _exit(self) -> None:
        text = (
            f"quaestor: the work of the leader of {self._group} did not end with its term, and another member may lead "
            f"now: this process exits with code {OVERRUN_EXIT_CODE}\n"
        )
        poller = select.poll()
        poller.register(_STDERR_FD, select.POLLOUT)
        # Nothing may keep the process from ending: no missing stderr, and no full pipe.
        with suppress(OSError):
            if any(event == select.POLLOUT for _, event in poller.poll(_STDERR_TIMEOUT_MS)):
                os.write(_STDERR_FD, text.encode())
        os._exit(OVERRUN_EXIT_CODE)
