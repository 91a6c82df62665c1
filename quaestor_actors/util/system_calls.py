"""Provides Linux system calls that some builds of Python leave out.

Python has only the calls that were in the system headers when it was built, and the builds of conda-forge and uv use
old headers so that they run everywhere. With such a build, these functions call the C library instead.

ctypes is imported only when it is needed, because `cli.handover` imports this module, and loading ctypes takes
milliseconds.
"""

from __future__ import annotations

import errno
import os

_P_PIDFD = 3
_MFD_CLOEXEC, _MFD_NOEXEC_SEAL = 0x1, 0x8
_SYS_PIDFD_SEND_SIGNAL, _SYS_PIDFD_OPEN = 424, 434
"""They hold on all CPUs but Alpha and MIPS, for which no such Python is built."""
_MEMFD_CREATE_NUMBERS = {"x86_64": 319, "aarch64": 279, "ppc64le": 360}
"""glibc has a function for this call only from 2.27 on."""


def pidfd_open(pid: int) -> int:
    """Return a descriptor that becomes readable when a process ends.

    Raises:
        ProcessLookupError: no process has this pid. A thread may have it as its id.
    """
    try:
        return os.pidfd_open(pid) if hasattr(os, "pidfd_open") else _call_libc("syscall", _SYS_PIDFD_OPEN, pid, 0)
    except OSError as error:
        # Which of these a thread's id gives depends on the kernel's version.
        if error.errno in {errno.EINVAL, errno.ENOENT}:
            raise ProcessLookupError(errno.ESRCH, os.strerror(errno.ESRCH)) from error
        raise


def pidfd_send_signal(pidfd: int, number: int) -> None:
    """Raise a ProcessLookupError if the process has ended, and was reaped."""
    import signal  # noqa: PLC0415 - `cli.handover` imports it while it waits for the launcher

    if hasattr(signal, "pidfd_send_signal"):
        signal.pidfd_send_signal(pidfd, number)
    else:
        _call_libc("syscall", _SYS_PIDFD_SEND_SIGNAL, pidfd, number, 0, 0)


def require_child_process(pidfd: int) -> None:
    """Check that the process of a pidfd is a child of this one, without waiting for it or reaping it; see waitid(2).

    Raises:
        ChildProcessError: it is not, or it was reaped.
    """
    os.waitid(_P_PIDFD, pidfd, os.WEXITED | os.WNOHANG | os.WNOWAIT)


def memfd_create(name: str) -> int:
    """Return the descriptor of a new file in memory, which programs do not inherit."""
    try:
        return _create_memfd(name, _MFD_CLOEXEC | _MFD_NOEXEC_SEAL)
    except OSError as error:
        # Kernels before 6.3 do not know the seal; later ones may insist on it (vm.memfd_noexec).
        if error.errno != errno.EINVAL:
            raise
    return _create_memfd(name, _MFD_CLOEXEC)


def _create_memfd(name: str, flags: int) -> int:
    if hasattr(os, "memfd_create"):
        return os.memfd_create(name, flags)
    try:
        return _call_libc("memfd_create", os.fsencode(name), flags)
    except AttributeError:
        # The kernel answers -1 with ENOSYS.
        return _call_libc("syscall", _MEMFD_CREATE_NUMBERS.get(os.uname().machine, -1), os.fsencode(name), flags)


def _call_libc(function: str, *arguments: int | bytes) -> int:
    """Call a function of the C library by name, and raise an OSError from errno if it returns -1.

    Raises:
        AttributeError: the library has no such function.
    """
    import ctypes  # noqa: PLC0415 - takes milliseconds

    # syscall(2) reads each argument as a long.
    values = (each if isinstance(each, bytes) else ctypes.c_long(each) for each in arguments)
    result: int = getattr(ctypes.CDLL(None, use_errno=True), function)(*values)
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result
