"""The names and files of members' control groups, and what to grant where a launcher may make none."""

from __future__ import annotations

from dataclasses import replace
from pathlib import PurePath
from typing import Any

import pytest

from quaestor_actors.core.diagnosis.limit_rights import Rights, descendants, obstacle
from quaestor_actors.core.diagnosis.remedies import remedy
from quaestor_actors.core.member.limits import Controller, Limits, group_name, kill_reason, limits_in

LIMITS = Limits.of(100_000_000, 0.25)
SERVICE = Rights(
    home=PurePath("/sys/fs/cgroup/system.slice/shop.service"),
    offered=frozenset({"cpu", "memory"}),
    has_systemd=True,
    is_delegated=True,
    is_unit_own=True,
    is_writable=True,
)
OF_USER = {
    "uid": 1000,
    "home": PurePath("/sys/fs/cgroup/user.slice/user-1000.slice/user@1000.service/app.slice/a.service"),
}
PLAIN = {"has_systemd": False, "is_delegated": False, "home": PurePath("/cg/my shop")}


def test__limits__are_in_the_units_of_the_kernel() -> None:
    assert LIMITS.files(Controller.CPU) == {"cpu.max": "25000 100000"}
    assert LIMITS.files(Controller.MEMORY)["memory.max"] == "100000000"
    assert Limits.of(None, 1.5).controllers == (Controller.CPU,)


@pytest.mark.parametrize("member", ["Worker/1", "a b-m1-c2/../ü\n/2", "x" * 300 + "/3"], ids=["plain", "odd", "long"])
def test__name_of_a_group__is_a_file_name__and_has_the_limits_for_its_own_cluster(member: str) -> None:
    name = group_name(LIMITS, cluster="/run/a", member=member, mark="1")
    assert PurePath(name).name == name
    assert len(name.encode()) <= 255
    assert limits_in(name, cluster="/run/a") == LIMITS
    assert limits_in(name, cluster="/run/b") is None
    assert name != group_name(LIMITS, cluster="/run/a", member=member, mark="2")


def test__kill_at_the_limit__names_the_key__also_in_the_remedy() -> None:
    reason = kill_reason(LIMITS, "max 40\noom 1\noom_kill 3\noom_group_kill 1\n")
    assert reason == "killed for memory at 100 MB: it has reached its memoryLimitMegabytes"
    assert remedy(reason, "Shop").startswith("raise `memoryLimitMegabytes` of Shop")


@pytest.mark.parametrize("events", ["", "max 9\noom 0\noom_kill 1\n", "oom 1\noom_kill 0\n"])
def test__other_end__such_as_a_kill_by_a_full_machine__is_not_blamed_on_the_limit(events: str) -> None:
    assert kill_reason(LIMITS, events) is None


@pytest.mark.parametrize(
    ("facts", "cause", "grant"),
    [
        ({"in_v1": frozenset({"cpu"})}, "bound to cgroup v1", "cgroup_no_v1=all"),
        ({"home": None}, "not mounted", "systemd.unified_cgroup_hierarchy=1"),
        ({**PLAIN, "home": None}, "not mounted", "mount -t cgroup2"),
        ({"not_in_kernel": frozenset({"cpu"})}, "no cpu controller", "cgroup_disable=cpu"),
        ({"is_delegated": False}, "not delegated the control group shop.service", "`systemctl restart shop.service`"),
        ({**OF_USER, "is_delegated": False}, "a.service", "`systemctl --user restart a.service`"),
        ({"is_delegated": False, "is_unit_own": False}, "shop.service", "`systemd-run --scope -p Delegate=yes"),
        ({**OF_USER, "is_unit_own": False, "strangers": ("sh, pid 7",)}, "(sh, pid 7)", "`systemd-run --user --scope"),
        ({"is_read_only": True}, "may not write", "no `ProtectControlGroups`"),
        ({"offered": frozenset({"memory"})}, "the cpu controller", "`Delegate=cpu memory`"),
        ({**OF_USER, "offered": frozenset({"memory"})}, "the cpu controller", "systemctl edit user@1000.service"),
        ({**PLAIN, "is_read_only": True}, "read-only", "writable"),
        ({**PLAIN, "uid": 7, "is_writable": False}, "user 7", "chown 7 '/cg/my shop' '/cg/my shop'/cgroup.procs"),
        ({**PLAIN, "offered": frozenset()}, "has not got", "echo +cpu > /cg/cgroup.subtree_control"),
    ],
)
def test__missing_right__is_named_with_what_to_grant(facts: dict[str, Any], cause: str, grant: str) -> None:
    found = obstacle(replace(SERVICE, **facts), Controller.CPU)
    assert found is not None
    assert cause in found.cause
    assert grant in found.remedy


def test__one_missing_controller__does_not_prevent_the_other_limit() -> None:
    rights = replace(SERVICE, in_v1=frozenset({"cpu"}), offered=frozenset({"memory"}))
    assert obstacle(rights, Controller.MEMORY) is None


def test__processes_of_the_cluster__do_not_include_its_shell_or_that_shells_other_children() -> None:
    shell, launcher = 10, 20
    parents = {shell: 1, 11: shell, launcher: shell, 5: 21, 21: launcher}
    assert descendants(parents, {launcher, 99}) == {launcher, 21, 5}
