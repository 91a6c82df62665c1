"""Single calls as a table and as a document."""

from __future__ import annotations

import json

import jsonschema
import pytest
from unit.adapters.records.test_call_log import CALL
from unit.operations.views.test_golden_output import schema_of, strict

from quaestor_actors.core.balancing.call_record import CallState
from quaestor_actors.core.call_query import CallQuery
from quaestor_actors.operations.views.calls import HostCall, build_calls_listing
from quaestor_actors.operations.views.listing import OutputFormat, render_listing

WAITING = CALL._replace(state=CallState.WAITING, result=None, size=None, member="", address="", release="", work_s=0)


def render(form, *calls):
    return render_listing(build_calls_listing([HostCall("a1", each) for each in calls], cluster="demo"), form)


def test__document__matches_its_schema_without_further_fields():
    document = json.loads(render(OutputFormat.JSON, CALL, WAITING._replace(waits_for="a free slot")))
    jsonschema.validate(document, strict(schema_of("call-log")))
    assert [(each["state"], each["result"], each["member"]) for each in document["calls"]] == [
        ("ended", "failed", "Tiles/2@a1"),
        ("waiting", None, None),
    ]


@pytest.mark.parametrize("form", [OutputFormat.TABLE, OutputFormat.WIDE, OutputFormat.TSV])
def test__texts_of_callers__forge_no_line_and_no_escape_code(form):
    text = "a\n\x1b[2J"
    _, row = render(form, CALL._replace(id=text, caller=text, method=text)).splitlines()
    assert "\x1b" not in row


@pytest.mark.parametrize(("calls", "has_hint"), [([], True), ([CALL], True), ([WAITING], False)])
def test__id_of_a_failed_or_unknown_call__points_to_the_logs(calls, has_hint):
    listing = build_calls_listing([HostCall("", each) for each in calls], cluster="demo", is_by_id=True)
    assert ("logs --grep" in "".join(listing.remarks)) == has_hint


def test__more_live_calls_than_wanted__those_at_members_and_the_longest_waits_stay():
    running = WAITING._replace(state=CallState.RUNNING, wait_s=0)
    waiting = [WAITING._replace(wait_s=each) for each in (5, 9, 1)]
    assert CallQuery(count=2).select([running, *waiting]) == [waiting[1], running]
