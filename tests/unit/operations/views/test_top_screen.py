"""The screen of `quaestor top`: what keys do, and that everything that matters fits."""

from __future__ import annotations

from dataclasses import replace
from itertools import pairwise

import pytest
from support.listings import EXPLAINED, MEASURED, NOW, TROUBLED, member

from quaestor_actors.actors.messages.agent import MemberCommand
from quaestor_actors.operations.views.explain import build_explain_listing
from quaestor_actors.operations.views.listing import OutputFormat, OutputListing, render_listing
from quaestor_actors.operations.views.text import measure_width, strip_colours, wrap_coloured
from quaestor_actors.operations.views.top import TopRow, TopSortOrder, build_top_listing
from quaestor_actors.operations.views.top_screen import (
    KeyEffect,
    TopPage,
    TopState,
    Viewport,
    handle_key,
    move_advice_up,
    render_help_page,
    render_keys,
    render_members_page,
    render_text_page,
    wrap_text_rows,
)

MEMBERS = Viewport(members=("Worker/1", "Worker/2", "Worker/3"), height=2)
CAUSE = "ModuleNotFoundError: No module named 'shop'"


def after(state: TopState, *keys: str, seen: Viewport = MEMBERS) -> TopState:
    """Return the state after several keys."""
    for key in keys:
        state, _ = handle_key(state, key, seen)
    return state


def many(count: int) -> OutputListing[TopRow]:
    """Return so many serving members."""
    tree = replace(TROUBLED.tree, members=tuple(member(number) for number in range(1, count + 1)))
    return build_top_listing(replace(TROUBLED, tree=tree), MEASURED, TopSortOrder.MEMORY)


def page(listing: OutputListing[TopRow], state: TopState, *, width: int = 80, height: int = 24) -> list[str]:
    """Return the lines of a screen, with the selected member between angle brackets."""
    lines = render_members_page(
        listing, state, heading="12:00:00", now=NOW, width=width, height=height, has_colours=True
    )
    assert len(lines) == height
    assert max(measure_width(strip_colours(line)) for line in lines) <= width
    return [strip_colours(f"<{line}>" if line.startswith("\x1b[7m") else line) for line in lines]


@pytest.mark.parametrize(
    ("keys", "selected"),
    [
        (("down",), "Worker/2"),
        (("j", "j", "j"), "Worker/3"),
        (("end", "up"), "Worker/2"),
        (("end", "home", "k"), "Worker/1"),
        (("page down", "page down", "page up"), "Worker/2"),
    ],
)
def test__selecting(keys: tuple[str, ...], selected: str) -> None:
    assert after(TopState(), *keys).selected == selected


def test__selected_member__stays_selected_in_another_order() -> None:
    state = after(TopState(), "down")
    seen = replace(MEMBERS, members=("Worker/3", "Worker/2", "Worker/1"))
    assert after(state, "m", "up", seen=seen).selected == "Worker/3"


@pytest.mark.parametrize(
    ("key", "command"),
    [("r", MemberCommand.RESTART), ("s", MemberCommand.STOP), ("a", MemberCommand.START), ("d", MemberCommand.DRAIN)],
)
def test__command__is_asked_about_once(key: str, command: MemberCommand) -> None:
    asked = after(TopState(), "down", key)
    assert f"{command} Worker/2?" in render_keys(asked, 80)
    assert handle_key(asked, "y", MEMBERS) == (asked, KeyEffect.COMMAND)
    for other in ("n", "enter", "q", key):
        assert handle_key(asked, other, MEMBERS) == (
            replace(asked, pending=None),
            KeyEffect.NOTHING,
        )


def test__question__keeps_its_member_when_that_is_gone() -> None:
    asked = after(TopState(), "down", "s")
    state, wish = handle_key(asked, "y", replace(MEMBERS, members=("Worker/1", "Worker/3")))
    assert (state.selected, wish) == ("Worker/2", KeyEffect.COMMAND)


def test__outcome__stays_until_it_is_settled_and_seen() -> None:
    state = TopState(message="restart Worker/1: stopping", is_final=False)
    assert after(state, "down").message == state.message
    assert not after(replace(state, is_final=True), "down").message


def test__q__goes_back_before_it_ends() -> None:
    assert handle_key(TopState(), "q", MEMBERS)[1] is KeyEffect.QUIT
    for key, opened in (("enter", TopPage.LOG), ("e", TopPage.WHY), ("?", TopPage.HELP), ("h", TopPage.HELP)):
        state = after(TopState(), key)
        assert state.page is opened
        assert handle_key(state, "q", MEMBERS) == (
            replace(state, page=TopPage.MEMBERS, scroll=None),
            KeyEffect.NOTHING,
        )


