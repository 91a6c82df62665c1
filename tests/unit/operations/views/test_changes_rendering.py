"""How the last configuration has turned out, in `status` and `explain`, and canaries beside the other members."""

from __future__ import annotations

from dataclasses import replace

import pytest
from support.listings import NOW, SHOWN, member

from quaestor_actors.actors.messages.view import AgentView, ConfigurationView, HostView, LoadView, MemberView, TreeView
from quaestor_actors.core.event import Event, EventKind
from quaestor_actors.operations.views.canary import (
    CanaryCohort,
    build_canary_cohorts,
    format_cohort_table,
)
from quaestor_actors.operations.views.changes import describe_change
from quaestor_actors.operations.views.explain import MemberExplanation, build_explain_listing
from quaestor_actors.operations.views.listing import OutputFormat, render_listing
from quaestor_actors.operations.views.status import ClusterStatus, build_status_listing

GOOD = ConfigurationView(number=3, result="good", reason="", at=NOW - 70, by="ann", how="apply", former=2)
TRIAL = replace(GOOD, result="on_trial")
CANARY = replace(GOOD, result="canary", canary="1")
ROLLED_BACK = replace(
    GOOD,
    result="rolled_back",
    reason="Worker/1: no model",
    differs="configuration 3 failed, and 2 is in force again: Worker/1: no model",
)
PAUSED = replace(
    ROLLED_BACK, result="paused", differs="configuration 3 failed, and the change is paused: Worker/1: no model"
)
KEPT_OUT = replace(GOOD, differs="the files have changed since configuration 3, which stays in force")
CALM = AgentView(agent="Worker", phase="running", reason="", waits_for=())
CHANGING = replace(CALM, affected=4, changed=1, to_replace=("Worker/2", "Worker/3", "Worker/4"))
FAULTS = ("conf.yml:3:1: agentz: unknown key", "conf.yml:9:1: another one")
REFUSED = (
    "the changed configuration cannot be used, and the previous one stays in force: conf.yml:3:1: agentz: unknown key; "
    "`quaestor check` names 1 more"
)


RETRY = "`quaestor apply` deploys the current files"
HAS_IT = "for 1m10s: 1 of 4 members has it"
SETTLES = "for 1m10s: 0 of 4 members have it; the first successor must serve for 3s more"
DECIDE = "`quaestor promote` gives it to all, `quaestor abort` brings back 2"


@pytest.mark.parametrize(
    ("change", "agent", "line"),
    [
        (None, CALM, ""),
        (GOOD, CALM, ""),
        (replace(TRIAL, former=None), CALM, ""),
        (TRIAL, CHANGING, f"configuration 3 is on trial {HAS_IT}"),
        (TRIAL, replace(CHANGING, changed=0, settles_at=NOW + 2.5), f"configuration 3 is on trial {SETTLES}"),
        (CANARY, CHANGING, f"configuration 3 is a canary {HAS_IT}; {DECIDE}"),
        (ROLLED_BACK, CALM, f"{ROLLED_BACK.differs}; {RETRY}"),
        (PAUSED, CALM, f"{PAUSED.differs}; correct the files, or `quaestor abort` brings back 2"),
        (KEPT_OUT, CALM, f"{KEPT_OUT.differs}; {RETRY}"),
    ],
)
def test__last_configuration__has_a_line_unless_it_is_in_force(
    change: ConfigurationView | None, agent: AgentView, line: str
) -> None:
    assert describe_change(change, [agent], NOW) == ([line] if line else [])


def test__files_with_faults__are_told_instead_of_a_failure_before_them() -> None:
    assert describe_change(ROLLED_BACK, [CALM], NOW, FAULTS) == [REFUSED]
    assert describe_change(TRIAL, [CHANGING], NOW, FAULTS) == [
        f"configuration 3 is on trial {HAS_IT}",
        REFUSED,
    ]


def tree(change: ConfigurationView, agent: AgentView, *members: MemberView) -> TreeView:
    return replace(SHOWN.tree, change=change, agents=(agent,), members=members)


def test__status__trial__is_told_once_and_successors_in_their_rows() -> None:
    one = member(1, beside="its successor (pid 77, port 5199) is serving")
    text = render_listing(build_status_listing(replace(SHOWN, tree=tree(TRIAL, CHANGING, one))), OutputFormat.WIDE)
    assert "to be replaced" not in text
    assert text.count("on trial") == 1
    assert "cluster start; its successor (pid 77, port 5199) is serving" in text


def test__status__several_hosts__each_tells_its_own_configuration() -> None:
    trees = {"a1": tree(GOOD, CALM, member(1)), "a2": tree(ROLLED_BACK, CALM, member(1))}
    hosts = tuple(
        HostView(name=name, address="", state="joined", since=NOW, reason="", tree=each, tree_at=NOW, is_current=True)
        for name, each in trees.items()
    )
    shown = ClusterStatus(tree=trees["a1"], launcher_pid=1, now=NOW, own_host="a1", hosts=hosts, config_errors=FAULTS)
    head = build_status_listing(shown).header_lines
    assert f"a1: {REFUSED}" in head
    assert [line for line in head if line.startswith("a2: ")] == [f"a2: {ROLLED_BACK.differs}; there {RETRY}"]


