"""File systems that never answer, in a mount namespace of their own. This file is also the process that holds them."""

from __future__ import annotations

import ctypes
import os
import select
import struct
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

_NEW_NAMESPACE, _ALL_PRIVATE, _DETACH = 0x20000, 0x44000, 2


def why_not() -> str:
    """Return why this machine cannot create them; empty if it can."""
    return "" if os.geteuid() == 0 and os.access("/dev/fuse", os.W_OK) else "needs root and /dev/fuse"


class Mounts:
    """Commands with the `prefix` see the mounts."""

    def __init__(self, holder):
        self._holder = holder
        self.prefix = ("nsenter", "-t", str(holder.pid), "-m")

    def hang(self, directory: Path, *, is_killable=True):
        """Cover a directory. SIGKILL ends the callers of a hard NFS mount, but not a call that FUSE has read."""
        self._ask("hang" if is_killable else "swallow", directory)

    def detach(self, directory: Path):
        """Unmount it as `umount -l` does: calls that have begun go on waiting."""
        self._ask("detach", directory)

    def release(self, directory: Path):
        """Unmount it, and let all calls fail."""
        self._ask("release", directory)

    def _ask(self, action, directory):
        self._holder.stdin.write(f"{action} {directory}\n")
        self._holder.stdin.flush()
        assert self._holder.stdout.readline() == "done\n"


@contextmanager
def hung_mounts() -> Iterator[Mounts]:
    """Yield a namespace; all its file systems fail at the end."""
    command = [sys.executable, "-I", "-S", __file__]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as holder:
        assert holder.stdout.readline() == "done\n"
        yield Mounts(holder)


def _hold():
    libc = ctypes.CDLL(None, use_errno=True)
    assert not libc.unshare(_NEW_NAMESPACE)
    assert not libc.mount(None, b"/", None, _ALL_PRIVATE, None)
    devices, swallowing = {}, set()
    os.write(1, b"done\n")
    while True:
        ready, _, _ = select.select([0, *swallowing], [], [])
        for device in swallowing.intersection(ready):
            with suppress(OSError):
                os.read(device, 1 << 20)
        if 0 not in ready:
            continue
        action, _, directory = os.read(0, 4096).strip().partition(b" ")
        if not action:
            return
        if action in {b"detach", b"release"}:
            assert not libc.umount2(directory, _DETACH)
        else:
            device = devices[directory] = os.open("/dev/fuse", os.O_RDWR | os.O_NONBLOCK)
            options = f"fd={device},rootmode=40000,user_id=0,group_id=0".encode()
            assert not libc.mount(b"hung", directory, b"fuse", 0, options)
        if action == b"swallow":
            # The answer to FUSE_INIT, with the version 7.23; see fuse(4).
            unique = os.read(device, 1 << 20)[8:16]
            os.write(device, struct.pack("Ii8sII56x", 80, 0, unique, 7, 23))
            swallowing.add(device)
        if action == b"release":
            swallowing.discard(devices[directory])
            os.close(devices.pop(directory))
        os.write(1, b"done\n")


if __name__ == "__main__":
    _hold()
