"""How operators name members, on one host and on several."""

from __future__ import annotations

import pytest

from quaestor_actors.core.hosts.selector import Chosen, ChosenOnHosts, HostMembers, choose, choose_on_hosts, split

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
    assert choose(selectors, MEMBERS) == Chosen(members=members, unknown=())


@pytest.mark.parametrize("stranger", ["Worker/3", "Work", "Worker/", "Worker/1/*", "", "/", "/*"])
def test__choose__names_no_member__is_unknown(stranger: str) -> None:
    assert choose(["Store", stranger], MEMBERS) == Chosen(members=("Store/1",), unknown=(stranger,))


def test__choose__no_members__everything_is_unknown() -> None:
    assert choose(["Worker", "Worker/1"], []) == Chosen(members=(), unknown=("Worker", "Worker/1"))


def test__choose__agent_with_such_a_name__is_meant_alone() -> None:
    members = ("all/1", "greeter/1", "Greeter/1")
    assert choose(["all"], members).members == ("all/1",)
    assert choose(["*"], members).members == members
    assert choose(["greeter"], members).members == ("greeter/1",)
    assert choose(["Greeter/1"], members).members == ("Greeter/1",)
    assert choose(["GREETER"], members).unknown == ("GREETER",)


WORKERS = ("Worker/1", "Worker/2")
ALL_THERE = {
    "a1": HostMembers(members=WORKERS, is_reachable=True),
    "A2": HostMembers(members=(*WORKERS, "Report/1"), is_reachable=True),
}
ONE_LOST = {**ALL_THERE, "a3": HostMembers(members=("Worker/1", "Other/1"), is_reachable=False)}
ONE_AWAITED = {**ALL_THERE, "a3": HostMembers(members=None, is_reachable=False)}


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
    assert split(text, ALL_THERE) == expected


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
    assert choose_on_hosts(selectors, ALL_THERE) == ChosenOnHosts(
        members=expected, unknown=(), out_of_reach=(), left_out=()
    )


@pytest.mark.parametrize("text", ["Nobody", "Worker/9", "Worker/1@b9", "Report/1@a1", "@a1", ""])
def test__selector_that_names_no_member_on_any_host__is_unknown(text: str) -> None:
    assert choose_on_hosts([text], ALL_THERE).unknown == (text,)


def test__only_on_a_lost_host__is_out_of_reach() -> None:
    assert choose_on_hosts(["Worker/1@a3"], ONE_LOST).out_of_reach == (("Worker/1@a3", "a3"),)
    assert choose_on_hosts(["Other"], ONE_LOST).out_of_reach == (("Other", "a3"),)


def test__not_on_a_lost_host__is_unknown() -> None:
    assert choose_on_hosts(["Worker/2@a3"], ONE_LOST).unknown == ("Worker/2@a3",)


def test__also_on_a_lost_host__is_left_out_there() -> None:
    chosen = choose_on_hosts(["Worker/1", "Report"], ONE_LOST)
    assert chosen.left_out == ("a3",)
    assert chosen.members == {"a1": ("Worker/1",), "A2": ("Worker/1", "Report/1")}
    assert choose_on_hosts(["Report"], ONE_LOST).left_out == ()


def test__host_that_was_never_heard__may_have_it() -> None:
    assert choose_on_hosts(["Report"], ONE_AWAITED).left_out == ("a3",)
    assert choose_on_hosts(["Other@a3"], ONE_AWAITED).out_of_reach == (("Other@a3", "a3"),)
    assert choose_on_hosts(["Other"], ONE_AWAITED).unknown == ("Other",)


def test__on_one_machine__an_at_sign_belongs_to_the_member() -> None:
    assert split("my@Worker/1", [""]) == ("my@Worker/1", None)
