"""Runs file system and name service calls with a timeout, so that a dead server cannot block.

A dead file server or name service blocks its callers for hours, and no signal interrupts them. So a process that serves
many agents makes each such call on another thread. After the timeout, the caller gets an `UnresponsiveError` and
continues. The call itself keeps running. Until it returns, further calls for the same service, or for the same path or
one below it, fail at once.

Calls on the root file system are made directly, without a timeout. Nothing works without that file system anyway, and
on a busy machine each switch of threads costs milliseconds.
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
from quaestor_actors.util.mounts import is_on_root_disk, is_remote, list_remote_mount_ids
from quaestor_actors.util.process_stat import read_stat

CALL_TIMEOUT_S: Final = 1.0
"""Each timeout in the last `_RECENT_S` halves it, down to its `_LEAST_FRACTION`."""
_RECENT_S: Final = 10.0
_LEAST_FRACTION: Final = 0.02
_SLOW_FRACTION: Final = 0.1
"""A call to a file server that takes so much of the timeout shortens later ones, like a call that has timed out."""
_GIL_WAIT_S: Final = 0.005
"""Extra time for a thread that may only be waiting for the GIL."""
LATE_RESULT_S: Final = 30.0
"""So long the result of a late call is kept for a repeat of the same call. This makes slow file systems usable."""
_CLEANUP_INTERVAL_S: Final = 1.0
NO_ANSWER_MESSAGE: Final = "it does not answer"
_SERVER_GONE: Final = frozenset(
    {errno.ENOTCONN, errno.ECONNABORTED, errno.ESTALE, errno.EHOSTDOWN, errno.ETIMEDOUT, errno.EIO}
)
"""They come from FUSE after its server has crashed, from SMB, and from soft or stale NFS mounts."""

ResultT = TypeVar("ResultT")
Subject = str | os.PathLike[str]
"""The path that a call accesses, or a description such as `the name service for db1`."""


class UnresponsiveError(OperationError, OSError):
    """It is an OSError, so callers that survive an OSError survive this, too."""

    def __init__(self, subject: Subject) -> None:
        OSError.__init__(self, errno.ETIMEDOUT, NO_ANSWER_MESSAGE, os.fspath(subject))

    def __str__(self) -> str:
        return f"{self.filename} does not answer"

    def __reduce__(self) -> tuple[type[UnresponsiveError], tuple[str]]:
        return type(self), (self.filename,)


class BackgroundCall(Generic[ResultT]):
    """A call on a worker thread, which starts when this object is created."""

    def __init__(self, function: Callable[..., ResultT], *arguments: Any) -> None:
        """If no thread can be started, the function runs on the caller's thread instead, before this returns."""
        self.request = (function, arguments)
        self.thread_id: int | None = None
        """The kernel's id, once the call has begun."""
        self.ended_at: float | None = None
        self._value: ResultT | None = None
        self._error: BaseException | None = None
        self._callbacks: list[Callable[[], object]] = []
        self._running = threading.Lock()
        self._running.acquire()
        _pool.submit(self)

    def wait(self, timeout_s: float) -> bool:
        """Wait for the call to end, and return whether it did within the timeout."""
        return self.ended_at is not None or self._running.acquire(timeout=timeout_s)

    def get_result(self) -> ResultT:
        """Return the result of the finished call, or raise its exception."""
        if self._error is not None:
            raise self._error
        return cast("ResultT", self._value)

    def add_done_callback(self, callback: Callable[[], object]) -> None:
        """Run a callback on the call's thread when the call ends, or now if it has ended."""
        with _pool.lock:
            if self.ended_at is None:
                self._callbacks.append(callback)
                return
        callback()

    def abandon(self, release: Callable[[ResultT], object]) -> None:
        """Stop waiting for the call, and pass its eventual result to the cleanup function `release`."""

        def release_result() -> None:
            # Nobody is left to be told that the call, or the release, has failed.
            with contextlib.suppress(Exception):
                release(self.get_result())

        self.add_done_callback(release_result)

    def is_blocked(self) -> bool:
        """Return whether the call's thread is blocked, and not just waiting for a CPU."""
        if self.thread_id is None:
            return False
        with contextlib.suppress(OSError):
            return (stat := read_stat(f"self/task/{self.thread_id}")) is None or stat.state != "R"
        return True

    def run(self, before_end: Callable[[], object]) -> None:
        self.thread_id = threading.get_native_id()
        function, arguments = self.request
        try:
            self._value = function(*arguments)
        except BaseException as error:  # noqa: BLE001 - `get_result` raises it
            self._error = error
        with _pool.lock:
            self.ended_at = time.monotonic()
        for callback in self._callbacks:
            callback()
        before_end()
        self._running.release()


