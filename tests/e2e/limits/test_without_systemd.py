"""Limits of members where nobody manages the control groups: on a plain machine, and in a container."""

from __future__ import annotations

import shlex
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from e2e.limits.limited_site import GROUPS, HAS_SYSTEMD, USER, command_in, needs_cgroup_v2, site_of
from testbed.cluster import QUAESTOR

pytestmark = [
    needs_cgroup_v2,
    pytest.mark.skipif(HAS_SYSTEMD, reason="the control groups of this machine are systemd's"),
    pytest.mark.timeout(1500),
]

HOG = "memoryLimitMegabytes: 30, clusterShutdownAction: Kill"


@pytest.fixture(autouse=True)
def _groups_as_before() -> Iterator[None]:
    before = set(GROUPS.glob("**/")), set((GROUPS / "cgroup.subtree_control").read_text().split())
    yield
    for group in sorted(set(GROUPS.glob("**/")) - before[0], reverse=True):
        if "populated 0" in (group / "cgroup.events").read_text():
            group.rmdir()
    for controller in set((GROUPS / "cgroup.subtree_control").read_text().split()) - before[1]:
        (GROUPS / "cgroup.subtree_control").write_text(f"-{controller}")


def shell(script: str) -> str:
    return subprocess.run(["sh", "-ec", script], capture_output=True, text=True, check=True).stdout


def test__root__needs_no_grant__and_leaves_no_group_of_a_member() -> None:
    with site_of("root") as site:
        site.configure(Hog=HOG)
        site.launch(*site.as_user, *site.launching)
        site.see_kill("Hog", 1)
        site.quaestor("down")
        assert not any(group.exists() for _, group in site.starts("Hog", 2))
    assert Path("/proc/self/cgroup").read_text() == "0::/\n"


def test__plain_user__is_warned__and_the_remedy_works() -> None:
    with site_of(USER) as site:
        site.configure(Hog=HOG)
        checked = site.quaestor("check")
        assert "may not write to the control group" in checked
        site.launch("sh", "-ec", f"{command_in(checked, 'chown')}; exec {shlex.join([*site.as_user, *site.launching])}")
        site.see_kill("Hog", 1)


def test__container__is_warned_of_each_obstacle__and_the_remedies_work() -> None:
    with site_of("root") as site:
        site.configure(Hog=HOG)
        group = GROUPS / site.name
        group.mkdir()

        def inside(script: str, *, mode: str = "rw") -> str:
            mounting = f"umount {GROUPS}; mount -t cgroup2 none {GROUPS}; mount -o remount,bind,{mode} {GROUPS}"
            container = shlex.join(["unshare", "--cgroup", "--mount", "sh", "-ec", f"{mounting}; {script}"])
            return f"echo $$ > {group}/cgroup.procs; exec {container}"

        # The shell stays, as the first process of a container does.
        check = shlex.join([*site.as_user, str(QUAESTOR), "check", "-c", str(site.folder)]) + " 2>&1; true"
        assert "is mounted read-only" in shell(inside(check, mode="ro"))
        assert "has not got the memory controller" in shell(inside(check))
        (GROUPS / "cgroup.subtree_control").write_text("+memory")
        checked = shell(inside(check))
        assert "processes that are not the cluster's (sh, pid" in checked
        launching = shlex.join([*site.as_user, *site.launching])
        site.launch("sh", "-ec", inside(f"{command_in(checked, 'mkdir')}; exec {launching}"))
        site.starts("Hog", 1)
        site.grow("Hog")
        site.starts("Hog", 2)
        assert "without this limit" not in site.output
