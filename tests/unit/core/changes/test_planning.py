"""The plan of a change: the order of its steps, and what it says about each action."""

from __future__ import annotations

from dataclasses import replace

import pytest

from quaestor_actors.core.changes import interim, leaving
from quaestor_actors.core.changes.planning import NO_UNDO, OVERLAP, RunningMember, plan_change
from quaestor_actors.core.changes.verdict import Canary, ConfigurationChange
from quaestor_actors.core.probe import ProbeKind, ProbeSpec
from quaestor_actors.core.restart import RestartType
from quaestor_actors.core.spec import (
    ActorSpec,
    AgentSpec,
    BalancerSpec,
    ClusterSpec,
    Condition,
    JobSpec,
    RestartSpec,
    XdsSpec,
)
from quaestor_actors.core.tree.cluster_agents import ClusterAgents


def server(name, *after, **values):
    depends_on = tuple(
        (each, Condition.COMPLETED if each in {"Migrate", "Seed"} else Condition.SERVING) for each in after
    )
    return AgentSpec(agent_type=name, depends_on=depends_on, **{"executable": f"/bin/{name}", **values})


def step(name, *after):
    return server(name, *after, probe=ProbeSpec(kind=ProbeKind.NONE), restart=RestartSpec(type=RestartType.TEMPORARY))


def cluster(*agents, **values):
    return ClusterSpec(name="shop", agents=agents, **values)


def release(spec, *names):
    """Return a specification with other arguments for some agents, or for all."""
    changed = (replace(each, arguments="v2") if not names or each.agent_type in names else each for each in spec.agents)
    return replace(spec, agents=tuple(changed))


def plan_of(old, new, members=None, **how):
    return plan_change(old, None, new, members or {}, **how).plan


def effects(plan):
    return {action.subject: action.effect for action in plan.actions}


SHOP = cluster(
    server("Fixed", ports=(8000,)),
    server("Web", "Api", "Seed"),
    server("Api", "Migrate"),
    server("Mail"),
    step("Seed", "Migrate"),
    step("Migrate"),
)


def test__release__runs_migrations__then_proves_without_gaps__then_with__then_replaces():
    assert plan_of(SHOP, release(SHOP)).steps == (
        "run Migrate",
        "run Seed",
        "prove Api and Mail",
        "prove Web",
        "prove Fixed",
        "replace Api and Mail",
        "replace Web",
        "replace Fixed",
        "commit",
    )


def test__order__holds_through_an_unchanged_agent():
    old = cluster(server("Web", "Api"), server("Api", "Db"), server("Db", never_run_twice=True))
    assert plan_of(old, release(old, "Web", "Db")).steps[:2] == ("prove Db", "prove Web")


def test__database_of_a_migration__comes_first_although_it_must_stop():
    old = cluster(server("Mail"), server("Web", "Migrate"), step("Migrate", "Db"), server("Db", ports=(5432,)))
    assert plan_of(old, release(old)).steps[:3] == ("prove Db", "run Migrate", "prove Mail and Web")


def test__migration_that_has_not_completed__runs_in_the_next_change():
    old = cluster(server("Web", "Migrate"), step("Migrate"))
    plan = plan_of(old, release(old, "Web"), {"Migrate/1": RunningMember()})
    assert (plan.steps[0], plan.actions[0].subject) == ("run Migrate", "Migrate")


def test__rollback__runs_no_migration__and_says_so():
    plan = plan_of(release(SHOP), SHOP, {"Migrate/1": RunningMember(has_completed=True)}, is_rollback=True)
    assert not any(each.startswith("run") for each in plan.steps)
    assert effects(plan)["Migrate/1"] == f"it does not run; {NO_UNDO}"


def test__removals_and_jobs__belong_to_the_commit():
    old = cluster(server("Web", process_count=2), server("Mail"), server("Report", job=JobSpec()))
    plan = plan_of(old, release(cluster(server("Web"), old.agents[2])))
    assert [(each.subject, each.step) for each in plan.actions] == [
        ("Web/1", 1),
        ("Web/2", 3),
        ("Mail", 3),
        ("Report", 3),
    ]


