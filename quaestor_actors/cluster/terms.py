"""The terms in which this process leads, and the functions of the user that run in them."""

from __future__ import annotations

import os
import select
import time
from collections.abc import Callable
from contextlib import suppress
from math import inf
from typing import NamedTuple

OVERRUN_CODE = 75
"""The exit code of a process whose work has outlived its term: EX_TEMPFAIL of sysexits.h."""

_STDERR = 2
_STDERR_WAIT_MS = 200


def boot_clock() -> float:
    """Return the seconds since the machine was booted. This clock also runs while the machine sleeps."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


class Work(NamedTuple):
    """A function of the user that runs in a term."""

    worker: int
    """The thread or task that runs it."""
    exits: bool
    """Whether the process ends if the function outlives the term."""


def failure_of(error: BaseException) -> str:
    """Return the reason for the end of a term whose work has ended with an error, for people."""
    return (
        f"its work has failed: {type(error).__name__}" if isinstance(error, Exception) else "its work was interrupted"
    )


class Lead:
    """A term in which this process leads."""

    __slots__ = ("exit_at", "stop_why", "token", "until", "works")

    def __init__(self, token: int, until: float) -> None:
        """Begin the term."""
        self.token = token
        self.until = until
        """It is over then, unless the daemon has given more time."""
        self.stop_why = ""
        """The reason why its work is to end; empty: it goes on."""
        self.works: list[Work] = []
        self.exit_at = inf
        """When the process ends, if work still runs."""

    def holds(self) -> bool:
        """Return whether the term goes on, at this moment."""
        return not self.stop_why and boot_clock() < self.until


class Terms:
    """All terms of this process. The caller holds the lock of the membership, except for `lead`."""

    def __init__(self, group: str, *, margin_s: float, confirm: Callable[[int, str], None]) -> None:
        """Begin without a term.

        Args:
            group: its name, for the message of a process that ends.
            margin_s: how long before another member may lead a term is over.
            confirm: tells the daemon that the work of a term has ended, with the token and the reason.
        """
        self.count = 0
        """How often this process has begun to lead."""
        self._group = group
        self._margin_s = margin_s
        self._confirm = confirm
        self._last: Lead | None = None
        """The present term, or the last one."""
        self._former: list[Lead] = []
        """Terms before it, whose work still runs."""

    @property
    def lead(self) -> Lead | None:
        """The present term; None: this process does not lead."""
        last = self._last
        return last if last is not None and last.holds() else None

    @property
    def token(self) -> int:
        """The token of the present term, or of the last one; 0: there was none."""
        return 0 if self._last is None else self._last.token

    @property
    def stop_why(self) -> str:
        """The reason why the present or last term was to end; empty: it was not."""
        return "" if self._last is None else self._last.stop_why

    @property
    def is_working(self) -> bool:
        """Whether work runs in a term whose time is not over."""
        return self._last is not None and bool(self._last.works) and boot_clock() < self._last.until

    def lead_of(self, worker: int) -> Lead | None:
        """Return the term whose time is not over, and whose work a thread or task runs."""
        last = self._last
        if last is None or boot_clock() >= last.until or all(work.worker != worker for work in last.works):
            return None
        return last

    def runs_work(self, worker: int) -> bool:
        """Return whether a thread or task runs work."""
        terms = self._former if self._last is None else (*self._former, self._last)
        return any(work.worker == worker for term in terms for work in term.works)

    def set(self, token: int | None, until: float) -> None:
        """Take what the daemon says: this process leads in a term until a time, or does not lead."""
        last = self._last
        if last is not None and last.token == token:
            if boot_clock() < last.until:
                last.until = until
            else:
                # Only the certainty was lost for a while, and no other member has led. Work that still runs is in its
                # term again, and the reason to stop remains.
                resumed = Lead(last.token, until)
                resumed.works, resumed.stop_why = last.works, last.stop_why
                self._last = resumed
                self.count += 1
            # The daemon may have ended before it knew.
            self._confirm_if_stopped()
            return
        if last is not None:
            last.until = min(last.until, boot_clock())
        if token is not None:
            if last is not None and last.works:
                self._former.append(last)
            self._last = Lead(token, until)
            self.count += 1

    def stop(self, why: str, *, token: int | None = None) -> None:
        """Have the work of the present term end: of the one with a token, or of any."""
        if self._last is not None and token in {None, self._last.token}:
            self._last.stop_why = self._last.stop_why or why
            self._confirm_if_stopped()

    def end_work(self, lead: Lead, work: Work, failure: str) -> None:
        """Note that a function has ended. After a failure, another member is to lead."""
        lead.works.remove(work)
        if self._last is not None and self._last.token == lead.token:
            if failure:
                self._last.stop_why = self._last.stop_why or failure
            self._confirm_if_stopped()

    def find_answer_deadline(self, lead: Lead) -> float:
        """Return until when the work of a term may wait for the daemon. If asked to end, it has no time afterwards."""
        return lead.until - self._margin_s if lead.stop_why else lead.until

    def look(self, now: float) -> float:
        """Notice the ends of terms, and return when the next look is due.

        If work does not end soon after its term, the process ends: another member is about to lead.
        """
        self._former = [each for each in self._former if each.works]
        at = inf
        for each in self._former if self._last is None else (*self._former, self._last):
            if now < each.until:
                at = min(at, each.until)
            elif any(work.exits for work in each.works):
                if each.exit_at == inf:
                    # Work that was asked to end has had its time.
                    each.exit_at = now if each.stop_why else now + self._margin_s
                if now >= each.exit_at:
                    self._exit()
                at = min(at, each.exit_at)
        return at

    def _confirm_if_stopped(self) -> None:
        last = self._last
        if last is not None and last.stop_why and not last.works:
            self._confirm(last.token, last.stop_why)

    def _exit(self) -> None:
        text = (
            f"quaestor: the work of the leader of {self._group} did not end with its term, and another member may lead "
            f"now: this process exits with code {OVERRUN_CODE}\n"
        )
        poller = select.poll()
        poller.register(_STDERR, select.POLLOUT)
        # Nothing may keep the process from ending: no missing stderr, and no full pipe.
        with suppress(OSError):
            if any(event == select.POLLOUT for _, event in poller.poll(_STDERR_WAIT_MS)):
                os.write(_STDERR, text.encode())
        os._exit(OVERRUN_CODE)
