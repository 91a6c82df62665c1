"""Makes a process die with its parent, or become the parent of orphans: prctl(2)."""

from __future__ import annotations

import ctypes
import os
import signal
import time

PR_SET_PDEATHSIG = 1
PR_SET_CHILD_SUBREAPER = 36
REPARENTING_TIMEOUT_S = 2.0


def die_with_parent() -> None:
    """Have the kernel kill this process when its parent dies, and exit now if that has happened.

    Processes that this one starts do not inherit the setting, so members outlive their supervisor.
    """
    # Imported here, because it takes some time, and the peers daemon does not need it.
    import multiprocessing  # noqa: PLC0415

    _call_prctl(PR_SET_PDEATHSIG, signal.SIGKILL)
    parent = multiprocessing.parent_process()
    if parent is not None and os.getppid() != parent.pid:
        os._exit(1)


def die_when_launcher_dies(launcher: int) -> None:
    """Have the kernel kill this process when the launcher dies. Thespian's admin process calls this.

    The admin starts as the launcher's grandchild. So this first waits until the process between them has ended, which
    makes the admin the launcher's child.
    """
    wait_until_reparented(launcher)
    die_with_parent_pid(launcher)


def wait_until_reparented(parent: int) -> None:
    """Wait until the process `parent` has adopted this process; exit if it does not in time."""
    give_up_at = time.monotonic() + REPARENTING_TIMEOUT_S
    while os.getppid() != parent:
        if time.monotonic() > give_up_at:
            os._exit(1)
        time.sleep(0.001)


def die_with_parent_pid(parent: int) -> None:
    """Have the kernel kill this process when the given parent dies, and exit now if it is dead.

    A program that replaces this one keeps the setting.
    """
    _call_prctl(PR_SET_PDEATHSIG, signal.SIGKILL)
    if os.getppid() != parent:
        os._exit(1)


def adopt_orphans() -> None:
    """Make this process the parent of all processes that its descendants leave behind."""
    _call_prctl(PR_SET_CHILD_SUBREAPER, 1)


def _call_prctl(option: int, value: int) -> None:
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.prctl(option, ctypes.c_ulong(value), 0, 0, 0) != 0:
        error = ctypes.get_errno()
        raise OSError(error, f"prctl({option}): {os.strerror(error)}")
