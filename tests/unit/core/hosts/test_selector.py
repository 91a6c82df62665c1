"""How operators name members, on one host and on several."""

from __future__ import annotations

import cProfile

import pytest

from quaestor_actors.core.hosts.selector import (
    MemberSelection,
    MembersKnownOnHost,
    MultiHostMemberSelection,
    select_members,
    select_members_on_hosts,
    split_selector,
)

MEMBERS = ("Worker/1", "Worker/2", "Worker/10", "Store/1")
WORKERS = MEMBERS[:3]


@pytest.mark.parametrize(
    ("selectors", "members"),
    [
        (["Worker/2"], ("Worker/2",)),
        (["Worker/1"], ("Worker/1",)),
        (["Worker"], WORKERS),
        (["Worker/*"], WORKERS),
        (["Store/1", "Worker/2"], ("Store/1", "Worker/2")),
        (["Worker/2", "Worker", "Worker/2"], ("Worker/2", "Worker/1", "Worker/10")),
        (["worker"], WORKERS),
        (["WORKER/2"], ("Worker/2",)),
        (["all"], MEMBERS),
        (["*"], MEMBERS),
        ([], ()),
    ],
)
def test__choose__known_names__each_member_once_in_order(selectors: list[str], members: tuple[str, ...]) -> None:
    assert select_members(selectors, MEMBERS) == MemberSelection(members=members, unknown_selectors=())


@pytest.mark.parametrize("stranger", ["Worker/3", "Work", "Worker/", "Worker/1/*", "", "/", "/*"])
def test__choose__names_no_member__is_unknown(stranger: str) -> None:
    assert select_members(["Store", stranger], MEMBERS) == MemberSelection(
        members=("Store/1",), unknown_selectors=(stranger,)
    )


def test__choose__no_members__everything_is_unknown() -> None:
    assert select_members(["Worker", "Worker/1"], []) == MemberSelection(
        members=(), unknown_selectors=("Worker", "Worker/1")
    )


def test__choose__agent_with_such_a_name__is_meant_alone() -> None:
    members = ("all/1", "greeter/1", "Greeter/1")
    assert select_members(["all"], members).members == ("all/1",)
    assert select_members(["*"], members).members == members
    assert select_members(["greeter"], members).members == ("greeter/1",)
    assert select_members(["Greeter/1"], members).members == ("Greeter/1",)
    assert select_members(["GREETER"], members).unknown_selectors == ("GREETER",)


WORKERS = ("Worker/1", "Worker/2")
ALL_THERE = {
    "a1": MembersKnownOnHost(members=WORKERS, is_reachable=True),
    "A2": MembersKnownOnHost(members=(*WORKERS, "Report/1"), is_reachable=True),
}
ONE_LOST = {**ALL_THERE, "a3": MembersKnownOnHost(members=("Worker/1", "Other/1"), is_reachable=False)}
ONE_AWAITED = {**ALL_THERE, "a3": MembersKnownOnHost(members=None, is_reachable=False)}


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("Worker/2", ("Worker/2", None)),
        ("Worker/2@a1", ("Worker/2", "a1")),
        ("Worker@a2", ("Worker", "A2")),
        ("Worker/*@*", ("Worker/*", None)),
        ("Worker@b9", ("Worker", "b9")),
    ],
)
def test__split(text: str, expected: tuple[str, str | None]) -> None:
    assert split_selector(text, ALL_THERE) == expected


