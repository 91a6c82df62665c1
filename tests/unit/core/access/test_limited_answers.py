"""The part of an answer that a token for some agents gets."""

from __future__ import annotations

from typing import Any

import pytest

from quaestor_actors.core.access.limited_answers import HIDDEN_PLACEHOLDER, TokenResponseFilter

NAMES = frozenset({"Web", "Web-Admin", "We", "Pay roll", "serving", "2026"})


def limit(schema: str, document: dict[str, Any]) -> list[Any]:
    return TokenResponseFilter(["web"], lambda: NAMES).apply(schema, [document])


def test__schema_without_a_rule__shows_nothing() -> None:
    assert limit("new", {"members": [{"member": "Web/1"}]}) == []


def test__fields_without_a_rule__are_emptied() -> None:
    document = {"cluster": "shop", "count": 2, "text": "salary", "list": ["salary"], "part": {"of": "salary"}}
    assert limit("status", document) == [{"cluster": "shop", "count": 2, "text": "", "list": [], "part": None}]


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ("Web/1 and Web-1.log are in Webshop", "Web/1 and Web-1.log are in Webshop"),
        ("Web waits: Web-Admin/1: salary\nof employee 7", f"Web waits: {HIDDEN_PLACEHOLDER}"),
        ("agent We gave up: salary", f"agent {HIDDEN_PLACEHOLDER}"),
        ("the cluster 'We' has no member Web/9", "the cluster 'We' has no member Web/9"),
        ("see agent/Pay roll", f"see agent/{HIDDEN_PLACEHOLDER}"),
        ("port 80 is taken by pid 7 (payroll)", f"port 80 is taken by {HIDDEN_PLACEHOLDER}"),
    ],
)
def test__text_of_an_own_member__ends_at_another_agent(text: str, shown: str) -> None:
    member = {"member": "Web/1", "state": "serving", "since": "2026-01-02T03:04:05.678+01:00"}
    found = limit("status", {"members": [{**member, "new": {"texts": [text]}}, {"member": "Web-Admin/1"}]})
    assert found == [{"members": [{**member, "new": {"texts": [shown]}}]}]


def test__own_output__stays_as_it_is() -> None:
    line = {"time": None, "member": "Web/1@a3", "text": "calling Web-Admin"}
    assert (limit("logs", line), limit("logs", {**line, "member": "We/1@a3"})) == ([line], [])


@pytest.mark.parametrize(("reason", "is_shown"), [("Web/1: exited", True), ("We/1: salary", False), ("salary", False)])
def test__failed_change__has_its_reason_only_for_the_agent_that_failed(reason: str, *, is_shown: bool) -> None:
    (found,) = limit("status", {"change": {"number": 2, "reason": reason, "differs": f"2 failed: {reason}"}})
    texts = (reason, f"2 failed: {reason}") if is_shown else (HIDDEN_PLACEHOLDER, HIDDEN_PLACEHOLDER)
    assert found["change"] == {"number": 2, "reason": texts[0], "differs": texts[1]}


def test__events_of_other_things_with_the_name_of_an_own_agent__are_left_out() -> None:
    own = [("member", "Web/1"), ("agent", "Web"), ("actor", "agent/Web"), ("location", "Web at h:1")]
    others = [(kind, "Web") for kind in ("cluster", "configuration", "host", "peers", "actor", "new")]
    events = [{"kind": kind, "subject": subject, "after": "changed"} for kind, subject in own + others]
    assert limit("events", {"events": events}) == [{"events": events[: len(own)]}]


def test__calls__at_members_of_other_agents_are_left_out__and_such_callers_hidden() -> None:
    calls = [{"member": member, "caller": "Pay roll (pid 7)"} for member in ("Web/1@a1", None, "Web-Admin/1")]
    shown = [{**each, "caller": HIDDEN_PLACEHOLDER} for each in calls[:2]]
    assert limit("call-log", {"calls": calls}) == [{"calls": shown}]


def test__explanation_of_a_service_or_another_agent__is_left_out() -> None:
    assert limit("explain", {"subject": "Web", "agent": None, "supervisor": None}) == []
    assert limit("explain", {"subject": "We", "agent": {"agent": "We"}, "supervisor": None}) == []