class _WorkerPool:
    """Its threads never exit.

    They also start members, and a member that has set a parent-death signal (PR_SET_PDEATHSIG) would get that signal
    when the thread that started it exits.
    """

    def __init__(self) -> None:
        self.lock = threading.Lock()
        self.thread_ids: set[int] = set()
        self._idle_queues: list[SimpleQueue[BackgroundCall[Any]]] = []

    def submit(self, call: BackgroundCall[Any]) -> None:
        try:
            calls = self._idle_queues.pop()
        except IndexError:
            calls = SimpleQueue()
            try:
                threading.Thread(target=self._run_worker, args=(calls,), name="bounded", daemon=True).start()
            except RuntimeError:
                # A limit on processes is reached. To wait without a limit is better than to do nothing.
                call.run(lambda: None)
                return
        calls.put(call)

    def _run_worker(self, calls: SimpleQueue[BackgroundCall[Any]]) -> None:
        self.thread_ids.add(threading.get_ident())
        while True:
            calls.get().run(lambda: self._idle_queues.append(calls))


class _LateCall:
    def __init__(self, subject: str, call: BackgroundCall[Any], *, is_read: bool, blocks_others: bool = True) -> None:
        self.subject = subject
        self.call = call
        self.is_read = is_read
        self._blocks_others = blocks_others
        self._timed_out_at = time.monotonic()
        self._retry_at = self._timed_out_at + LATE_RESULT_S
        self._mounts = list_remote_mount_ids()

    def blocks(self, subject: str, request: object) -> bool:
        is_below = subject == self.subject or subject.startswith(f"{self.subject.rstrip('/')}/")
        return self.call.ended_at is None and is_below and (self._blocks_others or self.call.request == request)

    def is_outdated(self, mounts: frozenset[str], now: float) -> bool:
        """Return True if its result is too old, or if it hangs and may never end, because a mount has gone since."""
        ended_at = self.call.ended_at
        return not self._mounts <= mounts if ended_at is None else now >= ended_at + LATE_RESULT_S

    def retry(self, now: float) -> None:
        """Start a read again if it still hangs and its retry delay has passed. The delay doubles each time.

        A retry may succeed because a symlink in the path may lead elsewhere by now. A write is never repeated, because
        writes must not overlap.
        """
        if self.is_read and self.call.ended_at is None and now >= self._retry_at:
            function, arguments = self.call.request
            self.call, self._retry_at = BackgroundCall(function, *arguments), 2 * now - self._timed_out_at


class _Timeouts:
    """Runs calls with a timeout, and tracks those of this process that have timed out.

    Any thread may use it.
    """

    def __init__(self) -> None:
        self.max_timeout_s = CALL_TIMEOUT_S
        self._lock = threading.Lock()
        self._late: list[_LateCall] = []
        self._timeouts_at: deque[float] = deque(maxlen=8)
        self._next_cleanup_at = 0.0

    def read(self, subject: str, function: Callable[..., ResultT], arguments: tuple[Any, ...]) -> ResultT:
        answered, is_blocked = self._find_late(subject, (function, arguments))
        if not is_blocked:
            call = BackgroundCall(function, *arguments)
            if self._wait(subject, call, is_patient=answered is None):
                self._forget(subject, call.request)
                return call.get_result()
            # A subject that is only slow must get to the other calls, too.
            self._add(_LateCall(subject, call, is_read=True, blocks_others=answered is None))
            if answered is None:
                self._check_parents(subject)
        if answered is None:
            raise UnresponsiveError(subject)
        return cast("ResultT", answered.get_result())

    def write(
        self,
        subject: str,
        function: Callable[..., ResultT],
        arguments: tuple[Any, ...],
        release: Callable[[ResultT], object] | None,
    ) -> ResultT:
        answered, is_blocked = self._find_late(subject, (function, arguments))
        if not is_blocked:
            # After another write, an earlier outcome says nothing about the subject.
            self._forget(subject)
            if answered is not None and release is None:
                return cast("ResultT", answered.get_result())
            call = BackgroundCall(function, *arguments)
            if self._wait(subject, call, is_patient=True):
                return call.get_result()
            if release is not None:
                call.abandon(release)
            self._add(_LateCall(subject, call, is_read=False))
            self._check_parents(subject)
        raise UnresponsiveError(subject)

    def _find_late(self, subject: str, request: object) -> tuple[BackgroundCall[Any] | None, bool]:
        """Return the last identical call that has ended late, and whether an earlier call blocks this one."""
        if not self._late:
            return None, False
        with self._lock:
            self._clean_up()
            # In this order: a call that ends in between is found, and not made twice.
            is_blocked = any(each.blocks(subject, request) for each in self._late)
            equal = (each.call for each in reversed(self._late) if each.subject == subject)
            answered = next((each for each in equal if each.ended_at and each.request == request), None)
            return answered, is_blocked

    def _clean_up(self) -> None:
        if (now := time.monotonic()) >= self._next_cleanup_at:
            self._next_cleanup_at, mounts = now + _CLEANUP_INTERVAL_S, list_remote_mount_ids()
            self._late = [each for each in self._late if not each.is_outdated(mounts, now)]
            for each in self._late:
                each.retry(now)

    def has_hanging_calls(self) -> bool:
        return any(each.call.ended_at is None for each in self._late)

    def current_timeout_s(self) -> float:
        recent = sum(at > time.monotonic() - _RECENT_S for at in tuple(self._timeouts_at))
        return self.max_timeout_s * max(_LEAST_FRACTION, 0.5**recent)

    def _wait(self, subject: str, call: BackgroundCall[Any], *, is_patient: bool) -> bool:
        """Wait for a background call, and return whether it has ended in time.

        The wait continues beyond the timeout as long as the call's thread is running or waiting for a CPU, rather than
        blocked.
        """
        least_s = self.max_timeout_s * _LEAST_FRACTION
        timeout_s = self.current_timeout_s() if is_patient else least_s
        slow_s = min(timeout_s, self.max_timeout_s * _SLOW_FRACTION)
        if call.wait(slow_s):
            return True
        # A server that answers each call just in time would take all of the caller's time, too.
        is_slow = slow_s < timeout_s and call.is_blocked() and subject.startswith("/") and is_remote(Path(subject))
        has_ended = call.wait(timeout_s - slow_s)
        while not has_ended and not call.is_blocked():
            has_ended = call.wait(least_s)
        has_ended = has_ended or call.wait(_GIL_WAIT_S)
        if is_slow or (is_patient and not has_ended):
            self._timeouts_at.append(time.monotonic())
        return has_ended

    def _add(self, late: _LateCall) -> None:
        with self._lock:
            self._late.append(late)

    def _forget(self, subject: str, request: object = None) -> None:
        """Drop a subject's late calls with this request, or without one all its writes."""
        if self._late:
            with self._lock:
                self._late = [
                    each
                    for each in self._late
                    if each.subject != subject or (each.is_read if request is None else each.call.request != request)
                ]

    def _check_parents(self, subject: str) -> None:
        """Find the highest directory above a path that does not answer, and record it as hanging.

        A thousand other paths may be below it.
        """
        for parent in map(str, reversed(Path(subject).parents) if subject.startswith("/") else ()):
            if not is_on_root_disk(parent) and not self._wait(
                parent, call := BackgroundCall(await_answer, parent), is_patient=True
            ):
                self._add(_LateCall(parent, call, is_read=True))
                return


