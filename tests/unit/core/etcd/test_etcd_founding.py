"""How the etcds of several hosts find together. test_etcd_founding_model.py tries what may happen in between."""

from __future__ import annotations

import json
from dataclasses import replace

import pytest

from quaestor_actors.core.etcd.founding import (
    EtcdDataStatus,
    EtcdDiskState,
    EtcdHostReport,
    MissingReportReason,
    StartupAction,
    build_cluster_token,
    decide_startup,
    explain_no_majority,
)
from quaestor_actors.core.etcd.membership import (
    CannotJoinError,
    ListedEtcdMember,
    find_better_leader,
    find_replaced,
    format_initial_cluster,
    is_awaited_voter,
    is_next_for_tls,
    is_ready_to_vote,
    may_advise_alone,
    may_remove,
    needs_plain_port,
)
from quaestor_actors.core.peers.hosts import build_etcd_host
from quaestor_actors.util import records

HOSTS = frozenset({"a:1", "b:1", "c:1"})
OTHERS = frozenset({"b:1", "d:1"})
SILENT = "the first start needs all hosts at once, and b:1 and c:1 do not answer"
OTHER_LIST = "b:1 names other hosts (b:1, d:1): name the same ones everywhere"
FOUNDERS = {"a:1": "ta", "b:1": "tb", "c:1": "tc"}
FOUNDED = EtcdDiskState(
    status=EtcdDataStatus.FOUNDING, bootstrap_id_by_founding_host=FOUNDERS, member_id="1", cluster_id="9"
)
SERVED = EtcdDiskState(
    status=EtcdDataStatus.MEMBER, bootstrap_id_by_founding_host=FOUNDERS, member_id="1", cluster_id="9"
)


def empty(ticket: str) -> EtcdDiskState:
    return EtcdDiskState(status=EtcdDataStatus.EMPTY, random_bootstrap_id=ticket)


def says(disk: EtcdDiskState, *, hosts: frozenset[str] = HOSTS, members: str | None = None) -> EtcdHostReport:
    return EtcdHostReport(disk=disk, hosts=hosts, members=None if members is None else frozenset(members))


def test__hosts_without_data__found_one_cluster_from_their_tickets() -> None:
    b, c = (says(replace(empty(ticket), bootstrap_id_by_founding_host=FOUNDERS)) for ticket in ("tb", "tc"))
    assert (
        decide_startup("a:1", empty("ta"), HOSTS, {"b:1": b, "c:1": says(empty("tc"))}).action
        is StartupAction.RECORD_FOUNDERS
    )
    first = decide_startup("a:1", empty("ta"), HOSTS, {"b:1": b, "c:1": c})
    last = decide_startup("c:1", empty("tc"), HOSTS, {"b:1": says(empty("tb")), "a:1": says(FOUNDED)})
    assert (first.action, first.founders) == (last.action, last.founders) == (StartupAction.FOUND, FOUNDERS)
    assert build_cluster_token(first.founders) != build_cluster_token({**FOUNDERS, "c:1": "another disk"})


@pytest.mark.parametrize(
    ("reports", "why"),
    [
        ({"b:1": says(empty("tb")), "c:1": MissingReportReason.LOST}, ("the first start needs all hosts at once, "
"and c:1 does")),
        ({"b:1": MissingReportReason.LOST, "c:1": MissingReportReason.LOST}, SILENT),
        ({"b:1": MissingReportReason.FOREIGN, "c:1": MissingReportReason.LOST}, ("b:1 has another cookie: "
"all hosts need the same one")),
        # A host that is about to begin has no ticket yet.
        ({"b:1": says(empty("")), "c:1": MissingReportReason.LOST}, SILENT),
        ({"b:1": says(empty("tb"), hosts=OTHERS), "c:1": MissingReportReason.LOST}, OTHER_LIST),
        ({"b:1": says(SERVED, hosts=OTHERS, members="123"), "c:1": MissingReportReason.LOST}, OTHER_LIST),
        ({"b:1": says(SERVED), "c:1": says(empty("tc"))}, "b:1 has the data"),
        ({"b:1": says(FOUNDED), "c:1": says(empty("tc"))}, "b:1 has begun without this host"),
    ],
)  # fmt: skip
def test__host_without_data__waits_and_says_why(
    reports: dict[str, EtcdHostReport | MissingReportReason], why: str
) -> None:
    found = decide_startup("a:1", empty("another disk"), HOSTS, reports)
    assert found.action is StartupAction.WAIT
    assert found.wait_reason.startswith(why)


def test__host_that_has_lost_its_data__asks_those_that_serve() -> None:
    reports = {"b:1": says(SERVED, members="123"), "c:1": MissingReportReason.LOST}
    found = decide_startup("a:1", empty("another disk"), HOSTS, reports)
    assert (found.action, found.hosts_to_ask) == (StartupAction.ASK_TO_JOIN, ("b:1",))


