"""Finds the control group (cgroup v2) of a process as a folder, and reads and writes the files of groups."""

from __future__ import annotations

import functools
import os
import re
from dataclasses import dataclass
from pathlib import Path, PurePosixPath

from quaestor_actors.adapters.machine import proc_stat
from quaestor_actors.core.member.limits import LAUNCHER_GROUP


@dataclass(frozen=True, slots=True, kw_only=True)
class Mount:
    """A place at which cgroup v2 is mounted."""

    folder: Path
    group: PurePosixPath
    """The group that the folder shows; in a container it need not be the root."""
    is_read_only: bool


def mount_in(mountinfo: str) -> Mount | None:
    """Return the mount of cgroup v2 in a process's list, see proc_pid_mountinfo(5); None: there is none."""
    mounts: dict[str, Mount] = {}
    for line in mountinfo.split("\n"):
        fields, _, kind = line.partition(" - ")
        if kind.startswith("cgroup2 "):
            group, folder, options = (_unescaped(each) for each in fields.split(" ")[3:6])
            # A later mount at the same folder hides the earlier one.
            is_read_only = "ro" in options.split(",")
            mounts[folder] = Mount(folder=Path(folder), group=PurePosixPath(group), is_read_only=is_read_only)
    return next(iter(mounts.values()), None)


def _unescaped(field: str) -> str:
    return re.sub(r"\\([0-7]{3})", lambda found: chr(int(found[1], 8)), field)


def mount_of(pid: int) -> Mount | None:
    """Return the mount of cgroup v2 as a process sees it; None: there is none, or the process has ended."""
    return mount_in(_of_process(pid, "mountinfo"))


@functools.cache
def _own_mount() -> Mount | None:
    return mount_of(os.getpid())


def _of_process(pid: int, name: str) -> str:
    try:
        return os.fsdecode(proc_stat.read_whole(f"/proc/{pid}/{name}"))
    except (FileNotFoundError, ProcessLookupError):
        return ""


def _memberships(pid: int) -> dict[str, str]:
    """Return the groups of a process by the controllers of their hierarchy; that of cgroup v2 has none."""
    lines = (line.split(":", 2) for line in _of_process(pid, "cgroup").split("\n") if line)
    return {controllers: group for _, controllers, group in lines}


def controllers_in_v1(pid: int) -> frozenset[str]:
    """Return the controllers that are bound to cgroup v1, and so are missing in cgroup v2."""
    return frozenset(name for controllers in _memberships(pid) for name in controllers.split(",") if name)


def group_of(pid: int) -> Path | None:
    """Return the folder of a process's group; None: the process has ended, or no mount shows its group."""
    mount, group = _own_mount(), PurePosixPath(_memberships(pid).get("", ""))
    if mount is None or not group.is_relative_to(mount.group) or ".." in group.parts:
        return None
    return mount.folder / group.relative_to(mount.group)


def home_of(pid: int) -> Path | None:
    """Return the group in which a launcher or an actor makes groups: the one in which the launcher was started."""
    group = group_of(pid)
    return group.parent if group is not None and group.name == LAUNCHER_GROUP else group


def words(file: Path) -> list[str]:
    """Return the words in a file of a group; none if the group or the file's controller is gone."""
    try:
        return file.read_text(encoding="ascii").split()
    except FileNotFoundError:
        return []


def write(file: Path, text: str) -> None:
    """Write to a file of a group, and never create one.

    Raises:
        OSError: the kernel refuses it; the error names the file.
    """
    descriptor = os.open(file, os.O_WRONLY | os.O_CLOEXEC)
    try:
        os.write(descriptor, text.encode())
    except OSError as error:
        raise OSError(error.errno, error.strerror, str(file)) from error
    finally:
        os.close(descriptor)