def await_answer(path: str) -> None:
    """Query the file system of a path, and block until it answers.

    It uses statvfs, which unlike stat(2) is never answered from the kernel's cache.

    Raises:
        UnresponsiveError: its server is gone. To `glob` and `os.path`, the path then looks missing.
    """
    try:
        os.statvfs(path)
    except OSError as error:
        if error.errno in _SERVER_GONE:
            raise UnresponsiveError(path) from error
    except ValueError:
        # A NUL, which no path has.
        return


def read_with_timeout(subject: Subject, function: Callable[..., ResultT], *arguments: Any) -> ResultT:
    """Call a function that changes nothing, with a timeout, and return its result.

    If the call times out, but an identical call has finished late within `LATE_RESULT_S`, that call's
    result is returned instead.

    Raises:
        UnresponsiveError: there is no result yet.
    """
    if _needs_no_timeout(os.fspath(subject)):
        return function(*arguments)
    return _timeouts.read(os.fspath(subject), function, arguments)


def write_with_timeout(
    subject: Subject,
    function: Callable[..., ResultT],
    *arguments: Any,
    release: Callable[[ResultT], object] | None = None,
) -> ResultT:
    """Call a function that changes something, with a timeout, and return its result.

    If the function finishes only after the timeout, the next identical call returns that result instead of running it
    again.

    `release` gets the result of a late call instead, such as a descriptor to close.

    Raises:
        UnresponsiveError: the call is late, and may still take effect; or it was not made.
    """
    if _needs_no_timeout(os.fspath(subject)):
        return function(*arguments)
    return _timeouts.write(os.fspath(subject), function, arguments, release)


def _needs_no_timeout(subject: str) -> bool:
    return threading.get_ident() in _pool.thread_ids or is_on_root_disk(subject)


def current_timeout_s() -> float:
    """Return that for a `BackgroundCall`."""
    return _timeouts.current_timeout_s()


def has_hanging_calls() -> bool:
    return _timeouts.has_hanging_calls()


def set_max_timeout(seconds: float) -> None:
    """Use a longer timeout only in a process that can afford to wait, because no agent depends on it."""
    _timeouts.max_timeout_s = seconds


def _reset_after_fork() -> None:
    """A forked child inherits no threads."""
    global _pool, _timeouts
    _pool, _timeouts = _WorkerPool(), _Timeouts()


_pool, _timeouts = _WorkerPool(), _Timeouts()
os.register_at_fork(after_in_child=_reset_after_fork)
