"""Calls on a user's paths and names, with a limit on the wait for them.

A dead file server or name service blocks its callers for hours, and no signal interrupts them. So a process that serves
many agents makes each such call on another thread. If the call is late, the caller gets an `UnresponsiveError` and goes
on. The call goes on, too, and until it returns, further calls on its subject and below it fail at once.

Calls on the root file system are made directly. Nothing works without that one, and on a busy machine each change of
threads costs milliseconds.
"""

from __future__ import annotations

import contextlib
import errno
import os
import threading
import time
from collections import deque
from collections.abc import Callable
from pathlib import Path
from queue import SimpleQueue
from typing import Any, Final, Generic, TypeVar, cast

from quaestor_actors.errors import OperationError
from quaestor_actors.util.mounts import is_on_root_disk, is_remote, remote_mounts

PATIENCE_S: Final = 1.0
"""How long a caller waits. Each timeout of the last `_RECENT_S` halves it, down to `_LEAST_SHARE` of it."""
_RECENT_S: Final = 10.0
_LEAST_SHARE: Final = 0.02
_SLOW_SHARE: Final = 0.1
"""A call to a file server that takes this share of the patience counts as a timeout, too."""
_LAST_CHANCE_S: Final = 0.005
"""For a thread that sleeps only because the caller had the interpreter's lock."""
KEPT_S: Final = 30.0
"""How long the outcome of a late call waits for the next equal call. So a slow file system still works."""
_REVIEW_S: Final = 1.0
NO_ANSWER: Final = "it does not answer"
_SERVER_IS_GONE: Final = frozenset(
    {errno.ENOTCONN, errno.ECONNABORTED, errno.ESTALE, errno.EHOSTDOWN, errno.ETIMEDOUT, errno.EIO}
)
"""The errors of FUSE after its server has crashed, of SMB, and of soft or stale NFS mounts."""

Result = TypeVar("Result")
Subject = str | os.PathLike[str]
"""The one path that a call touches, or words such as `the name service for db1`."""


class UnresponsiveError(OperationError, OSError):
    """A file system or a name service has not answered in time. Callers that survive an OSError survive this, too."""

    def __init__(self, subject: Subject) -> None:
        """Take the path or the words that name it."""
        OSError.__init__(self, errno.ETIMEDOUT, NO_ANSWER, os.fspath(subject))

    def __str__(self) -> str:
        """Return the message."""
        return f"{self.filename} does not answer"

    def __reduce__(self) -> tuple[type[UnresponsiveError], tuple[str]]:
        """Cross process borders with the subject."""
        return type(self), (self.filename,)


class Call(Generic[Result]):
    """A function that runs on another thread from now on."""

    def __init__(self, function: Callable[..., Result], *arguments: Any) -> None:
        """Begin the call. Without a thread to be had, it is complete when this returns."""
        self.request = (function, arguments)
        self.thread_id: int | None = None
        """The kernel's; None: the call has not begun."""
        self.ended_at: float | None = None
        self._value: Result | None = None
        self._error: BaseException | None = None
        self._on_end: list[Callable[[], object]] = []
        self._running = threading.Lock()
        self._running.acquire()
        _threads.give(self)

    def wait(self, timeout_s: float) -> bool:
        """Return whether the call ends within a time."""
        return self.ended_at is not None or self._running.acquire(timeout=timeout_s)

    def result(self) -> Result:
        """Return what the ended function has returned, or raise what it has raised."""
        if self._error is not None:
            raise self._error
        return cast("Result", self._value)

    def on_end(self, act: Callable[[], object]) -> None:
        """Have the call's thread act when the call has ended; act now if it has."""
        with _threads.lock:
            if self.ended_at is None:
                self._on_end.append(act)
                return
        act()

    def abandon(self, release: Callable[[Result], object]) -> None:
        """Have a function release the result, which nobody will take."""

        def act() -> None:
            # Nobody is left to hear that the call, or the release, has failed.
            with contextlib.suppress(Exception):
                release(self.result())

        self.on_end(act)

    def is_blocked(self) -> bool:
        """Return whether its thread waits for something other than a CPU."""
        if self.thread_id is None:
            return False
        try:
            with open(f"/proc/self/task/{self.thread_id}/stat", "rb") as file:  # noqa: PTH123 - a text
                return file.read().rpartition(b")")[2].split()[0] != b"R"
        except OSError:
            return True

    def perform(self, before_end: Callable[[], object]) -> None:
        """Run the function on the present thread."""
        self.thread_id = threading.get_native_id()
        function, arguments = self.request
        try:
            self._value = function(*arguments)
        except BaseException as error:  # noqa: BLE001 - `result` raises it
            self._error = error
        with _threads.lock:
            self.ended_at = time.monotonic()
        for act in self._on_end:
            act()
        before_end()
        self._running.release()