@pytest.mark.parametrize(
    ("values", "member", "effect"),
    [
        ({}, RunningMember(), OVERLAP),
        ({"ports": (80,)}, RunningMember(can_share_port=True), OVERLAP),
        (
            {"ports": (80,)},
            RunningMember(),
            "stops first, because port 80 cannot be shared; the agent does not serve meanwhile",
        ),
        (
            {"never_run_twice": True, "process_count": 2},
            RunningMember(),
            "stops first, because it must never run twice",
        ),
    ],
)
def test__replacement__says_whether_two_processes_run_or_none(values, member, effect):
    old = cluster(server("Web", **values))
    action = plan_of(old, release(old), {"Web/1": member}).actions[0]
    assert (action.effect, action.has_gap) == (effect, effect != OVERLAP)


@pytest.mark.parametrize(
    ("old", "new", "released"),
    [
        ([server("Web", ports=(1, 2), process_count=2)], [server("Web", ports=(2, 3), process_count=2)], ()),
        ([server("Web", ports=(1, 2), process_count=2)], [server("Web", ports=(2, 1), process_count=2)], ("Web/1",)),
        ([server("Web", ports=(1, 2), process_count=2)], [server("Web", ports=(2,))], ("Web/2",)),
        (
            [server("A", ports=(1,)), server("B", ports=(2,))],
            [server("A", ports=(2,)), server("B", ports=(1,))],
            ("B/1", "A/1"),
        ),
        ([server("Web", ports=(1,))], [server("Shop", ports=(1,))], ("Web/1",)),
        ([server("Web")], [server("Shop", executable="/bin/Web")], ()),
        ([server("Db")], [server("Store", executable="/r2/Db", never_run_twice=True)], ("Db/1",)),
    ],
)
def test__member_stops_before_the_verdict__only_if_its_place_is_needed(old, new, released):
    planned = plan_change(cluster(*old), None, cluster(*new), {})
    assert planned.steps[0].released == released
    assert (plan_of(cluster(*old), cluster(*new), canary=Canary(count=1)).refusal is not None) == bool(released)


def test__digest__differs_with_a_secret_that_the_plan_does_not_show():
    old, first, second = (cluster(server("Web", secrets=(("PASSWORD", each),))) for each in "abc")
    assert plan_of(old, first).actions == plan_of(old, second).actions
    assert plan_of(old, first).digest == plan_of(old, first).digest != plan_of(old, second).digest


def test__change_during_a_canary__is_planned_from_the_last_good_one__and_undoes_the_canary():
    good = cluster(server("Web", process_count=2), server("Mail"))
    members = {"Web/1": RunningMember(is_changed=True), "Web/2": RunningMember()}
    plan = plan_change(
        release(good, "Web"),
        ConfigurationChange(number=2, previous_spec=good, canary=Canary(count=1)),
        release(good, "Mail"),
        members,
    ).plan
    assert ({each.subject for each in plan.actions}, plan.steps[0]) == ({"Web/1", "Mail/1"}, "prove Mail")


def test__until_the_commit__actors_and_the_balancer_stay__unless_new_members_may_need_it():
    old = cluster(actors=(ActorSpec(name="a", class_name="m:A"),), balancer=BalancerSpec())
    change, new = (
        ConfigurationChange(number=2, previous_spec=old),
        cluster(server("Web", essential=True), balancer=BalancerSpec(port=1)),
    )
    assert interim.merge(new, change) == replace(old, agents=(server("Web"),))
    with_xds = BalancerSpec(xds=XdsSpec(port=2))
    assert interim.merge(replace(new, balancer=with_xds), change).balancer == with_xds


def test__port_that_a_member_has_from_an_unfinished_change__means_a_gap():
    old, new = cluster(server("Web", ports=(8000,))), release(cluster(server("Web", ports=(9000,))))
    (action,) = plan_of(old, new, {"Web/1": RunningMember(port=9000)}).actions
    assert action.has_gap


def test__agent_that_awaits_several_others__always_names_the_same_one():
    renamed = frozenset(("New", f"Old{number:02}") for number in range(100))
    assert leaving.find_blockers(leaving.RemovedAgents(renamed=renamed), ClusterAgents())["New"] == "Old99"


def test__changed_balancer__announces_its_gap():
    (action,) = plan_of(cluster(balancer=BalancerSpec()), cluster(balancer=BalancerSpec(frontends=2))).actions
    assert action.has_gap


def test__agents_that_rest__are_tried_in_turn__and_all_but_the_last_rest_again():
    old = cluster(*(server(name, min_process_count=0) for name in "ABCD"))
    members = {f"{name}/1": RunningMember(is_resting=name != "B") for name in "ABCD"}
    steps = plan_change(old, None, release(old), members).steps
    assert [(each.agents, each.resting) for each in steps[:3]] == [(("A", "B"), ("A",)), (("C",), ("C",)), (("D",), ())]