def explained(change: ConfigurationView, agent: AgentView, one: MemberView | None) -> str:
    known = MemberExplanation(
        cluster="demo",
        agent=agent,
        member=one,
        members=(),
        supervisor=None,
        process_started_at=None,
        events=(),
        output=(),
        output_path=None,
        now=NOW,
        change=change,
    )
    return render_listing(build_explain_listing(known), OutputFormat.TABLE)


def test__explain__tells_which_configuration_a_member_has() -> None:
    assert "change      configuration 3 is a canary" in explained(CANARY, CHANGING, None)
    assert "it has configuration 3, which is on trial" in explained(CANARY, CHANGING, member(1, is_changed=True))
    assert "it has configuration 2, while 3 is on trial" in explained(CANARY, CHANGING, member(2))
    assert "beside it   its successor" in explained(TRIAL, CHANGING, member(2, beside="its successor is starting"))
    assert "and 2 is in force again" in explained(ROLLED_BACK, CALM, None)
    assert "change" not in explained(ROLLED_BACK, replace(CALM, agent="Other"), None)


# Canaries beside the other members


def event(number: int, after: str, reason: str = "cluster start", **changes: object) -> Event:
    values: dict[str, object] = {
        "at": NOW - 9,
        "kind": EventKind.MEMBER,
        "subject": f"Worker/{number}",
        "before": None,
        "after": after,
        "reason": reason,
        "restarts": 1,
    }
    return Event(**{**values, **changes})  # type: ignore[arg-type]  # the fields' types are mixed


def test__canary__both_sides__have_what_has_happened_with_their_configuration() -> None:
    members = [
        member(1, is_changed=True, error_rate=0.4),
        member(2, error_rate=0.0),
        member(3, "backing_off", port=None),
        member(4, error_rate=0.05),
    ]
    events = [
        event(1, "successor starting", "its configuration changed"),
        # Until its successor takes over, Worker/1 has the last good configuration.
        event(1, "starting", "it was killed", failed=True),
        event(1, "successor serving", "its configuration changed"),
        event(1, "serving", "its configuration changed"),
        event(1, "former draining", "its successor serves", failed=True),
        event(1, "starting", "exited with code 1; restarted", failed=True),
        event(1, "starting", "restarted by hand"),
        event(3, "backing_off", "exited with code 1", failed=True),
        event(4, "starting", "added to the configuration", restarts=0),
    ]
    loads = [LoadView(service="Worker", address=f"localhost:{5160 + n}", standing="", load=n / 8) for n in (1, 2, 4)]
    found = build_canary_cohorts({"": tree(CANARY, CHANGING, *members)}, {"": events}, {"": loads})
    old = CanaryCohort(
        agent="Worker",
        cluster_host=None,
        configuration=2,
        is_canary=False,
        members=["Worker/2", "Worker/3", "Worker/4"],
        serving=2,
        failures=1,
        restarts=0,
        load=0.375,
        error_rate=0.025,
    )
    new = CanaryCohort(
        old,
        configuration=3,
        is_canary=True,
        members=["Worker/1"],
        serving=1,
        failures=1,
        restarts=2,
        load=0.125,
        error_rate=0.4,
    )
    assert found == [old, new]
    assert format_cohort_table(found, 90) == [
        "CONFIGURATION  SERVING  FAILURES  RESTARTS  LOAD  ERRORS  MEMBERS",
        "2              2/3      1         0         0.38  2.5%    Worker/2, Worker/3 and Worker/4",
        "3 canary       1/1      1         2         0.12  40%     Worker/1",
    ]
    assert [each["configuration"] for each in found] == [2, 3]


def test__canary__successor_that_still_proves_itself__is_no_restart_of_the_member() -> None:
    events = [event(1, "successor starting", "its configuration changed")]
    old, new = build_canary_cohorts({"": tree(CANARY, CHANGING, member(1))}, {"": events}, {})
    assert (old["restarts"], old["load"], new["members"]) == (0, None, [])
    assert format_cohort_table([old, new], None)[2].split() == [
        "3",
        "canary",
        "0/0",
        "0",
        "0",
        "-",
        "-",
        "none",
        "of",
        "Worker",
    ]


def test__canary__agents_that_it_does_not_change__are_left_out() -> None:
    assert (
        build_canary_cohorts({"a1": tree(CANARY, CALM, member(1)), "a2": tree(TRIAL, CHANGING, member(1))}, {}, {})
        == []
    )


def test__files_change_during_a_canary__have_a_line_of_their_own():
    differs = "the files have changed since configuration 3"
    assert describe_change(replace(CANARY, differs=differs), [CHANGING], NOW)[1:] == [f"{differs}; {RETRY}"]
