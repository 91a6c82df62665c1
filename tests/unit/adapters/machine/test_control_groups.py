"""The mount of cgroup v2 is found wherever it is. `tests/e2e/limits` has the tests with real groups."""

from __future__ import annotations

from pathlib import Path, PurePosixPath

from quaestor_actors.adapters.machine.control_groups import CgroupMount, parse_cgroup_mount

V1 = "31 25 0:27 / /sys/fs/cgroup/memory rw,relatime shared:9 - cgroup cgroup rw,memory\n"


def test__cgroup_v1_alone__is_no_mount() -> None:
    assert parse_cgroup_mount(V1) is None


def test__later_mount_at_the_same_folder__counts() -> None:
    first = "32 25 0:28 / /my\\040groups rw shared:4 master:1 - cgroup2 none rw\n"
    second = "33 32 0:28 /box /my\\040groups ro,nosuid - cgroup2 none rw,nsdelegate\n"
    found = parse_cgroup_mount(V1 + first + second)
    assert found == CgroupMount(directory=Path("/my groups"), root_cgroup=PurePosixPath("/box"), is_read_only=True)