@pytest.mark.parametrize(
    ("selectors", "expected"),
    [
        (["Worker/2"], {"a1": ("Worker/2",), "A2": ("Worker/2",)}),
        (["Worker/2@*"], {"a1": ("Worker/2",), "A2": ("Worker/2",)}),
        (["Worker@a1"], {"a1": WORKERS}),
        (["Worker/*@a2", "Worker/1@a2"], {"A2": WORKERS}),
        (["Report", "Worker/1@a1"], {"a1": ("Worker/1",), "A2": ("Report/1",)}),
        (["worker/2@A1"], {"a1": ("Worker/2",)}),
        (["*@a1"], {"a1": WORKERS}),
        (["ALL"], {"a1": WORKERS, "A2": (*WORKERS, "Report/1")}),
    ],
)
def test__named__are_chosen_by_host(selectors: list[str], expected: dict[str, tuple[str, ...]]) -> None:
    assert select_members_on_hosts(selectors, ALL_THERE) == MultiHostMemberSelection(
        members_by_host=expected, unknown_selectors=(), unreachable_selectors=(), skipped_hosts={}
    )


@pytest.mark.parametrize("text", ["Nobody", "Worker/9", "Worker/1@b9", "Report/1@a1", "@a1", ""])
def test__selector_that_names_no_member_on_any_host__is_unknown(text: str) -> None:
    assert select_members_on_hosts([text], ALL_THERE).unknown_selectors == (text,)


def test__only_on_a_lost_host__is_out_of_reach() -> None:
    assert select_members_on_hosts(["Worker/1@a3"], ONE_LOST).unreachable_selectors == (("Worker/1@a3", "a3"),)
    assert select_members_on_hosts(["Other"], ONE_LOST).unreachable_selectors == (("Other", "a3"),)


def test__not_on_a_lost_host__is_unknown() -> None:
    assert select_members_on_hosts(["Worker/2@a3"], ONE_LOST).unknown_selectors == ("Worker/2@a3",)


def test__also_on_a_lost_host__is_left_out_there() -> None:
    chosen = select_members_on_hosts(["Worker/1", "Report"], ONE_LOST)
    assert list(chosen.skipped_hosts) == ["a3"]
    assert chosen.members_by_host == {"a1": ("Worker/1",), "A2": ("Worker/1", "Report/1")}
    assert select_members_on_hosts(["Report"], ONE_LOST).skipped_hosts == {}


def test__host_that_was_never_heard__may_have_it() -> None:
    assert select_members_on_hosts(["Report"], ONE_AWAITED).skipped_hosts == {"a3": ()}
    assert select_members_on_hosts(["Other@a3"], ONE_AWAITED).unreachable_selectors == (("Other@a3", "a3"),)
    assert select_members_on_hosts(["Other"], ONE_AWAITED).unknown_selectors == ("Other",)


@pytest.mark.parametrize(
    ("selector", "last_answer", "skipped"),
    [
        ("Beat/1", ("Beat/1", "Beat/2"), {}),
        ("Beat", ("Beat/1", "Beat/2"), {"a2": ("Beat/2",)}),
        ("Beat/1", None, {}),
        ("Beat", None, {"a2": ()}),
        ("Solo", None, {}),
    ],
)
def test__floating_member_on_a_reachable_host__is_on_no_lost_one(
    selector: str, last_answer: tuple[str, ...] | None, skipped: dict[str, tuple[str, ...]]
) -> None:
    here = MembersKnownOnHost(members=("Beat/1", "Solo/1"), is_reachable=True, floating=("Beat/1", "Beat/2", "Solo/1"))
    hosts = {"a1": here, "a2": MembersKnownOnHost(members=last_answer, is_reachable=False)}
    assert select_members_on_hosts([selector], hosts).skipped_hosts == skipped


def test__on_one_machine__an_at_sign_belongs_to_the_member() -> None:
    assert split_selector("my@Worker/1", [""]) == ("my@Worker/1", None)


def test__agents_without_members_yet__take_the_same_work_each_among_thousands():
    def count_calls(agents):
        with cProfile.Profile() as profile:
            select_members([f"A{n}" for n in range(agents)], [f"A{n}/1" for n in range(agents // 2)])
        return sum(each.callcount for each in profile.getstats()) / agents

    assert count_calls(2000) < 1.2 * count_calls(20)