def test__host_that_has_a_place__asks_also_those_with_another_list() -> None:
    report = replace(says(SERVED, hosts=OTHERS, members="123"), is_requesting_host_an_etcd_member=True)
    assert (
        decide_startup("a:1", empty("another disk"), HOSTS, {"b:1": report, "c:1": MissingReportReason.LOST}).action
        is StartupAction.ASK_TO_JOIN
    )


@pytest.mark.parametrize(
    ("b", "c", "why"),
    [
        (says(SERVED), MissingReportReason.LOST, ""),
        (
            MissingReportReason.LOST,
            MissingReportReason.LOST,
            ("no majority: b:1 and c:1 do not answer, and 1 must come back"),
        ),
        (
            says(empty("t")),
            MissingReportReason.LOST,
            ("no majority: c:1 does not answer, and 1 must come back; b:1 has no data"),
        ),
        (MissingReportReason.FOREIGN, MissingReportReason.LOST, "b:1 has another cookie: all hosts need the same one"),
        (
            says(empty("t")),
            says(empty("u")),
            (
                "no majority: b:1 and c:1 have no data; if that is for good, continue on one host only, "
                "with its data: touch /alone"
            ),
        ),
    ],
)
def test__host_without_a_majority__says_what_it_sees(
    b: EtcdHostReport | MissingReportReason, c: EtcdHostReport | MissingReportReason, why: str
) -> None:
    assert explain_no_majority({"b:1": b, "c:1": c}, configured_hosts=HOSTS, alone_file="/alone") == why


def test__host_that_needs_a_removed_one__names_the_way_to_continue_alone() -> None:
    assert explain_no_majority(
        {"b:1": MissingReportReason.LOST}, configured_hosts=["a:1"], alone_file="/alone"
    ).endswith("touch /alone")


def test__host_with_data__goes_on_unless_it_was_removed() -> None:
    for members, step in (
        (None, StartupAction.CONTINUE),
        ("123", StartupAction.CONTINUE),
        ("23", StartupAction.MOVE_ASIDE),
    ):
        reports = {"b:1": says(replace(SERVED, member_id="2"), members=members), "c:1": MissingReportReason.LOST}
        assert decide_startup("a:1", SERVED, HOSTS, reports).action is step


def test__host_with_a_copy_of_another_one_s_data__moves_it_aside() -> None:
    reports = {"b:1": says(SERVED, members="123"), "c:1": MissingReportReason.LOST}
    assert decide_startup("a:1", SERVED, HOSTS, reports).action is StartupAction.MOVE_ASIDE


def test__host_with_data_of_another_cluster__keeps_them_and_names_the_remedy() -> None:
    other = EtcdDiskState(status=EtcdDataStatus.MEMBER, member_id="1", cluster_id="8", directory="/data")
    found = decide_startup(
        "a:7170", other, HOSTS, {"b:1": says(SERVED, members="123"), "c:1": MissingReportReason.LOST}
    )
    assert found.action is StartupAction.WAIT
    assert "remove /data" in found.wait_reason


def test__unfounded_cluster__is_given_up_when_no_majority_can_have_it() -> None:
    reports = {"b:1": says(empty("another disk")), "c:1": says(empty("tc"))}
    assert decide_startup("a:1", FOUNDED, HOSTS, reports).action is StartupAction.CONTINUE
    reports["c:1"] = MissingReportReason.LOST
    assert decide_startup("a:1", FOUNDED, HOSTS, reports).action is StartupAction.CONTINUE
    reports["c:1"] = says(empty("one more disk"))
    assert decide_startup("a:1", FOUNDED, HOSTS, reports).action is StartupAction.MOVE_ASIDE


def test__report__survives_its_way_as_json() -> None:
    for report in (says(SERVED, members="12"), says(empty("t"))):
        assert records.decode(EtcdHostReport, json.loads(records.dumps(report))) == report


# Members of etcd

URLS = {name: build_etcd_host(f"{name}:1").url for name in "abcd"}


def member(name: str, *, serves: bool = True) -> ListedEtcdMember:
    return ListedEtcdMember(
        member_id=f"{name}0", name=name if serves else "", peer_urls=(URLS[name],), client_urls=("u",) if serves else ()
    )


def listed(text: str) -> list[ListedEtcdMember]:
    """Return a member for each word. With `-` it has never started, and with `?` it is a learner."""
    return [replace(member(each[-1], serves="-" not in each), is_learner="?" in each) for each in text.split()]


