"""Finds out which kind of file system a path leads to, from the kernel's mount table."""

from __future__ import annotations

import contextlib
import os
import re
import select
import threading
from pathlib import Path
from typing import Final

from quaestor_actors.util.data_classes import dataclass

_REMOTE_FS_TYPES: Final = re.compile(
    r"nfs4?|cifs|smb3|fuse.*|autofs|virtiofs|9p|ceph|afs|lustre|gpfs|beegfs|coda|pvfs2|vboxsf"
)
_IN_MEMORY_FS_TYPES: Final = frozenset(
    {"tmpfs", "ramfs", "devtmpfs", "proc", "sysfs", "cgroup", "cgroup2", "devpts", "mqueue"}
)
_FS_TYPES_WITH_EVENTS: Final = re.compile(r"ext[234]|xfs|btrfs|zfs|f2fs|bcachefs|overlay|tmpfs|ramfs|rootfs")
"""The file systems that only this kernel changes, so that inotify reports each change."""
MOUNT_TABLE_PATH: Final = "/proc/self/mountinfo"
_OCTAL_ESCAPE: Final = re.compile(r"\\([0-7]{3})")
MAX_SYMLINKS: Final = 40
"""As in path_resolution(7)."""


@dataclass(frozen=True, slots=True)
class _MountTable:
    """The mounts of this process; see proc_pid_mountinfo(5)."""

    separate: frozenset[str]
    """The mount points of all file systems except the root file system and those in memory. They may hang."""
    remote: frozenset[str]
    """The mount points of the file systems that another machine or process serves."""
    remote_ids: frozenset[str]
    without_events: frozenset[str]
    memory_devices: frozenset[str]
    """The devices of the file systems in memory, as `major:minor`."""


class _Cache:
    """Reads the table again when the kernel reports a change."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._poll = select.poll()
        self._descriptor: int | None = None
        self._table: _MountTable | None = None

    def read(self) -> _MountTable | None:
        """Return the current mount table, or None if there is no free descriptor or no /proc."""
        with self._lock:
            if self._table is None or self._poll.poll(0):
                self._table = None
                self.close()
                with contextlib.suppress(OSError):
                    self._descriptor = os.open(MOUNT_TABLE_PATH, os.O_RDONLY | os.O_CLOEXEC)
                    self._poll.register(self._descriptor, select.POLLPRI)
                    with os.fdopen(self._descriptor, "rb", closefd=False) as file:
                        self._table = _parse_mountinfo(os.fsdecode(file.read()))
            return self._table

    def close(self) -> None:
        if self._descriptor is not None:
            self._poll = select.poll()
            # A fork may have closed all its descriptors.
            with contextlib.suppress(OSError):
                os.close(self._descriptor)
            self._descriptor = None


def _parse_mountinfo(text: str) -> _MountTable:
    mounts = []
    for line in text.split("\n")[:-1]:
        number, _, device, _, place, *_ = line.split(" ")
        kind = line.partition(" - ")[2].partition(" ")[0]
        mounts.append((f"{number} {device}", device, _OCTAL_ESCAPE.sub(lambda code: chr(int(code[1], 8)), place), kind))
    roots = {device for _, device, place, _ in mounts if place == "/"}
    separate = [
        (number, place, kind)
        for number, device, place, kind in mounts
        if device not in roots and kind not in _IN_MEMORY_FS_TYPES
    ]
    remote = [(number, place) for number, place, kind in separate if _REMOTE_FS_TYPES.fullmatch(kind)]
    return _MountTable(
        separate=frozenset(place for _, place, _ in separate),
        remote=frozenset(place for _, place in remote),
        remote_ids=frozenset(number for number, _ in remote),
        without_events=frozenset(place for _, _, place, kind in mounts if not _FS_TYPES_WITH_EVENTS.fullmatch(kind)),
        memory_devices=frozenset(device for _, device, _, kind in mounts if kind in _IN_MEMORY_FS_TYPES),
    )


def list_remote_mount_ids() -> frozenset[str]:
    """Return an id for each mount that another machine or process serves."""
    table = _cache.read()
    return frozenset() if table is None else table.remote_ids


def is_remote(path: Path) -> bool:
    """Return whether a path leads through a mount that another machine or process serves."""
    table = _cache.read()
    return table is not None and _passes(str(path.absolute()), table.remote)


def list_unreported() -> frozenset[str]:
    """Return the mount points below which inotify may miss a change; the root directory if the mounts are not known."""
    table = _cache.read()
    return frozenset({"/"}) if table is None else table.without_events


def reports_all_changes(path: Path) -> bool:
    """Return whether inotify reports each change of a file."""
    places = list_unreported()
    return "/" not in places and not _passes(str(path.absolute()), places)


def may_be_in_memory(device: int) -> bool:
    """Return whether a device number (`st_dev`) may belong to a file system in memory.

    The result is also True if the mounts are not known.
    """
    table = _cache.read()
    return table is None or f"{os.major(device)}:{os.minor(device)}" in table.memory_devices


def is_on_root_disk(path: str) -> bool:
    """Return whether every component of an absolute path is on the root file system or in memory."""
    table = _cache.read()
    return table is not None and path.startswith("/") and not (table.separate and _passes(path, table.separate))


def is_on_same_mount(pid: int, descriptor: int, path: Path) -> bool:
    """Return whether an open file of a process is on the same mount as a path. It touches only the path.

    Raises:
        OSError: the process has ended, has no such descriptor, or is another user's.
    """
    for each in (path, *path.parents):
        with contextlib.suppress(FileNotFoundError, NotADirectoryError):
            own = os.open(each, os.O_PATH | os.O_NOFOLLOW if each is path else os.O_PATH)
            break
    try:
        return _read_mount_id(pid, descriptor) == _read_mount_id("thread-self", own)
    finally:
        os.close(own)


def _read_mount_id(process: int | str, descriptor: int) -> bytes:
    with open(f"/proc/{process}/fdinfo/{descriptor}", "rb", buffering=0) as file:  # noqa: PTH123 - a text
        return file.read(4096).partition(b"mnt_id:")[2].partition(b"\n")[0]


def _passes(path: str, places: frozenset[str]) -> bool:
    """Return whether a path passes through one of these mount points. Links are followed as the kernel does."""
    reached, ahead, links = "", path.split("/")[::-1], 0
    while places and ahead and links < MAX_SYMLINKS:
        if (name := ahead.pop()) in {"", os.curdir}:
            continue
        parent, reached = reached, reached.rpartition("/")[0] if name == os.pardir else f"{reached}/{name}"
        if reached in places:
            return True
        try:
            target = os.readlink(reached)  # noqa: PTH115 - a start follows a dozen paths
        except OSError, ValueError:
            continue
        ahead += target.split("/")[::-1]
        reached, links = "" if target.startswith("/") else parent, links + 1
    return False


def _reset_after_fork() -> None:
    """A forked child shares the descriptor, and would consume its parent's change event."""
    global _cache  # noqa: PLW0603 - it belongs to the process
    _cache.close()
    _cache = _Cache()


_cache = _Cache()
os.register_at_fork(after_in_child=_reset_after_fork)
