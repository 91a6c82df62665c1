"""Checks that the kernel and any seccomp filter allow the system calls that quaestor needs.

A filter may kill the process that makes a call (SystemCallFilter= of systemd does), so a child process tries them.
"""

from __future__ import annotations

import contextlib
import ctypes
import errno
import fcntl
import os
import resource
import select
from collections.abc import Callable, Container
from functools import cache

from quaestor_actors.adapters.machine.parent_process import adopt_orphans
from quaestor_actors.adapters.machine.timer import Timer
from quaestor_actors.errors import OperationError
from quaestor_actors.util import system_calls

MIN_LINUX_VERSION = "5.4"
"""The oldest supported Linux: the first with waitid(2) for a pidfd.

The calls are tested, not the version, because distributions backport them to older kernels.
"""
KERNEL_REQUIREMENT_MESSAGE = (
    f"quaestor needs Linux {MIN_LINUX_VERSION} or later, and no filter of system calls (seccomp) that forbids it"
)

_CALLS: dict[str, Callable[[], object]] = {
    # This comes first, so that a call that kills the child leaves no core file.
    "prlimit64": lambda: resource.setrlimit(resource.RLIMIT_CORE, (0, 0)),
    "pidfd_open": lambda: system_calls.pidfd_open(os.getpid()),
    "pidfd_send_signal": lambda: system_calls.pidfd_send_signal(system_calls.pidfd_open(os.getpid()), 0),
    "waitid with P_PIDFD": lambda: system_calls.require_child_process(system_calls.pidfd_open(os.getpid())),
    "memfd_create": lambda: system_calls.memfd_create("trial"),
    "timerfd_create": Timer,
    "timerfd_settime": lambda: Timer().set(None),
    "eventfd2": lambda: os.eventfd(0),
    "epoll_create1": select.epoll,
    "prctl": adopt_orphans,
    "setsid": os.setsid,
    "flock": lambda: fcntl.flock(system_calls.memfd_create("trial"), fcntl.LOCK_EX),
    "clone3 or clone": lambda: os.posix_spawn("/proc/self/missing", ["missing"], {}),
    "close_range": lambda: os.closerange(1 << 20, (1 << 20) + 2),
    "inotify_init1": lambda: ctypes.CDLL(None).inotify_init1(0),
}
_OPTIONAL = frozenset({"close_range", "inotify_init1"})
"""The system calls that may fail, as long as they do not kill the process."""
_HARMLESS = frozenset({errno.ECHILD, errno.ENOENT, errno.EMFILE, errno.ENFILE, errno.ENOMEM, errno.EAGAIN})
"""ECHILD and ENOENT are the expected results of two tries. The others are temporary shortages of resources."""


def require_system_calls(*, optional: frozenset[str] = frozenset()) -> None:
    """Raise an OperationError if a call is refused. `optional` names those that may fail."""
    if (refusal := find_refused_system_call(optional)) is not None:
        raise OperationError(f"{refusal}: {KERNEL_REQUIREMENT_MESSAGE}")


@cache
def find_refused_system_call(optional: frozenset[str] = frozenset()) -> str | None:
    """Return a message that names a required system call that is refused, or None if none is.

    The result is also None if no process can be started now to try the calls.
    """
    try:
        reading, writing = os.pipe()
    except OSError:
        return None
    with os.fdopen(reading, encoding="utf-8") as answer:
        try:
            if (child := os.fork()) == 0:
                try:
                    _try_calls(writing, optional | _OPTIONAL)
                finally:
                    os._exit(0)
        except OSError:
            return None
        finally:
            os.close(writing)
        lines = answer.read().splitlines()
    # Where SIGCHLD is ignored, the kernel has reaped it.
    with contextlib.suppress(ChildProcessError):
        os.waitpid(child, 0)
    return f"this machine (Linux {os.uname().release}) {lines[-1]}" if lines and lines[-1] else None


def _try_calls(pipe: int, optional: Container[str]) -> None:
    """Try each required system call, and write the outcome to a pipe.

    Whenever this process ends, the last line in the pipe says why. That line is empty if all went well.
    """
    for name, call in _CALLS.items():
        os.write(pipe, f"kills a process that makes the system call {name}\n".encode())
        try:
            call()
        except (OSError, ValueError) as error:
            # `resource` raises ValueError for EPERM.
            number = getattr(error, "errno", errno.EPERM)
            if number not in _HARMLESS and name not in optional:
                os.write(pipe, f"refuses the system call {name} ({os.strerror(number)})\n".encode())
                return
    os.write(pipe, b"\n")
