"""What `quaestor doctor` finds in an answer of the peers daemon, and what lists make of unusual answers."""

from __future__ import annotations

from typing import Any

import pytest
from support.listings import NOW
from unit.cli.peers_listings import TROUBLED, group, host, peer, shown, store

from quaestor_actors.cli.doctor.peers import (
    check_built_in_etcd,
    check_groups,
    check_machine_names,
    check_peers_daemon_version,
)
from quaestor_actors.core.etcd.space import DATABASE_FULL_MESSAGE
from quaestor_actors.operations.views.peers import (
    GroupView,
    build_peers_listing,
    format_group_lines,
    parse_groups,
)
from quaestor_actors.operations.views.peers_etcd import format_etcd_problems, parse_group_etcd, parse_group_etcds


def groups(*stores: dict[str, Any]) -> tuple[GroupView, ...]:
    return parse_groups(shown(*stores))


def test__sound_groups__have_no_findings() -> None:
    found = groups(
        store(
            group("shop", peer("a", "leads", boot="1"), peer("b", "follows", boot="1"), leader="a"),
            group("cache", peer("c", "member", boot="1")),
            group("starting", peer("d", "follows", boot="1")),
        )
    )
    assert [*check_groups(found), *check_machine_names(found)] == []
    assert list(check_peers_daemon_version(shown(), installed=shown()["version"])) == []


def test__group_on_standby__has_no_member_that_may_lead() -> None:
    (finding,) = check_groups(groups(store(group("shop", peer("a", "standby"), peer("b", "standby")))))
    assert "shop has no member that may lead" in finding.what


def test__full_etcd__is_not_called_silent() -> None:
    full = parse_group_etcd(store(trouble=f"a:1 {DATABASE_FULL_MESSAGE}"))
    assert "is full, and no member can join" in format_etcd_problems([full], NOW)[0]
    assert next(check_built_in_etcd(full)).what.startswith("etcd is full, so no member can join")


def test__group_in_two_etcds__has_two_leaders() -> None:
    one = store(group("shop", peer("a", "leads"), leader="a"), etcd="e1:2379")
    other = store(group("shop", peer("b", "leads"), leader="b"), etcd="e2:2379")
    (finding,) = check_groups(groups(one, other))
    assert (finding.severity, finding.where) == ("error", "e1:2379; e2:2379")
    elsewhere = store(group("shop", peer("b", "leads", is_here=False), leader="b"), etcd="e2:2379")
    assert list(check_groups(groups(one, elsewhere))) == []


@pytest.mark.parametrize(
    ("fields", "severity", "what", "remedy"),
    [
        ({"trouble": "it has ended"}, "error", "new leader: it has ended", "/etcd.log may have the reason"),
        (
            {"trouble": "no connection", "hosts": [host(1, "waits"), host(2, "serves"), host(3, "serves")]},
            *("error", "no connection", "/etcd-7170.log may have the reason"),
        ),
        (
            {"trouble": "no majority", "hosts": [host(1, "waits"), host(2, "lost"), host(3, "lost")]},
            *("error", "no majority", "start a service on 10.0.0.2:7170 and 10.0.0.3:7170"),
        ),
        (
            {"hosts": [host(1, "serves"), host(2, "serves"), host(3, "lost")]},
            *("warning", "10.0.0.3:7170 does not answer; 2 of 3 hosts are left, and 2 are needed", "name another host"),
        ),
        (
            {"hosts": [host(1, "serves"), host(2, "serves")]},
            "warning",
            "survives the loss of none, as one with 1 does",
            "one host",
        ),
    ],
)
def test__etcd_of_the_daemon__has_a_remedy_that_fits(
    fields: dict[str, Any], severity: str, what: str, remedy: str
) -> None:
    (finding,) = check_built_in_etcd(parse_group_etcd(store(**fields)))
    assert finding.severity == severity
    assert what in finding.what
    assert remedy in finding.remedy


def test__sound_etcd_of_the_daemon__has_no_findings() -> None:
    three = [host(number, "serves") for number in range(1, 4)]
    assert [
        *check_built_in_etcd(parse_group_etcd(store())),
        *check_built_in_etcd(parse_group_etcd(store(hosts=three))),
    ] == []


def test__two_machines_of_one_name__are_found() -> None:
    found = groups(store(group("shop", peer("a", "leads", boot="1"), peer("b", "follows", boot="2"), leader="a")))
    (finding,) = check_machine_names(found)
    assert finding.what == "2 machines are called a1: those of shop/a and shop/b"


def test__daemon_of_another_version__names_the_command() -> None:
    (finding,) = check_peers_daemon_version(shown(), installed="9.9")
    assert finding.remedy.startswith("kill 99: ")


def test__one_etcd_under_two_names__is_one_group_with_all_members_that_are_here() -> None:
    def seen(*, first: bool, second: bool) -> dict[str, Any]:
        return group("shop", peer("a", "leads", is_here=first), peer("b", "follows", is_here=second), leader="a")

    (found,) = groups(
        store(seen(first=True, second=False), etcd="e1:2379"),
        store(seen(first=False, second=True), etcd="e1:2379, e2:2379", lease_s=2.0),
    )
    assert [each.is_local for each in found.peers] == [True, True]


@pytest.mark.parametrize(("left_s", "role"), [(1.5, "leads"), (0.0, "unknown"), (None, "unknown")])
def test__etcd_that_does_not_answer__leaders_are_known_until_the_end_of_the_lease(
    left_s: float | None, role: str
) -> None:
    found = groups(
        store(group("shop", peer("a", "leads"), leader="a"), trouble="no answer within 1 s", lease_left_s=left_s)
    )
    assert [row.peer.role for row in build_peers_listing(found, (), now=NOW).rows] == [role]


def test__many_groups__those_without_a_leader_come_first_and_the_rest_is_counted() -> None:
    many = [group(f"g{number}", peer("a", "leads"), leader="a") for number in range(9)]
    lines = format_group_lines(groups(store(*many, group("lost", peer("a", "standby")))), (), NOW)
    assert lines[0] == "group lost: no leader (all its members are on standby), 1 member, 1 standby"
    assert lines[-1] == "5 more: `quaestor peers` shows all groups"
    assert len(lines) == 6


def test__status_lines__of_groups_of_every_kind() -> None:
    assert format_group_lines(parse_groups(TROUBLED), parse_group_etcds(TROUBLED), NOW) == (
        "etcd (the peers daemon's own) does not answer, and no member here leads: no connection: Connection refused",
        "group bank: no leader (etcd does not answer), 1 member, 1 standby",
        "group jobs: no leader (etcd does not answer), 1 member",
        "group cache: 2 members",
        "group shop: Worker/2@a2 has led for 12s, 3 members, 1 standby",
    )


def test__a_built_in_etcd_that_is_nearly_full__is_in_the_list_and_a_finding() -> None:
    space = {"size_bytes": 9, "used_bytes": 8, "quota_bytes": 10, "has_alarm": False, "of_a_later_version": 1}
    view = parse_group_etcd({**store(), "space": space})
    (finding,) = check_built_in_etcd(view)
    assert (finding.severity, finding.remedy) == ("warning", "delete data of its shared states")
    assert ["is nearly full" in line for line in format_etcd_problems([view], NOW)] == [True]
