"""The tokens of the API: their file, and the rights that they give."""

from __future__ import annotations

import pytest

from quaestor_actors.core.access.api_access import (
    ApiPermission,
    ApiToken,
    build_api_token,
    derive_token,
    describe_unknown_agents,
    find_matching_token,
    is_selector_allowed,
    limit_selectors_to_token,
    parse_tokens_file,
)

SECRET = "0123456789abcdef0123"  # noqa: S105 - of this test alone
FILE = f"""\
# the team's
deploy-bot  operate  {SECRET}a

Grafana Read {SECRET}b
web-team operate {SECRET}c Worker Prices
"""
NO_NAMES = ("//", ";", "--", "-Pay", "!Pay", "*", "Pay*", "Pay/1", "Pay,", "Pay#", "(or", "NOT", "except", "a\u200b")
LIMITED = build_api_token("web-team", SECRET, ApiPermission.OPERATE, ["Worker", "Prices"])


@pytest.mark.parametrize("sign", ["\f", "\u2028", "\x85"])
def test__comment__lasts_to_the_end_of_its_line(sign: str) -> None:
    assert not parse_tokens_file(f"# retired:{sign}old operate {SECRET}\n".encode())


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("line_end", ["\n", "\r\n"])
def test__file__is_read_as_people_save_it(encoding: str, line_end: str) -> None:
    bot, grafana, team = parse_tokens_file(FILE.replace("\n", line_end).encode(encoding))
    assert (bot.name, bot.permission, bot.agents) == ("deploy-bot", ApiPermission.OPERATE, ())
    assert (grafana.name, grafana.permission) == ("Grafana", ApiPermission.READ)
    assert team.agents == ("Worker", "Prices")


@pytest.mark.parametrize(
    ("line", "why"),
    [
        (f"bot {SECRET}", "line 2: expected NAME read"),
        (f"bot write {SECRET}", "line 2: expected NAME read"),
        ("bot read 1234", "line 2: the token is shorter than 20 characters"),
        (f"a read {SECRET}", "line 2: a second token with the name of line 1"),
        *((f"bot read {SECRET} Web {word} Billing", "line 2: expected an agent's name") for word in NO_NAMES),
        (f"bot read {SECRET} Web {SECRET}/", "line 2: expected an agent's name, found a word of 21 characters; list"),
    ],
)
def test__wrong_line__is_named_without_the_token(line: str, why: str) -> None:
    with pytest.raises(ValueError, match=why) as caught:
        parse_tokens_file(f"a read {SECRET}x\n{line}\n".encode())
    assert SECRET not in str(caught.value)


def test__file_that_is_no_text__is_named() -> None:
    with pytest.raises(ValueError, match="not text"):
        parse_tokens_file(b"bot read \xff\xfe\xff")


def test__shown_token__gives_its_holder_and_no_other() -> None:
    tokens = parse_tokens_file(FILE.encode())
    found = find_matching_token(tokens, f"{SECRET}b")
    assert isinstance(found, ApiToken)
    assert found.name == "Grafana"
    assert [find_matching_token(tokens, each) for each in ("", SECRET, f"{SECRET}b ", f"{SECRET}\udcff")] == [None] * 4


def test__own_token__follows_from_the_cookie_alone() -> None:
    assert derive_token(b"a" * 32) == derive_token(b"a" * 32) != derive_token(b"b" * 32)


@pytest.mark.parametrize(
    ("rest", "agents"),
    [
        ("Web  # never touch Billing", ("Web",)),
        ("Web #Billing", ("Web",)),
        ("# for all", ()),
        ("Büro c++ my.app_2 Web@2 Notes", ("Büro", "c++", "my.app_2", "Web@2", "Notes")),
    ],
)
def test__words_after_a_token__are_agents_until_a_comment(rest: str, agents: tuple[str, ...]) -> None:
    (token,) = parse_tokens_file(f"team read #{SECRET}#x {rest}".encode())
    assert token.agents == agents
    assert find_matching_token([token], f"#{SECRET}#x") is token


def test__agent_that_is_not_configured__is_named_with_a_remedy_but_no_token() -> None:
    content = f"\nteam read {SECRET} web Wrker all {SECRET}b # Gone".encode()
    assert describe_unknown_agents(content, ["Web", "Worker"]) == [
        "line 2: 'Wrker' is no agent of this cluster; did you mean Worker?",
        "line 2: 'all' is no agent of this cluster; for the whole cluster, name no agent",
        "line 2: a word of 21 characters is no agent of this cluster; remove the word, or begin a comment with #",
    ]


def test__limited_token__may_name_its_agents_alone() -> None:
    allowed = ["worker/2@a3", "Prices", "Worker/*", "Worker@*", "all", "*@a4"]
    others = ["Billing/1", "Worker*", "Work", "Worker2", "Worker/Billing", "Worker/../Billing/1", "agent/Billing", ""]
    assert [
        each for each in allowed + others if is_selector_allowed(LIMITED, each, ["a3", "a4"], may_be_all=True)
    ] == allowed
    assert not is_selector_allowed(LIMITED, "all", [""], may_be_all=False)


def test__name_with_an_at_sign__is_another_agent_on_one_machine() -> None:
    assert not any(is_selector_allowed(LIMITED, each, [""], may_be_all=True) for each in ("Worker@a4", "Worker@a4/1"))


@pytest.mark.parametrize(
    ("selectors", "narrowed"),
    [
        ((), ("Worker@*", "all/*@*", "Billing@a3@*")),
        (("ALL", "Worker/1"), ("Worker@*", "all/*@*", "Billing@a3@*", "Worker/1")),
        (("*@A4",), ("Worker@a4",)),
    ],
)
def test__all__means_the_agents_of_a_limited_token(selectors: tuple[str, ...], narrowed: tuple[str, ...]) -> None:
    agents = {None: ["Billing", "Worker", "Worker2", "all", "Billing@a3"], "a4": ["Billing", "Worker"]}
    token = build_api_token("team", SECRET, ApiPermission.OPERATE, ["worker", "Absent", "all", "Billing@a3"])
    assert limit_selectors_to_token(token, selectors, ["a3", "a4"], agents.__getitem__) == narrowed
    unlimited = build_api_token("bot", SECRET, ApiPermission.READ)
    assert limit_selectors_to_token(unlimited, selectors, ["a3", "a4"], agents.__getitem__) == selectors
