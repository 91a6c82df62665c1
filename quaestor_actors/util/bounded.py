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
"""The seconds for which a caller waits for a file system or a name service.

Each timeout in the last `_RECENT_TIMEOUTS_WINDOW_S` halves the wait, down to a minimum.
"""
_RECENT_TIMEOUTS_WINDOW_S: Final = 10.0
_MIN_FRACTION_OF_FULL_TIMEOUT: Final = 0.02
_SLOW_CALL_THRESHOLD_FRACTION: Final = 0.1
"""The fraction of the timeout after which a call to a file server counts as slow.

A slow call shortens later timeouts, like one that has timed out.
"""
_EXTRA_WAIT_FOR_GIL_S: Final = 0.005
"""The extra seconds to wait for a worker thread that may only be waiting for the GIL."""
TIMED_OUT_CALL_RESULT_TTL_S: Final = 30.0
"""The seconds for which the result of a timed-out call is kept for a repeat of the same call.

This makes slow file systems usable.
"""
_TIMED_OUT_CALL_CLEANUP_INTERVAL_S: Final = 1.0
NO_ANSWER_MESSAGE: Final = "it does not answer"
_FILE_SERVER_GONE_ERRNOS: Final = frozenset(
    {errno.ENOTCONN, errno.ECONNABORTED, errno.ESTALE, errno.EHOSTDOWN, errno.ETIMEDOUT, errno.EIO}
)
"""The error numbers that mean that the server of a mounted file system is gone.

They come from FUSE after its server has crashed, from SMB, and from soft or stale NFS mounts.
"""

ResultT = TypeVar("ResultT")
AccessedPathOrService = str | os.PathLike[str]
"""The path that a call accesses, or a description such as `the name service for db1`."""


class UnresponsiveError(OperationError, OSError):
    """The error for a file system or a name service that has not answered in time.

    It is an OSError, so callers that survive an OSError survive this, too.
    """

    def __init__(self, subject: AccessedPathOrService) -> None:
        """Store the path, or the description of the service, that does not answer."""
        OSError.__init__(self, errno.ETIMEDOUT, NO_ANSWER_MESSAGE, os.fspath(subject))

    def __str__(self) -> str:
        """Return the message that says which path or service does not answer."""
        return f"{self.filename} does not answer"

    def __reduce__(self) -> tuple[type[UnresponsiveError], tuple[str]]:
        """Pickle the error by the path or the service that it names."""
        return type(self), (self.filename,)


class BackgroundCall(Generic[ResultT]):
    """A function call that runs on a worker thread, and starts when this object is created."""

    def __init__(self, function: Callable[..., ResultT], *arguments: Any) -> None:
        """Start the function on a worker thread.

        If no thread can be started, the function runs on the caller's thread instead, before this returns.
        """
        self.function_and_arguments = (function, arguments)
        self.thread_id: int | None = None
        """The kernel's id of the thread that runs the call, or None if the call has not begun."""
        self.ended_at: float | None = None
        self._value: ResultT | None = None
        self._raised_exception: BaseException | None = None
        self._done_callbacks: list[Callable[[], object]] = []
        self._lock_held_until_done = threading.Lock()
        self._lock_held_until_done.acquire()
        _worker_pool.submit(self)

    def wait(self, timeout_s: float) -> bool:
        """Wait for the call to end, and return whether it did within the timeout."""
        return self.ended_at is not None or self._lock_held_until_done.acquire(timeout=timeout_s)

    def get_result(self) -> ResultT:
        """Return the result of the finished call, or raise its exception."""
        if self._raised_exception is not None:
            raise self._raised_exception
        return cast("ResultT", self._value)

    def add_done_callback(self, callback: Callable[[], object]) -> None:
        """Run a callback on the call's thread when the call ends, or now if it has ended."""
        with _worker_pool.lock:
            if self.ended_at is None:
                self._done_callbacks.append(callback)
                return
        callback()

    def abandon_and_clean_up_result(self, release: Callable[[ResultT], object]) -> None:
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

    def run_on_current_thread(self, before_end: Callable[[], object]) -> None:
        """Run the function on the current thread."""
        self.thread_id = threading.get_native_id()
        function, arguments = self.function_and_arguments
        try:
            self._value = function(*arguments)
        except BaseException as error:  # noqa: BLE001 - `result` raises it
            self._raised_exception = error
        with _worker_pool.lock:
            self.ended_at = time.monotonic()
        for callback in self._done_callbacks:
            callback()
        before_end()
        self._lock_held_until_done.release()


