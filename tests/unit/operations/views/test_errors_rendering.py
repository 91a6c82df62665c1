"""Error rates and ejections in `status`, `top` and `explain`."""

from __future__ import annotations

import json
from dataclasses import replace
from pathlib import Path
from typing import Any

import jsonschema
import pytest
from support.listings import EXPLAINED, MEASURED, NOW, ON_HOSTS, SERVICE, TROUBLED, load_view, member

from quaestor_actors.actors.messages.view import LoadView, add_error_rates, describe_error_rate
from quaestor_actors.core.balancing.ejection import CallCounts, Ejection
from quaestor_actors.operations.views.explain import build_explain_listing
from quaestor_actors.operations.views.listing import (
    OutputFormat,
    OutputListing,
    render_listing,
    resolve_document,
)
from quaestor_actors.operations.views.status import (
    ClusterStatus,
    build_status_listing,
    list_problems,
    with_member_loads,
)
from quaestor_actors.operations.views.top import build_top_listing

SCHEMAS = Path(__file__).parents[4] / "docs" / "reference" / "schemas"
REASON = Ejection(since=0, member_calls=CallCounts(10, 9), sibling_calls=CallCounts(40, 0)).reason
WELL = replace(load_view(5161, 0.5), error_rate=0.0)
EJECTED = replace(load_view(5162, 0.0), error_rate=0.9, ejected_at=NOW - 3, ejection=REASON)
HEALTHY = replace(TROUBLED, tree=replace(TROUBLED.tree, members=(member(1), member(2))))


def shown(*loads: LoadView) -> ClusterStatus:
    return with_member_loads(HEALTHY, {"": loads})


def checked(listing: OutputListing[Any], schema: str) -> Any:
    document = json.loads(json.dumps(resolve_document(listing)))
    jsonschema.validate(document, json.loads((SCHEMAS / f"{schema}.json").read_text()))
    return document


def test__status__of_a_healthy_cluster__is_the_same_table() -> None:
    found = build_status_listing(shown(WELL, replace(load_view(5162, 0.0), error_rate=0.0005)))
    assert render_listing(found, OutputFormat.TABLE) == render_listing(
        build_status_listing(HEALTHY), OutputFormat.TABLE
    )
    assert [each["error_rate"] for each in checked(found, "status")["members"]] == [0.0, 0.0005]


def test__status__ejected_member__stands_out_with_its_reason() -> None:
    found = build_status_listing(shown(WELL, EJECTED))
    lines = render_listing(found, OutputFormat.TABLE).splitlines()
    assert "1/2 members serving, 1 ejected" in lines[0]
    assert lines[-3:] == [
        "MEMBER    STATE    SINCE  PID   PORT  RESTARTS  ERRORS  WHY",
        "Worker/1  serving  9s     4121  5161  0         0%      cluster start",
        "Worker/2  ejected  3s     4122  5162  0         90%     9 of 10 calls failed, and 0 of 40 on other members",
    ]
    assert "\x1b[31mejected" in render_listing(found, OutputFormat.TABLE, has_colours=True)
    (trouble,) = list_problems(shown(WELL, EJECTED))
    assert (trouble.members, trouble.reason, trouble.has_recovered) == (("Worker/2",), REASON, False)
    assert trouble.remedy.startswith("other members of Worker fail fewer calls")


def test__status__for_programs__keeps_the_state_and_the_places_of_the_columns() -> None:
    found = build_status_listing(shown(WELL, EJECTED))
    before = render_listing(build_status_listing(HEALTHY), OutputFormat.TSV).splitlines()[-1].split("\t")
    assert render_listing(found, OutputFormat.TSV).splitlines()[-1].split("\t") == [*before[:-1], "0.9000"]
    entry = checked(found, "status")["members"][1]
    assert (entry["state"], entry["error_rate"], entry["ejection"]) == ("serving", 0.9, REASON)
    assert entry["ejected_at"].startswith("1970-")


def test__status__of_several_hosts__has_the_errors_of_each_member_on_its_host() -> None:
    hosts = tuple(replace(ON_HOSTS.hosts[0], name=name, tree=HEALTHY.tree) for name in ("a1", "a2"))
    found = build_status_listing(with_member_loads(replace(ON_HOSTS, hosts=hosts), {"a2": [EJECTED]}))
    assert [line.split()[:3] for line in render_listing(found, OutputFormat.TABLE).splitlines() if REASON in line] == [
        ["Worker/2", "a2", "ejected"]
    ]


def test__top__has_an_ejected_member_first() -> None:
    found = build_top_listing(shown(WELL, EJECTED), MEASURED)
    assert render_listing(found, OutputFormat.TABLE).splitlines()[-2].split()[:7] == [
        "Worker/2",
        "ejected",
        "3s",
        "-",
        "-",
        "0.00",
        "90%",
    ]


def test__explain__member_and_agent__have_the_rate_the_reason_and_a_remedy() -> None:
    members = shown(WELL, EJECTED).tree.members
    known = replace(EXPLAINED, member=members[1], members=members, events=())
    text = render_listing(build_explain_listing(known), OutputFormat.TABLE)
    assert text.startswith(f"Worker/2: ejected for 3s\n  why         {REASON}\n")
    assert "errors      90% of its recent calls" in text
    assert "next        it gets a few calls" in text
    assert checked(build_explain_listing(known), "explain")["advice"][0].startswith("other members of Worker")
    text = render_listing(build_explain_listing(replace(known, member=None)), OutputFormat.TABLE)
    assert f"members     Worker/2 ejected for 3s, errors 90%: {REASON}" in text
    assert "Worker/2: other members of Worker fail fewer calls" in text


def test__explain__service__has_ejected_locations_first() -> None:
    address = SERVICE.entries[1].location.address
    found = build_explain_listing(replace(SERVICE, loads={**SERVICE.loads, address: replace(EJECTED, address=address)}))
    first = render_listing(found, OutputFormat.TABLE).splitlines()[1]
    assert first.startswith(f"  locations   {address} ")
    assert first.endswith(f": ejected, load 0.00, errors 90%: {REASON}")
    assert checked(found, "explain")["errors"][-1]["error_rate"] == 0.9


def test__server_with_several_services__has_the_errors_of_the_ejected_one() -> None:
    (found,) = add_error_rates([member(2)], [replace(load_view(5162, 0.0, service="Report"), error_rate=1.0), EJECTED])
    assert (found.error_rate, found.ejection) == (0.9, f"Worker: {REASON}")


def test__member_that_no_longer_serves__is_not_shown_as_ejected() -> None:
    drained, ended = add_error_rates([member(2, "drained"), member(2, "backing_off", pid=None)], [EJECTED])
    assert (drained.display_state, ended.display_state, ended.error_rate) == ("drained", "backing_off", None)


@pytest.mark.parametrize(("rate", "text"), [(0, "0%"), (0.0001, "<0.1%"), (0.025, "2.5%"), (1, "100%")])
def test__error_rate__for_people(rate: float, text: str) -> None:
    assert describe_error_rate(rate) == text
