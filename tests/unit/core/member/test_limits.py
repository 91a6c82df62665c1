"""The names and files of members' control groups, and what to grant where a launcher may make none."""

from __future__ import annotations

from dataclasses import replace
from pathlib import PurePath
from typing import Any

import pytest

from quaestor_actors.core.diagnosis.limit_rights import (
    CgroupRights,
    find_descendant_pids,
    find_problem,
)
from quaestor_actors.core.diagnosis.remedies import suggest_remedy
from quaestor_actors.core.member.limits import (
    CgroupController,
    CgroupLimits,
    build_cgroup_name,
    explain_oom_kill,
    parse_cgroup_name,
)

LIMITS = CgroupLimits.from_spec_values(100_000_000, 0.25)
SERVICE = CgroupRights(
    home=PurePath("/sys/fs/cgroup/system.slice/shop.service"),
    available_controllers=frozenset({"cpu", "memory"}),
    has_systemd=True,
    is_delegated=True,
    is_main_process=True,
    is_writable=True,
)
OF_USER = {
    "uid": 1000,
    "home": PurePath("/sys/fs/cgroup/user.slice/user-1000.slice/user@1000.service/app.slice/a.service"),
}
PLAIN = {"has_systemd": False, "is_delegated": False, "home": PurePath("/cg/my shop")}


def test__limits__are_in_the_units_of_the_kernel() -> None:
    assert LIMITS.build_control_files(CgroupController.CPU) == {"cpu.max": "25000 100000"}
    assert LIMITS.build_control_files(CgroupController.MEMORY)["memory.max"] == "100000000"
    assert CgroupLimits.from_spec_values(None, 1.5).controllers == (CgroupController.CPU,)


@pytest.mark.parametrize("member", ["Worker/1", "a b-m1-c2/../ü\n/2", "x" * 300 + "/3"], ids=["plain", "odd", "long"])
def test__name_of_a_group__is_a_file_name__and_has_the_limits_for_its_own_cluster(member: str) -> None:
    name = build_cgroup_name(LIMITS, cluster="/run/a", member=member, environment_tag="1")
    assert PurePath(name).name == name
    assert len(name.encode()) <= 255
    assert parse_cgroup_name(name, cluster="/run/a") == LIMITS
    assert parse_cgroup_name(name, cluster="/run/b") is None
    assert name != build_cgroup_name(LIMITS, cluster="/run/a", member=member, environment_tag="2")


def test__kill_at_the_limit__names_the_key__also_in_the_remedy() -> None:
    reason = explain_oom_kill(LIMITS, "max 40\noom 1\noom_kill 3\noom_group_kill 1\n")
    assert reason == "killed for memory at 100 MB: it has reached its memoryLimitMegabytes"
    assert suggest_remedy(reason, "Shop").startswith("raise `memoryLimitMegabytes` of Shop")


@pytest.mark.parametrize("events", ["", "max 9\noom 0\noom_kill 1\n", "oom 1\noom_kill 0\n"])
def test__other_end__such_as_a_kill_by_a_full_machine__is_not_blamed_on_the_limit(events: str) -> None:
    assert explain_oom_kill(LIMITS, events) is None


@pytest.mark.parametrize(
    ("facts", "cause", "grant"),
    [
        ({"v1_controllers": frozenset({"cpu"})}, "bound to cgroup v1", "cgroup_no_v1=all"),
        ({"home": None}, "not mounted", "systemd.unified_cgroup_hierarchy=1"),
        ({**PLAIN, "home": None}, "not mounted", "mount -t cgroup2"),
        ({"missing_controllers": frozenset({"cpu"})}, "no cpu controller", "cgroup_disable=cpu"),
        ({"is_delegated": False}, "not delegated the control group shop.service", "`systemctl restart shop.service`"),
        ({**OF_USER, "is_delegated": False}, "a.service", "`systemctl --user restart a.service`"),
        ({"is_delegated": False, "is_main_process": False}, "shop.service", "`systemd-run --scope -p Delegate=yes"),
        (
            {**OF_USER, "is_main_process": False, "foreign_processes": ("sh, pid 7",)},
            "(sh, pid 7)",
            "`systemd-run --user --scope",
        ),
        ({"is_read_only": True}, "may not write", "no `ProtectControlGroups`"),
        ({"available_controllers": frozenset({"memory"})}, "the cpu controller", "`Delegate=cpu memory`"),
        (
            {**OF_USER, "available_controllers": frozenset({"memory"})},
            "the cpu controller",
            "systemctl edit user@1000.service",
        ),
        ({**PLAIN, "is_read_only": True}, "read-only", "writable"),
        ({**PLAIN, "uid": 7, "is_writable": False}, "user 7", "chown 7 '/cg/my shop' '/cg/my shop'/cgroup.procs"),
        ({**PLAIN, "available_controllers": frozenset()}, "has not got", "echo +cpu > /cg/cgroup.subtree_control"),
    ],
)
def test__missing_right__is_named_with_what_to_grant(facts: dict[str, Any], cause: str, grant: str) -> None:
    found = find_problem(replace(SERVICE, **facts), CgroupController.CPU)
    assert found is not None
    assert cause in found.cause
    assert grant in found.remedy


def test__one_missing_controller__does_not_prevent_the_other_limit() -> None:
    rights = replace(SERVICE, v1_controllers=frozenset({"cpu"}), available_controllers=frozenset({"memory"}))
    assert find_problem(rights, CgroupController.MEMORY) is None


def test__processes_of_the_cluster__do_not_include_its_shell_or_that_shells_other_children() -> None:
    shell, launcher = 10, 20
    parents = {shell: 1, 11: shell, launcher: shell, 5: 21, 21: launcher}
    assert find_descendant_pids(parents, {launcher, 99}) == {launcher, 21, 5}
