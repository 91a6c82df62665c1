"""The members and hosts for which `quaestor wait` waits."""

from __future__ import annotations

from dataclasses import replace

import pytest
from support.listings import NOW, SHOWN, TROUBLED, host, member

from quaestor_actors.actors.messages.view import CoordinationView, HostView, TreeView
from quaestor_actors.operations.waiting.blockers import find_wait_blockers, format_timeout
from quaestor_actors.operations.waiting.goals import WantedState, format_blockers


def here(shown: TreeView) -> tuple[HostView, ...]:
    """Return the hosts of a cluster on one machine."""
    return (host("", "here", tree=shown),)


def test__all_members__unless_some_are_named() -> None:
    whole = find_wait_blockers(here(TROUBLED.tree), [], WantedState.SERVING, now=NOW)
    assert [one.name for one in whole.blockers] == ["Worker/2", "Worker/3", "Worker/4", "Worker/5", "Report"]
    assert find_wait_blockers(here(TROUBLED.tree), ["Worker/1"], WantedState.SERVING, now=NOW).blockers == ()
    assert [
        one.name for one in find_wait_blockers(here(SHOWN.tree), ["Worker"], WantedState.SERVING, now=NOW).blockers
    ] == ["Worker/2"]


def test__stopped_and_given_up__are_both_an_end() -> None:
    found = find_wait_blockers(here(TROUBLED.tree), ["Worker"], WantedState.STOPPED, now=NOW)
    assert [one.name for one in found.blockers] == ["Worker/1", "Worker/2", "Worker/3"]


def test__job_that_is_done__blocks_neither() -> None:
    tree = replace(SHOWN.tree, members=(member(1), member(2, "stopped", completed=True)))
    assert find_wait_blockers(here(tree), ["Worker"], WantedState.SERVING, now=NOW).blockers == ()
    assert find_wait_blockers(here(tree), ["Worker/2"], WantedState.STOPPED, now=NOW).blockers == ()


def test__unknown__is_a_member_that_is_neither_there_nor_to_come() -> None:
    found = find_wait_blockers(
        here(TROUBLED.tree), ["Worker/9", "Report/1", "Report", "Nobody"], WantedState.SERVING, now=NOW
    )
    assert found.unknown_selectors == ("Worker/9", "Nobody")
    assert [one.name for one in found.blockers] == ["Report/1", "Report"]
    # As typed, though names are found in any spelling.
    assert find_wait_blockers(
        here(TROUBLED.tree), ["worker/9", "worker", "ALL"], WantedState.SERVING, now=NOW
    ).unknown_selectors == ("worker/9",)


def test__texts__name_the_blockers_and_the_reasons() -> None:
    tree = replace(TROUBLED.tree, members=tuple(one for one in TROUBLED.tree.members if one.member != "Worker/2"))
    found = find_wait_blockers(here(tree), ["Worker"], WantedState.SERVING, now=NOW).blockers
    assert format_blockers(found) == "waiting for Worker/3 and 2 more: starting: killed by SIGKILL; restarted"
    assert format_timeout(found, WantedState.SERVING, 2.5).splitlines() == [
        "quaestor: after 2.5 s these do not serve:",
        "  Worker/3: starting: killed by SIGKILL; restarted",
        "  Worker/4: failed: exited with code 1; given up after 25 failed starts in a row",
        "  Worker/5: stopped: stopped by hand",
    ]


def tree(*states: str) -> TreeView:
    return replace(SHOWN.tree, members=tuple(member(number, state) for number, state in enumerate(states, start=1)))


HOSTS = (
    host("a1", "here", tree=tree("serving", "starting")),
    host("a2", "joined", tree=tree("serving")),
    host("a3", "lost", tree=tree("serving"), is_current=False, reason="no longer responds"),
)


@pytest.mark.parametrize(
    ("selectors", "expected"),
    [
        ([], ["Worker/2@a1", "host a3"]),
        (["Worker"], ["Worker/2@a1", "host a3"]),
        (["Worker/2"], ["Worker/2@a1"]),
        (["Worker@a2"], []),
        (["Worker/1@a3"], ["host a3"]),
        (["Worker/1@*"], ["host a3"]),
        (["Worker/1", "Worker/1@a1", "Worker/2@a1"], ["Worker/2@a1", "host a3"]),
    ],
)
def test__those_that_do_not_serve_or_do_not_answer__block(selectors: list[str], expected: list[str]) -> None:
    look = find_wait_blockers(HOSTS, selectors, WantedState.SERVING, now=NOW)
    assert [each.name for each in look.blockers] == expected
    assert look.unknown_selectors == ()