def test__no_members__only_the_end_is_left() -> None:
    nothing = Viewport(members=())
    assert after(TopState(), "down", "r", "enter", "e", "end", seen=nothing) == TopState()
    assert handle_key(TopState(), "q", nothing)[1] is KeyEffect.QUIT


@pytest.mark.parametrize(("width", "height"), [(80, 24), (60, 15), (200, 50), (20, 6), (2, 1)])
@pytest.mark.parametrize("selected", [1, 20, 150, 300])
def test__selected_member__is_visible_among_300(width: int, height: int, selected: int) -> None:
    lines = page(many(300), TopState(selected=f"Worker/{selected}"), width=width, height=height)
    if height > 1:
        assert sum(line.startswith(f"<Worker/{selected}  "[:width]) for line in lines) == 1


def test__members_that_do_not_fit__are_counted() -> None:
    assert page(many(300), TopState(selected="Worker/150"))[0].endswith(" of 300 members")
    assert page(many(3), TopState())[0] == "12:00:00"


def test__cause__fits_80_columns_and_the_rest_is_below() -> None:
    failed = member(1, "backing_off", member="Reports/1", pid=None, reason=f"{CAUSE}; exited with code 1; failure 12")
    tree = replace(TROUBLED.tree, members=(failed, member(2)))
    lines = page(build_top_listing(replace(TROUBLED, tree=tree), MEASURED), TopState())
    (row,) = (line for line in lines if line.startswith("<Reports/1"))
    assert CAUSE in row
    assert "Reports/1 backing off for 9s:" in lines[-3]
    assert lines[-2].endswith("exited with code 1; failure 12")


def test__last_line__names_the_keys_at_each_width() -> None:
    assert render_keys(TopState(), 80) == (
        "↑↓ select  enter log  e why  r restart  s stop  a start  d drain  ? help  q quit"
    )
    assert render_keys(TopState(), 40) == "enter log  r restart  ? help  q quit"
    assert render_keys(TopState(), 12) == "? help  q q…"


def test__what_to_do__is_on_the_first_screen_of_an_explanation() -> None:
    text = render_listing(
        build_explain_listing(EXPLAINED, width=80), OutputFormat.TABLE, width=80, has_colours=False
    ).split("\n")
    shown = move_advice_up(text)
    assert shown.index("what to do") < shown.index("events, the newest first")
    assert sorted(shown) == sorted(text)
    assert "" not in {before for before, line in pairwise(shown) if not line}


def test__help__fits_the_usual_terminal() -> None:
    shown = render_help_page(TopState(page=TopPage.HELP), width=80, height=24)
    assert len(shown) == 24
    assert not any("…" in line for line in shown)


def test__log__follows_new_lines_until_it_is_scrolled() -> None:
    def shown(state: TopState, count: int, dropped: int = 0) -> list[str]:
        lines = [f"line {number}" for number in range(dropped, count)]
        seen = Viewport(members=(), rows=wrap_text_rows(lines, 80, first=dropped), height=3)
        return render_text_page("log", state, seen, width=80, height=7)[2:5]

    seen = Viewport(members=(), rows=wrap_text_rows([f"line {number}" for number in range(10)], 80), height=3)
    state = TopState(selected="Worker/1", page=TopPage.LOG)
    assert shown(state, 10) == ["line 7", "line 8", "line 9"]
    assert shown(state, 12) == ["line 9", "line 10", "line 11"]
    scrolled = after(state, "up", "page up", seen=seen)
    assert shown(scrolled, 10) == ["line 4", "line 5", "line 6"]
    assert shown(scrolled, 12) == ["line 4", "line 5", "line 6"]
    assert shown(scrolled, 12, dropped=6) == ["line 6", "line 7", "line 8"]
    assert after(scrolled, "end", seen=seen) == after(scrolled, " ", "down", seen=seen) == state


@pytest.mark.parametrize(
    ("line", "rows"),
    [
        ("", [""]),
        ("abcd", ["abcd"]),
        ("abcdefghi", ["abcd", "efgh", "i"]),
        ("a漢字b", ["a漢", "字b"]),
        ("ab\x1b[31mcdef\x1b[0mg", ["ab\x1b[31mcd\x1b[0m", "\x1b[31mef\x1b[0mg"]),
    ],
)
def test__long_line__continues_below_in_its_colour(line: str, rows: list[str]) -> None:
    assert wrap_coloured(line, 4) == rows