@pytest.mark.parametrize(
    ("members", "hosts", "active", "replaced"),
    [
        ("a b c", "abc", "", "c0"),
        ("a b", "abc", "", None),
        # Its place may be that of a host that has lost its data before it served.
        ("a b -c", "abc", "", "c0"),
        ("a b -?c", "abc", "c0", "c0"),
        # Another machine takes the place of b, unless b serves: the list may be an old one.
        ("a b d", "acd", "", "b0"),
        ("a b d", "acd", "b0", None),
        ("a b", "acd", "", None),
        ("a -?b", "abc", "", "b0"),
        ("a ?b", "abc", "b0", None),
    ],
)
def test__host_without_data__replaces_what_is_in_its_way(
    members: str, hosts: str, active: str, replaced: str | None
) -> None:
    found = find_replaced(listed(members), URLS["c"], [URLS[each] for each in hosts], active_ids=[active])
    assert (found and found.member_id) == replaced


def test__unused_place__is_taken_only_if_the_majority_needs_it() -> None:
    lists = ("a -b", "a -b ?c", "a b", "a -?b", "a -b c", "a -c", "a")
    assert [each for each in lists if is_awaited_voter(listed(each), URLS["b"])] == ["a -b", "a -b ?c"]


def test__host_that_0_3_0_has_added_as_a_voter__asks_again_without_a_majority() -> None:
    report = replace(says(SERVED), bootstrap_ids_of_admitted_hosts=frozenset({"t"}))
    assert decide_startup("a:1", empty("t"), HOSTS, {"b:1": report}).action is StartupAction.ASK_TO_JOIN


def test__learner__is_ready_when_it_knows_of_its_own_start() -> None:
    assert [each for each in ("", "a -?b", "a ?b", "a b", "a ?c") if is_ready_to_vote(listed(each), "b0")] == ["a ?b"]


def test__join_under_way__gets_no_advice_to_continue_alone() -> None:
    hosts = [build_etcd_host(each) for each in HOSTS]
    lists = ("", "d", "-a d", "?a d", "a -b", "a b", "a -d")
    assert [each for each in lists if may_advise_alone(listed(each), "a0", hosts)] == ["a b", "a -d"]
    assert "touch" not in explain_no_majority({"b:1": says(empty("t"))}, configured_hosts=HOSTS, alone_file="")


def test__members_without_tls__change_to_it_in_turn_when_all_have_certificates() -> None:
    def known(name: str, peers: str, clients: str = "https") -> ListedEtcdMember:
        return replace(member(name), peer_urls=(URLS[name].replace("https", peers),), client_urls=(f"{clients}://u",))

    a, b, c = (known(name, "http") for name in "abc")
    assert needs_plain_port(a, [a, b, c], URLS["a"])
    assert not needs_plain_port(a, [a], URLS["a"])
    assert not needs_plain_port(known("a", "https"), [a, b, c], URLS["a"])
    assert not is_next_for_tls(a, [a, b, known("c", "http", "http")], serving_ids=[])
    assert is_next_for_tls(a, [a, b, c], serving_ids=[])
    assert not is_next_for_tls(b, [a, b, c], serving_ids=["a0"])
    assert not is_next_for_tls(b, [known("a", "https"), b, c], serving_ids=[])
    assert is_next_for_tls(b, [known("a", "https"), b, c], serving_ids=["a0"])


def test__host_that_nobody_names__does_not_get_in() -> None:
    with pytest.raises(CannotJoinError, match="name the same hosts everywhere"):
        find_replaced([member("a")], URLS["d"], frozenset({URLS["a"], URLS["b"]}))


def test__new_member__names_all_with_itself() -> None:
    found = format_initial_cluster([member("a"), member("b", serves=False)], URLS["b"], "new")
    assert found == f"a0={URLS['a']},new={URLS['b']}"


def test__leader_of_etcd__moves_to_the_host_with_the_fewest_leaders() -> None:
    members = [member(name) for name in "abc"]
    leaders = [(URLS["a"], True), (URLS["b"], True), (URLS["c"], False)]
    assert find_better_leader(members, URLS["a"], leaders) == "c0"
    assert not find_better_leader(members, URLS["c"], leaders)
    assert not find_better_leader(listed("a b ?c"), URLS["a"], leaders)
    # A host without members may be lost.
    assert not find_better_leader(members, URLS["a"], leaders[:2])


def test__member_whose_host_nobody_names__is_removed_when_all_others_agree() -> None:
    gone = member("d")
    serves = says(SERVED, members="12")
    reports = {"b:1": serves, "c:1": serves, gone.name: MissingReportReason.LOST}
    assert may_remove(gone, HOSTS, reports)
    assert may_remove(gone, HOSTS, {**reports, gone.name: serves})
    assert not may_remove(gone, HOSTS, {**reports, "c:1": MissingReportReason.LOST})
    assert not may_remove(gone, HOSTS, {**reports, "c:1": says(SERVED)})
    # Its services still name it.
    assert not may_remove(gone, HOSTS, {**reports, gone.name: says(SERVED, hosts=OTHERS, members="12")})
