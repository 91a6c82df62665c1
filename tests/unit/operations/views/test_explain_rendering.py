"""The screen of a member or an agent, compared with files in golden and the published schema."""

from __future__ import annotations

import json
from dataclasses import replace
from datetime import UTC
from pathlib import Path
from typing import Any

import jsonschema
import pytest
from support.golden import expect_golden
from support.listings import EVENTS, EXPLAINED, NOW, ON_HOSTS, XDS_CLIENTS, member
from testbed.cluster import ROOT

from quaestor_actors.operations.views.explain import MemberExplanation, build_explain_listing
from quaestor_actors.operations.views.listing import OutputFormat, render_listing
from quaestor_actors.operations.views.next_step import describe_next_step

GOLDEN = Path(__file__).with_name("golden")
AGENT = replace(EXPLAINED, member=None, output=(), output_path=None, events=tuple(reversed(EVENTS)))
ELSEWHERE = replace(EXPLAINED, host=ON_HOSTS.hosts[2])
REJECTED = replace(EXPLAINED, rejecting_xds_clients=4 * XDS_CLIENTS[:1])
BOTH = {"explain": EXPLAINED, "explain-agent": AGENT, "explain-elsewhere": ELSEWHERE, "explain-rejected": REJECTED}


@pytest.mark.parametrize("name", BOTH)
@pytest.mark.parametrize("width", [60, 100, 160])
def test__screen__at_a_width(name: str, width: int) -> None:
    text = render_listing(build_explain_listing(BOTH[name], width=width, zone=UTC), OutputFormat.TABLE, width=width)
    assert max(map(len, text.splitlines())) <= width
    expect_golden(GOLDEN / f"{name}-{width}.txt", text)


@pytest.mark.parametrize("name", BOTH)
def test__wide__cuts_nothing(name: str) -> None:
    text = render_listing(build_explain_listing(BOTH[name], is_wide=True, zone=UTC), OutputFormat.WIDE)
    expect_golden(GOLDEN / f"{name}-wide.txt", text)


def test__colours__in_a_terminal() -> None:
    text = render_listing(
        build_explain_listing(EXPLAINED, width=100, zone=UTC), OutputFormat.TABLE, width=100, has_colours=True
    )
    expect_golden(GOLDEN / "explain-colours.txt", text)


@pytest.mark.parametrize("known", BOTH.values(), ids=list(BOTH))
def test__json__matches_its_schema_without_further_fields(known: MemberExplanation) -> None:
    schema: dict[str, Any] = json.loads((ROOT / "docs" / "reference" / "schemas" / "explain.json").read_text())
    document = json.loads(render_listing(build_explain_listing(known), OutputFormat.JSON))
    jsonschema.Draft7Validator.check_schema(schema)
    jsonschema.Draft7Validator(schema).validate(document)
    of_others = {
        "group",
        "peer",
        "locations",
        "errors",
        "others",
        *(() if known.host else ("cluster_host", "is_current")),
    }
    assert set(document) == set(schema["properties"]) - of_others
    assert set(document["agent"]) == set(schema["properties"]["agent"]["properties"])
    assert set(document["members"][0]) == set(schema["properties"]["members"]["items"]["properties"])
    assert set(document["events"][0]) == set(schema["properties"]["events"]["items"]["properties"])


@pytest.mark.parametrize(
    ("state", "fields", "expected"),
    [
        ("pending", {}, "starts when it is its turn"),
        ("starting", {"deadline": NOW + 3}, "restarted in 3.0s, unless it serves by then"),
        ("degraded", {"deadline": NOW + 30}, "checked again in 30s; replaced if it reaches `failureThreshold`"),
        ("draining", {"deadline": NOW + 90}, "gets its stop signal in 1m30s, or earlier if it is idle"),
        ("stopping", {"deadline": NOW - 1}, "killed now, unless it ends by then"),
        ("backing_off", {"deadline": NOW + 7.8}, "next try in 7.8s"),
        ("stopped", {}, "nothing, until you start it: quaestor start Worker/2"),
        ("failed", {}, "nothing, until you start it: quaestor start Worker/2"),
        ("serving", {}, "nothing"),
        ("drained", {}, "nothing, until you put it back: quaestor start Worker/2"),
        (
            "drained",
            {"awaits_idle": True},
            "finishes its requests; then nothing, until you put it back: quaestor start Worker/2",
        ),
        ("serving", {"recycle_at": NOW + 7200}, "replaced because of its age in 2h00m"),
        ("serving", {"due": "it is large"}, "replaced when it is its turn: it is large"),
    ],
)
def test__next_step__of_each_state(state: str, fields: dict[str, Any], expected: str) -> None:
    assert describe_next_step(member(2, state, **fields), EXPLAINED.agent, NOW) == expected


def test__next_step__of_a_member_whose_agent_waits() -> None:
    waiting = replace(EXPLAINED.agent, waits_for=("Store (serving)",))
    told = describe_next_step(member(2, "pending"), waiting, NOW)
    assert told == "starts when its agent no longer waits for Store (serving)"


def test__agent_with_a_rolling_restart__names_members_to_replace_and_the_aborted_restart() -> None:
    agent = replace(AGENT.agent, to_replace=("Worker/2",), aborted="Worker/1 did not serve")
    text = render_listing(build_explain_listing(replace(AGENT, agent=agent)), OutputFormat.TABLE)
    assert "  to replace  Worker/2\n" in text
    assert "  aborted     the last rolling restart: Worker/1 did not serve\n" in text
