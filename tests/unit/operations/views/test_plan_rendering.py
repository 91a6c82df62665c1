"""The plan for a configuration that is already in force."""

from __future__ import annotations

from dataclasses import replace

from support.listings import SHOWN, member

from quaestor_actors.actors.messages.view import AgentView
from quaestor_actors.core.changes.plan import ChangePlan, PlanAction
from quaestor_actors.operations.views.listing import OutputFormat, render_listing
from quaestor_actors.operations.views.plan import build_plan_listing, list_unfinished

AGENT = AgentView(agent="Worker", phase="running", reason="", waits_for=(), to_replace=("Worker/1", "Worker/2"))
MEMBERS = (
    member(1, "stopping", reason="its configuration changed"),
    member(2),
    member(3, "starting", reason="added"),
    member(4, "backing_off"),
    member(5),
)


def test__configuration_in_force__lists_unfinished_and_pending_actions() -> None:
    doing = list_unfinished(replace(SHOWN.tree, agents=(AGENT,), members=MEMBERS))
    assert [str(action) for action in doing] == [
        "replace  Worker/1: under way: stopping: its configuration changed",
        "replace  Worker/2: not begun, as it is not its turn yet",
        "start    Worker/3: under way: starting: added",
    ]
    listing = build_plan_listing({"": ChangePlan()}, cluster="demo", file="f", unfinished_actions=doing)
    assert listing.remarks == ("f: the cluster has it, and is still carrying it out",)
    assert (listing.document["actions"], len(listing.document["under_way"])) == ([], 3)


def test__terminal__long_lines_go_on_below() -> None:
    detail = "commandLineArguments: --workers 2 -> --workers 4; startupWaitSeconds: 8 -> 20"
    plan = ChangePlan(actions=(PlanAction(subject="Worker/1", verb="replace", detail=detail),))
    listing = build_plan_listing({"": plan}, cluster="demo", file="f", width=50)
    assert render_listing(listing, OutputFormat.TABLE, width=50).splitlines() == [
        "replace  Worker/1: commandLineArguments: --workers",
        "         2 -> --workers 4; startupWaitSeconds: 8",
        "         -> 20",
    ]
    whole = build_plan_listing({"": plan}, cluster="demo", file="f")
    assert render_listing(whole, OutputFormat.TABLE) == f"replace  Worker/1: {detail}"
