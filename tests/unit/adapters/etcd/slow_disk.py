"""Programs whose disk can be made to hang: fsync(2) and fdatasync(2) of its files do not return from then on.

The kernel asks this process before each of these calls (seccomp_unotify(2)). No privilege is needed.
"""

from __future__ import annotations

import ctypes
import fcntl
import os
import platform
import select
import socket
import struct
import threading
from contextlib import suppress
from pathlib import Path

_NUMBERS = {"x86_64": (317, 74, 75), "aarch64": (277, 82, 83)}
"""Of seccomp, fsync and fdatasync."""

CAN_HANG = platform.machine() in _NUMBERS

_NO_NEW_PRIVILEGES = 38
_SET_FILTER, _WITH_LISTENER = 1, 8
_LOAD, _IF_EQUAL, _RETURN = 0x20, 0x15, 0x06
_ALLOW, _ASK = 0x7FFF0000, 0x7FC00000
_RECEIVE, _QUESTION_BYTES, _QUESTION = 0xC0502100, 80, "=QI20xQ"
"""The number of the question, the thread that waits, and the first argument of its call: which file."""
_SEND, _ANSWER, _CONTINUE = 0xC0182101, "=QqiI", 1


class SlowDisk:
    """The disk that has all files below a folder, to one process."""

    def __init__(self, folder: Path) -> None:
        """Make one that is well."""
        self._folder = folder
        self._here, self._there = socket.socketpair()
        self._hangs = False
        self._ended, self._end = os.pipe()
        # All that needs memory is made here: between fork and exec little is safe.
        self._libc = ctypes.CDLL(None, use_errno=True)
        _, fsync, fdatasync = _NUMBERS[platform.machine()]
        steps = [
            (_LOAD, 0, 0, 0),
            (_IF_EQUAL, 1, 0, fsync),
            (_IF_EQUAL, 0, 1, fdatasync),
            (_RETURN, 0, 0, _ASK),
            (_RETURN, 0, 0, _ALLOW),
        ]
        self._code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
        self._program = ctypes.create_string_buffer(struct.pack("HxxxxxxP", len(steps), ctypes.addressof(self._code)))

    def attach(self) -> None:
        """Become the disk of the calling process, which is about to execute its program (`preexec_fn`)."""
        self._libc.prctl(_NO_NEW_PRIVILEGES, 1, 0, 0, 0)
        listener = self._libc.syscall(_NUMBERS[platform.machine()][0], _SET_FILTER, _WITH_LISTENER, self._program)
        if listener < 0:
            raise OSError(ctypes.get_errno(), "seccomp")
        socket.send_fds(self._there, [b"\0"], [listener])

    def serve(self) -> None:
        """Begin to answer the process, once it was started."""
        _, (self._listener,), _, _ = socket.recv_fds(self._here, 1, 1)
        self._thread = threading.Thread(target=self._answer, daemon=True)
        self._thread.start()

    def hang(self) -> None:
        """Let nothing more reach the disk."""
        self._hangs = True

    def close(self) -> None:
        """Let go of everything; the process has ended."""
        os.write(self._end, b"\0")
        self._thread.join()
        for descriptor in (self._listener, self._ended, self._end):
            os.close(descriptor)
        self._here.close()
        self._there.close()

    def _answer(self) -> None:
        while self._ended not in select.select([self._listener, self._ended], [], [])[0]:
            question = bytearray(_QUESTION_BYTES)
            # The process may have ended, or a signal may have taken it out of the call, which it then begins anew.
            with suppress(FileNotFoundError):
                fcntl.ioctl(self._listener, _RECEIVE, question)
                number, thread, file = struct.unpack_from(_QUESTION, question)
                is_here = Path(f"/proc/{thread}/fd/{file}").readlink().is_relative_to(self._folder)
                if not (self._hangs and is_here):
                    fcntl.ioctl(self._listener, _SEND, struct.pack(_ANSWER, number, 0, 0, _CONTINUE))