class _WorkerPool:
    """The pool of threads that run background calls.

    Its threads never exit. They also start members, and a member that has set a parent-death signal (PR_SET_PDEATHSIG)
    would get that signal when the thread that started it exits.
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
                call.run_on_current_thread(lambda: None)
                return
        calls.put(call)

    def _run_worker(self, calls: SimpleQueue[BackgroundCall[Any]]) -> None:
        self.thread_ids.add(threading.get_ident())
        while True:
            calls.get().run_on_current_thread(lambda: self._idle_queues.append(calls))


class _TimedOutCall:
    """A call for which its caller has stopped waiting."""

    def __init__(self, subject: str, call: BackgroundCall[Any], *, is_read: bool, blocks_others: bool = True) -> None:
        self.path_or_service = subject
        self.call = call
        self.is_read_only = is_read
        self._blocks_other_calls_on_path = blocks_others
        self._timed_out_at = time.monotonic()
        self._retry_at = self._timed_out_at + TIMED_OUT_CALL_RESULT_TTL_S
        self._remote_mount_ids = list_remote_mount_ids()

    def should_reject_new_call(self, subject: str, request: object) -> bool:
        is_below = subject == self.path_or_service or subject.startswith(f"{self.path_or_service.rstrip('/')}/")
        return (
            self.call.ended_at is None
            and is_below
            and (self._blocks_other_calls_on_path or self.call.function_and_arguments == request)
        )

    def is_outdated(self, mounts: frozenset[str], now: float) -> bool:
        """Return whether this timed-out call no longer needs to be tracked.

        That is so if it ended more than `TIMED_OUT_CALL_RESULT_TTL_S` ago. It is also so if it still hangs but a remote
        file system has since been unmounted, because the call may then never end.
        """
        ended_at = self.call.ended_at
        return (
            not self._remote_mount_ids <= mounts if ended_at is None else now >= ended_at + TIMED_OUT_CALL_RESULT_TTL_S
        )

    def retry(self, now: float) -> None:
        """Start a read again if it still hangs and its retry delay has passed. The delay doubles each time.

        A retry may succeed because a symlink in the path may lead elsewhere by now. A write is never repeated, because
        writes must not overlap.
        """
        if self.is_read_only and self.call.ended_at is None and now >= self._retry_at:
            function, arguments = self.call.function_and_arguments
            self.call, self._retry_at = BackgroundCall(function, *arguments), 2 * now - self._timed_out_at


class _CallTimeoutManager:
    """Runs calls with a timeout, and tracks those of this process that have timed out.

    Any thread may use it.
    """

    def __init__(self) -> None:
        self.max_timeout_s = CALL_TIMEOUT_S
        self._lock = threading.Lock()
        self._timed_out_calls: list[_TimedOutCall] = []
        self._recent_timeout_timestamps: deque[float] = deque(maxlen=8)
        self._next_cleanup_at = 0.0

    def read_with_timeout(self, subject: str, function: Callable[..., ResultT], arguments: tuple[Any, ...]) -> ResultT:
        answered, is_blocked = self._find_result_of_timed_out_call(subject, (function, arguments))
        if not is_blocked:
            call = BackgroundCall(function, *arguments)
            if self._wait_for_call(subject, call, uses_full_timeout=answered is None):
                self._forget_timed_out_calls(subject, call.function_and_arguments)
                return call.get_result()
            # A subject that is only slow must get to the other calls, too.
            self._add_timed_out_call(_TimedOutCall(subject, call, is_read=True, blocks_others=answered is None))
            if answered is None:
                self._record_hanging_parent_directory(subject)
        if answered is None:
            raise UnresponsiveError(subject)
        return cast("ResultT", answered.get_result())

    def write_with_timeout(
        self,
        subject: str,
        function: Callable[..., ResultT],
        arguments: tuple[Any, ...],
        release: Callable[[ResultT], object] | None,
    ) -> ResultT:
        answered, is_blocked = self._find_result_of_timed_out_call(subject, (function, arguments))
        if not is_blocked:
            # After another write, an earlier outcome says nothing about the subject.
            self._forget_timed_out_calls(subject)
            if answered is not None and release is None:
                return cast("ResultT", answered.get_result())
            call = BackgroundCall(function, *arguments)
            if self._wait_for_call(subject, call, uses_full_timeout=True):
                return call.get_result()
            if release is not None:
                call.abandon_and_clean_up_result(release)
            self._add_timed_out_call(_TimedOutCall(subject, call, is_read=False))
            self._record_hanging_parent_directory(subject)
        raise UnresponsiveError(subject)

    def _find_result_of_timed_out_call(self, subject: str, request: object) -> tuple[BackgroundCall[Any] | None, bool]:
        """Check the timed-out calls before a new call is made, and return two things.

        The first is the last identical call that has finished after its timeout, or None. The second is whether the new
        call must fail at once, because an earlier call for the same path or service still hangs.
        """
        if not self._timed_out_calls:
            return None, False
        with self._lock:
            self._prune_and_retry_timed_out_calls()
            # In this order: a call that ends in between is found, and not made twice.
            is_blocked = any(each.should_reject_new_call(subject, request) for each in self._timed_out_calls)
            equal = (each.call for each in reversed(self._timed_out_calls) if each.path_or_service == subject)
            return next(
                (each for each in equal if each.ended_at and each.function_and_arguments == request), None
            ), is_blocked

    def _prune_and_retry_timed_out_calls(self) -> None:
        if (now := time.monotonic()) >= self._next_cleanup_at:
            self._next_cleanup_at, mounts = now + _TIMED_OUT_CALL_CLEANUP_INTERVAL_S, list_remote_mount_ids()
            self._timed_out_calls = [each for each in self._timed_out_calls if not each.is_outdated(mounts, now)]
            for each in self._timed_out_calls:
                each.retry(now)

    def has_hanging_calls(self) -> bool:
        return any(each.call.ended_at is None for each in self._timed_out_calls)

    def get_current_timeout_s(self) -> float:
        recent = (
            sum(at > time.monotonic() - _RECENT_TIMEOUTS_WINDOW_S for at in tuple(self._recent_timeout_timestamps))
            if self._recent_timeout_timestamps
            else 0
        )
        return self.max_timeout_s * max(_MIN_FRACTION_OF_FULL_TIMEOUT, 0.5**recent)

    def _wait_for_call(self, subject: str, call: BackgroundCall[Any], *, uses_full_timeout: bool) -> bool:
        """Wait for a background call, and return whether it has ended in time.

        The wait continues beyond the timeout as long as the call's thread is running or waiting for a CPU, rather than
        blocked.
        """
        least_s = self.max_timeout_s * _MIN_FRACTION_OF_FULL_TIMEOUT
        timeout_s = self.get_current_timeout_s() if uses_full_timeout else least_s
        slow_s = min(timeout_s, self.max_timeout_s * _SLOW_CALL_THRESHOLD_FRACTION)
        if call.wait(slow_s):
            return True
        # A server that answers each call just in time would take all of the caller's time, too.
        is_slow = slow_s < timeout_s and call.is_blocked() and subject.startswith("/") and is_remote(Path(subject))
        has_ended = call.wait(timeout_s - slow_s)
        while not has_ended and not call.is_blocked():
            has_ended = call.wait(least_s)
        has_ended = has_ended or call.wait(_EXTRA_WAIT_FOR_GIL_S)
        if is_slow or (uses_full_timeout and not has_ended):
            self._recent_timeout_timestamps.append(time.monotonic())
        return has_ended

    def _add_timed_out_call(self, late: _TimedOutCall) -> None:
        with self._lock:
            self._timed_out_calls.append(late)

    def _forget_timed_out_calls(self, subject: str, request: object = None) -> None:
        """Stop tracking some of the timed-out calls for a path or service.

        If `request` (a function and its arguments) is given, these are the identical calls. Otherwise they are all
        writes.
        """
        if self._timed_out_calls:
            with self._lock:
                self._timed_out_calls = [
                    each
                    for each in self._timed_out_calls
                    if each.path_or_service != subject
                    or (each.is_read_only if request is None else each.call.function_and_arguments != request)
                ]

    def _record_hanging_parent_directory(self, subject: str) -> None:
        """Find the highest directory above a path that does not answer, and record it as hanging.

        A thousand other paths may be below it.
        """
        for parent in map(str, reversed(Path(subject).parents) if subject.startswith("/") else ()):
            if not is_on_root_disk(parent) and not self._wait_for_call(
                parent, call := BackgroundCall(wait_for_file_system_response, parent), uses_full_timeout=True
            ):
                self._add_timed_out_call(_TimedOutCall(parent, call, is_read=True))
                return


def wait_for_file_system_response(path: str) -> None:
    """Query the file system of a path, and block until it answers.

    It uses statvfs, which unlike stat(2) is never answered from the kernel's cache.

    Raises:
        UnresponsiveError: its server is gone. To `glob` and `os.path`, the path then looks missing.
    """
    try:
        os.statvfs(path)
    except OSError as error:
        if error.errno in _FILE_SERVER_GONE_ERRNOS:
            raise UnresponsiveError(path) from error
    except ValueError:
        # A NUL, which no path has.
        return


def read_with_timeout(subject: AccessedPathOrService, function: Callable[..., ResultT], *arguments: Any) -> ResultT:
    """Call a function that changes nothing, with a timeout, and return its result.

    If the call times out, but an identical call has finished late within `TIMED_OUT_CALL_RESULT_TTL_S`, that call's
    result is returned instead.

    Raises:
        UnresponsiveError: there is no result yet.
    """
    if _can_call_without_timeout(os.fspath(subject)):
        return function(*arguments)
    return _call_tracker.read_with_timeout(os.fspath(subject), function, arguments)


def write_with_timeout(
    subject: AccessedPathOrService,
    function: Callable[..., ResultT],
    *arguments: Any,
    release: Callable[[ResultT], object] | None = None,
) -> ResultT:
    """Call a function that changes something, with a timeout, and return its result.

    If the function finishes only after the timeout, the next identical call returns that result instead of running it
    again.

    Args:
        subject: what the function touches.
        function: the function.
        arguments: its arguments.
        release: gets the result of a late call instead, such as a descriptor to close.

    Raises:
        UnresponsiveError: the call is late, and may still take effect; or it was not made.
    """
    if _can_call_without_timeout(os.fspath(subject)):
        return function(*arguments)
    return _call_tracker.write_with_timeout(os.fspath(subject), function, arguments, release)


def _can_call_without_timeout(subject: str) -> bool:
    return threading.get_ident() in _worker_pool.thread_ids or is_on_root_disk(subject)


def get_current_timeout_s() -> float:
    """Return the current timeout for a `BackgroundCall`, in seconds."""
    return _call_tracker.get_current_timeout_s()


def has_hanging_calls() -> bool:
    """Return whether a timed-out file system or name service call still blocks a thread."""
    return _call_tracker.has_hanging_calls()


def set_max_timeout(seconds: float) -> None:
    """Set a longer timeout for this process's file system and name service calls.

    Use this only in a process that can afford to wait, because no agent depends on it.
    """
    _call_tracker.max_timeout_s = seconds


def _reset_after_fork() -> None:
    """Reset the worker pool and the timed-out calls in a forked child, which inherits no threads."""
    global _worker_pool, _call_tracker
    _worker_pool, _call_tracker = _WorkerPool(), _CallTimeoutManager()


_worker_pool, _call_tracker = _WorkerPool(), _CallTimeoutManager()
os.register_at_fork(after_in_child=_reset_after_fork)
