"""Finds the control group (cgroup v2) of a process as a directory, and reads and writes the files of groups."""

from __future__ import annotations

import functools
import os
import re
from pathlib import Path, PurePosixPath

from quaestor_actors.adapters.machine import proc_stat
from quaestor_actors.core.member.limits import LAUNCHER_CGROUP_NAME
from quaestor_actors.util.data_classes import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class CgroupMount:
    directory: Path
    root_cgroup: PurePosixPath
    """The cgroup at the root of the mount. In a container it need not be the root cgroup."""
    is_read_only: bool


def parse_cgroup_mount(mountinfo: str) -> CgroupMount | None:
    """Return the cgroup v2 mount in the text of proc_pid_mountinfo(5), or None if there is none."""
    mounts: dict[str, CgroupMount] = {}
    for line in mountinfo.split("\n"):
        fields, _, kind = line.partition(" - ")
        if kind.startswith("cgroup2 "):
            group, directory, options = (_unescape_octal(each) for each in fields.split(" ")[3:6])
            # A later mount at the same directory hides the earlier one.
            is_read_only = "ro" in options.split(",")
            mounts[directory] = CgroupMount(
                directory=Path(directory), root_cgroup=PurePosixPath(group), is_read_only=is_read_only
            )
    return next(iter(mounts.values()), None)


def _unescape_octal(field: str) -> str:
    return re.sub(r"\\([0-7]{3})", lambda found: chr(int(found[1], 8)), field)


def find_cgroup_mount(pid: int) -> CgroupMount | None:
    """Return the cgroup v2 mount that a process sees, or None if there is none or it has ended."""
    return parse_cgroup_mount(_read_proc_file(pid, "mountinfo"))


@functools.cache
def _find_own_mount() -> CgroupMount | None:
    return find_cgroup_mount(os.getpid())


def _read_proc_file(pid: int, name: str) -> str:
    try:
        return os.fsdecode(proc_stat.read_whole_file(f"/proc/{pid}/{name}"))
    except FileNotFoundError, ProcessLookupError:
        return ""


def _read_cgroups(pid: int) -> dict[str, str]:
    """Return a process's cgroups by the controllers of each hierarchy. The key for cgroup v2 is empty."""
    lines = (line.split(":", 2) for line in _read_proc_file(pid, "cgroup").split("\n") if line)
    return {controllers: group for _, controllers, group in lines}


def list_v1_controllers(pid: int) -> frozenset[str]:
    """Return the controllers that are bound to cgroup v1, and so are missing in cgroup v2."""
    return frozenset(name for controllers in _read_cgroups(pid) for name in controllers.split(",") if name)


def find_process_cgroup(pid: int) -> Path | None:
    """Return the directory of a process's cgroup, or None if the process has ended, or no mount shows its cgroup."""
    mount, group = _find_own_mount(), PurePosixPath(_read_cgroups(pid).get("", ""))
    if mount is None or not group.is_relative_to(mount.root_cgroup) or ".." in group.parts:
        return None
    return mount.directory / group.relative_to(mount.root_cgroup)


def find_base_cgroup(pid: int) -> Path | None:
    """Return the cgroup in which the launcher was started, given its pid or that of an actor.

    The launcher and the actors create their cgroups under it.
    """
    group = find_process_cgroup(pid)
    return group.parent if group is not None and group.name == LAUNCHER_CGROUP_NAME else group


def read_words(file: Path) -> list[str]:
    """Return none if the file is gone. It vanishes with its cgroup or its controller."""
    try:
        return file.read_text(encoding="ascii").split()
    except FileNotFoundError:
        return []


def write_control_file(file: Path, text: str) -> None:
    """Write a text to a cgroup's control file, which must already exist.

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