class _Threads:
    """The threads of this process. None ends: a member may have asked for a signal at the end of its parent thread."""

    def __init__(self) -> None:
        self.lock = threading.Lock()
        self.own: set[int] = set()
        self._idle: list[SimpleQueue[Call[Any]]] = []

    def give(self, call: Call[Any]) -> None:
        try:
            calls = self._idle.pop()
        except IndexError:
            calls = SimpleQueue()
            try:
                threading.Thread(target=self._serve, args=(calls,), name="bounded", daemon=True).start()
            except RuntimeError:
                # A limit on processes is reached. To wait without a limit is better than to do nothing.
                call.perform(lambda: None)
                return
        calls.put(call)

    def _serve(self, calls: SimpleQueue[Call[Any]]) -> None:
        self.own.add(threading.get_ident())
        while True:
            calls.get().perform(lambda: self._idle.append(calls))


class _Late:
    """A call for which its caller has stopped waiting."""

    def __init__(self, subject: str, call: Call[Any], *, is_read: bool, blocks_others: bool = True) -> None:
        self.subject = subject
        self.call = call
        self.is_read = is_read
        self._blocks_others = blocks_others
        self._since = time.monotonic()
        self._retry_at = self._since + KEPT_S
        self._mounts = remote_mounts()

    def blocks(self, subject: str, request: object) -> bool:
        is_below = subject == self.subject or subject.startswith(f"{self.subject.rstrip('/')}/")
        return self.call.ended_at is None and is_below and (self._blocks_others or self.call.request == request)

    def is_outdated(self, mounts: frozenset[str], now: float) -> bool:
        """Return whether its outcome is old, or it may wait for ever, for a file system that was unmounted."""
        ended_at = self.call.ended_at
        return not self._mounts <= mounts if ended_at is None else now >= ended_at + KEPT_S

    def retry(self, now: float) -> None:
        """Read again after doubling pauses, as a link may lead elsewhere by now. Two writes must not overlap."""
        if self.is_read and self.call.ended_at is None and now >= self._retry_at:
            function, arguments = self.call.request
            self.call, self._retry_at = Call(function, *arguments), 2 * now - self._since