@pytest.mark.parametrize("text", ["Worker/9", "Worker/2@a2", "Worker/1@b7", "Worker/2@a3"])
def test__selector_that_names_no_member__is_unknown(text: str) -> None:
    assert find_wait_blockers(HOSTS, [text], WantedState.SERVING, now=NOW).unknown_selectors == (text,)
    assert find_wait_blockers(HOSTS, ["Worker/1@a1", text], WantedState.SERVING, now=NOW).unknown_selectors == (text,)


def test__host_that_was_never_heard__may_have_any_member() -> None:
    hosts = (*HOSTS[:2], host("a3", "awaited", tree=None, tree_at=None, is_current=False, reason="not heard yet"))
    look = find_wait_blockers(hosts, ["Worker/9"], WantedState.SERVING, now=NOW)
    assert [each.name for each in look.blockers] == ["host a3"]


def test__agent_that_runs_without_members_here__is_awaited_only_if_a_change_adds_some():
    def blockers(**fields):
        agent = replace(SHOWN.tree.agents[0], agent="Store", phase="running", **fields)
        shown = replace(tree("serving"), agents=(*SHOWN.tree.agents, agent))
        return [
            (each.name, each.reason)
            for each in find_wait_blockers(here(shown), [], WantedState.SERVING, now=NOW).blockers
        ]

    assert blockers() == []
    assert blockers(affected=1) == [("Store", "a change adds it, and has not started it")]


def with_cron(*numbers: int, **fields) -> TreeView:
    """Return the tree of a host that has these of two floating members."""
    agents = (*SHOWN.tree.agents[:1], replace(SHOWN.tree.agents[0], agent="Cron", phase="running"))
    members = (member(1), *(replace(member(1), member=f"Cron/{number}") for number in numbers))
    return replace(SHOWN.tree, agents=agents, members=members, floating=("Cron/1", "Cron/2"), **fields)


def list_blockers(selector: str, *hosts: HostView, outcome: WantedState = WantedState.SERVING) -> list[str]:
    look = find_wait_blockers(hosts, selector.split(), outcome, now=NOW)
    assert look.unknown_selectors == ()
    return [each.name for each in look.blockers]


@pytest.mark.parametrize("selector", ["", "all", "Cron", "cron/*", "Cron/2", "Cron@a1", "all@a1"])
def test__floating_members__are_awaited_until_some_host_has_them(selector: str) -> None:
    other = host("a2", "joined", tree=with_cron())
    assert list_blockers(selector, host("a1", "here", tree=with_cron(1, 2)), other) == []
    if selector != "all@a1":
        assert list_blockers(selector, host("a1", "here", tree=with_cron()), other)[-1].startswith("Cron/2")


def test__host_without_floating_members__has_all_that_it_should_and_they_have_stopped_there() -> None:
    hosts = host("a1", "here", tree=with_cron(1, 2)), host("a2", "joined", tree=with_cron())
    assert list_blockers("all@a2", *hosts) == []
    assert list_blockers("Cron/1@a2", *hosts) == ["Cron/1@a2"]
    assert list_blockers("Cron/1@a2", *hosts, outcome=WantedState.STOPPED) == []


def test__floating_member_that_has_left_a_lost_host__does_not_wait_for_that_host() -> None:
    hosts = host("a1", "here", tree=with_cron(1, 2)), host("a2", "lost", tree=with_cron(1), is_current=False)
    assert list_blockers("Cron", *hosts) == []
    assert list_blockers("all", *hosts) == ["host a2"]


def test__floating_member_that_a_newer_configuration_has_removed__is_not_awaited() -> None:
    view = CoordinationView(host="a1", coordinator="", hosts=(), places=(), since=NOW, trouble="", withheld=("Cron/2",))
    assert list_blockers("", host("a1", "here", tree=with_cron(1, coordination=view))) == []