class _Calls:
    """What this process knows about late calls. Any thread may use it."""

    def __init__(self) -> None:
        self.longest_s = PATIENCE_S
        self._lock = threading.Lock()
        self._late: list[_Late] = []
        self._timeouts: deque[float] = deque(maxlen=8)
        self._review_at = 0.0

    def read(self, subject: str, function: Callable[..., Result], arguments: tuple[Any, ...]) -> Result:
        answered, is_blocked = self._find(subject, (function, arguments))
        if not is_blocked:
            call = Call(function, *arguments)
            if self._wait(subject, call, is_patient=answered is None):
                self._forget(subject, call.request)
                return call.result()
            # A subject that is only slow must get to the other calls, too.
            self._add(_Late(subject, call, is_read=True, blocks_others=answered is None))
            if answered is None:
                self._check_parents(subject)
        if answered is None:
            raise UnresponsiveError(subject)
        return cast("Result", answered.result())

    def write(
        self,
        subject: str,
        function: Callable[..., Result],
        arguments: tuple[Any, ...],
        release: Callable[[Result], object] | None,
    ) -> Result:
        answered, is_blocked = self._find(subject, (function, arguments))
        if not is_blocked:
            # After another write, an earlier outcome says nothing about the subject.
            self._forget(subject)
            if answered is not None and release is None:
                return cast("Result", answered.result())
            call = Call(function, *arguments)
            if self._wait(subject, call, is_patient=True):
                return call.result()
            if release is not None:
                call.abandon(release)
            self._add(_Late(subject, call, is_read=False))
            self._check_parents(subject)
        raise UnresponsiveError(subject)

    def _find(self, subject: str, request: object) -> tuple[Call[Any] | None, bool]:
        """Return the last equal call that has ended late, and whether a new call must fail."""
        if not self._late:
            return None, False
        with self._lock:
            self._review()
            # In this order: a call that ends in between is found, and not made twice.
            is_blocked = any(each.blocks(subject, request) for each in self._late)
            equal = (each.call for each in reversed(self._late) if each.subject == subject)
            return next((each for each in equal if each.ended_at and each.request == request), None), is_blocked

    def _review(self) -> None:
        if (now := time.monotonic()) >= self._review_at:
            self._review_at, mounts = now + _REVIEW_S, remote_mounts()
            self._late = [each for each in self._late if not each.is_outdated(mounts, now)]
            for each in self._late:
                each.retry(now)

    def has_late_calls(self) -> bool:
        return any(each.call.ended_at is None for each in self._late)

    def patience_s(self) -> float:
        recent = sum(at > time.monotonic() - _RECENT_S for at in tuple(self._timeouts)) if self._timeouts else 0
        return self.longest_s * max(_LEAST_SHARE, 0.5**recent)

    def _wait(self, subject: str, call: Call[Any], *, is_patient: bool) -> bool:
        """Return whether a call ends in time. Time in which it works, or waits for a CPU, is no reason to give up."""
        least_s = self.longest_s * _LEAST_SHARE
        patience_s = self.patience_s() if is_patient else least_s
        slow_s = min(patience_s, self.longest_s * _SLOW_SHARE)
        if call.wait(slow_s):
            return True
        # A server that answers each call just in time would take all of the caller's time, too.
        is_slow = slow_s < patience_s and call.is_blocked() and subject.startswith("/") and is_remote(Path(subject))
        has_ended = call.wait(patience_s - slow_s)
        while not has_ended and not call.is_blocked():
            has_ended = call.wait(least_s)
        has_ended = has_ended or call.wait(_LAST_CHANCE_S)
        if is_slow or (is_patient and not has_ended):
            self._timeouts.append(time.monotonic())
        return has_ended

    def _add(self, late: _Late) -> None:
        with self._lock:
            self._late.append(late)

    def _forget(self, subject: str, request: object = None) -> None:
        """Forget the calls of a subject that are equal to a request; without one, its writes."""
        if self._late:
            with self._lock:
                self._late = [
                    each
                    for each in self._late
                    if each.subject != subject or (each.is_read if request is None else each.call.request != request)
                ]

    def _check_parents(self, subject: str) -> None:
        """Find the highest directory above a path that does not answer: a thousand other paths may be below it."""
        for parent in map(str, reversed(Path(subject).parents) if subject.startswith("/") else ()):
            if not is_on_root_disk(parent) and not self._wait(
                parent, call := Call(ask_server, parent), is_patient=True
            ):
                self._add(_Late(parent, call, is_read=True))
                return


def ask_server(path: str) -> None:
    """Wait for the file system of a path. Unlike stat(2), this is never answered from the kernel's cache.

    Raises:
        UnresponsiveError: its server is gone. To `glob` and `os.path`, the path then looks missing.
    """
    try:
        os.statvfs(path)
    except OSError as error:
        if error.errno in _SERVER_IS_GONE:
            raise UnresponsiveError(path) from error
    except ValueError:
        # A NUL, which no path has.
        return


def read(subject: Subject, function: Callable[..., Result], *arguments: Any) -> Result:
    """Return the result of a function that changes nothing.

    While its subject is slow, that is the result of an equal call within the last `KEPT_S`.

    Raises:
        UnresponsiveError: there is no result yet.
    """
    if _is_direct(os.fspath(subject)):
        return function(*arguments)
    return _calls.read(os.fspath(subject), function, arguments)


def write(
    subject: Subject,
    function: Callable[..., Result],
    *arguments: Any,
    release: Callable[[Result], object] | None = None,
) -> Result:
    """Return the result of a function that changes something. The next equal call gets the result of a late one.

    Args:
        subject: what the function touches.
        function: the function.
        arguments: its arguments.
        release: gets the result of a late call instead, such as a descriptor to close.

    Raises:
        UnresponsiveError: the call is late, and may still take effect; or it was not made.
    """
    if _is_direct(os.fspath(subject)):
        return function(*arguments)
    return _calls.write(os.fspath(subject), function, arguments, release)


def _is_direct(subject: str) -> bool:
    return threading.get_ident() in _threads.own or is_on_root_disk(subject)


def patience_s() -> float:
    """Return how long to wait for a `Call` at present."""
    return _calls.patience_s()


def has_late_calls() -> bool:
    """Return whether a `read` or `write` still blocks a thread of this process."""
    return _calls.has_late_calls()


def set_patience(seconds: float) -> None:
    """Wait for longer in this process, on which no agent depends."""
    _calls.longest_s = seconds


def _begin_anew() -> None:
    """A forked process has none of the threads."""
    global _threads, _calls
    _threads, _calls = _Threads(), _Calls()


_threads, _calls = _Threads(), _Calls()
os.register_at_fork(after_in_child=_begin_anew)
