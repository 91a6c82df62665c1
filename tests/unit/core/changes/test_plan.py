"""The changes that a new specification makes in a running cluster."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from quaestor_actors.core.agent.launch import compute_launch_fingerprints
from quaestor_actors.core.changes import plan
from quaestor_actors.core.changes.plan import ChangePlan, PlanAction
from quaestor_actors.core.changes.planning import RunningMember, plan_change
from quaestor_actors.core.restart import Strategy
from quaestor_actors.core.spec import (
    AgentSpec,
    BalancerSpec,
    ClusterSpec,
    Floating,
    HostSpec,
    RecyclingSpec,
    ShutdownAction,
    StoreSpec,
)

WORKER = AgentSpec(agent_type="Worker", executable="/bin/worker", process_count=2, ports=(5161, 5162))
STORE = AgentSpec(agent_type="Store", executable="/bin/store")
OLD = ClusterSpec(name="demo", agents=(WORKER, STORE), balancer=BalancerSpec())


def with_worker(worker: AgentSpec) -> ClusterSpec:
    return replace(OLD, agents=(worker, STORE))


def actions(new: ClusterSpec, old: ClusterSpec = OLD) -> list[tuple[str, str]]:
    return [(action.verb, action.subject) for action in plan.build_plan(old, new).actions]


def test__diff__nothing_changed__is_empty() -> None:
    assert plan.build_plan(OLD, replace(OLD)) == ChangePlan()


def test__diff__new_cluster_name__is_refused_with_both_names() -> None:
    refused = plan.build_plan(OLD, replace(OLD, name="other"))
    assert refused.actions == ()
    assert refused.refusal == "the cluster is called 'demo', and its name cannot change to 'other' while it runs"


def test__diff__agent_added__starts() -> None:
    new = AgentSpec(agent_type="Cache", executable="/bin/cache", process_count=3)
    (action,) = plan.build_plan(OLD, replace(OLD, agents=(*OLD.agents, new))).actions
    assert action == PlanAction(subject="Cache", verb="start", detail="3 members, added")


def test__former_agents__are_removed_and_not_configured_again() -> None:
    without = replace(OLD, agents=(WORKER,))
    (store,) = plan.list_removed_agents(OLD, without)
    assert store == replace(STORE, shutdown_action=ShutdownAction.KILL)
    assert plan.list_removed_agents(without, replace(without, agents=()), (store,)) == (
        store,
        replace(WORKER, shutdown_action=ShutdownAction.KILL),
    )
    assert plan.list_removed_agents(without, OLD, (store,)) == ()


def test__diff__agent_removed__stops() -> None:
    (action,) = plan.build_plan(OLD, replace(OLD, agents=(WORKER,))).actions
    assert action == PlanAction(subject="Store", verb="stop", detail="1 member, no longer configured")


def test__diff__scaled_up_and_down__only_the_difference() -> None:
    assert actions(with_worker(replace(WORKER, process_count=3, ports=(5161, 5162, 5163)))) == [("start", "Worker/3")]
    assert actions(with_worker(replace(WORKER, process_count=1, ports=(5161,)))) == [("stop", "Worker/2")]


def test__diff__one_port__replaces_one_member() -> None:
    assert actions(with_worker(replace(WORKER, ports=(5161, 5170)))) == [("replace", "Worker/2")]


@pytest.mark.parametrize(
    "changed",
    [
        replace(WORKER, arguments="--fast"),
        replace(WORKER, executable="/bin/other"),
        replace(WORKER, environment=(("KEY", "value"),)),
        replace(WORKER, working_directory="/tmp"),  # noqa: S108 - a name, nothing is written there
        replace(WORKER, user="nobody"),
        replace(WORKER, umask=0o77),
        replace(WORKER, rlimits=(("nofile", 10),)),
        replace(WORKER, memory_limit_bytes=10**8),
        replace(WORKER, cpu_limit=0.5),
        replace(WORKER, host_name="127.0.0.1"),
    ],
)
def test__diff__what_a_process_is_started_with__replaces_all_members(changed: AgentSpec) -> None:
    assert actions(with_worker(changed)) == [("replace", "Worker/1"), ("replace", "Worker/2")]
    assert not set(compute_launch_fingerprints(WORKER).values()) & set(compute_launch_fingerprints(changed).values())


@pytest.mark.parametrize(
    "changed",
    [
        replace(WORKER, startup_deadline_s=1.0),
        replace(WORKER, recycling=RecyclingSpec(interval_s=60)),
        replace(WORKER, service_names=("Greeter",)),
        replace(WORKER, depends_on=()),
    ],
)
def test__diff__other_settings__stop_no_member(changed: AgentSpec) -> None:
    assert {verb for verb, _ in actions(with_worker(changed))} <= {"change"}
    assert compute_launch_fingerprints(WORKER) == compute_launch_fingerprints(changed)


def lines(new: ClusterSpec, old: ClusterSpec = OLD) -> list[str]:
    return [str(action) for action in plan.build_plan(old, new).actions]


def test__diff__scaled_and_another_setting__both_are_shown() -> None:
    changed = replace(WORKER, process_count=1, ports=(5161,), startup_deadline_s=1.0)
    assert lines(with_worker(changed)) == [
        "stop     Worker/2: no longer configured; processCount: 2 -> 1",
        "change   Worker: startupWaitSeconds: 8 -> 1",
    ]


def test__diff__secrets__are_in_no_line() -> None:
    secretive = replace(WORKER, environment=(("PASSWORD", "hunter2"),), arguments="--token hunter2")
    other = replace(WORKER, environment=(("PASSWORD", "hunter3"),), arguments="--token hunter3")
    for before, after in ((WORKER, secretive), (secretive, other), (other, WORKER)):
        found = plan.build_plan(with_worker(before), with_worker(after))
        assert len(found.actions) == 2
        assert "hunter" not in repr(found)


def test__diff__another_port__is_a_reason_only_for_its_own_member() -> None:
    moved = replace(WORKER, ports=(5161, 5170))
    ports = "ports: 5161-5162 -> 5161, 5170"
    assert lines(with_worker(moved)) == [f"replace  Worker/2: {ports}"]
    assert lines(with_worker(replace(moved, umask=0o27))) == [
        "replace  Worker/1: umask: not set -> 027",
        f"replace  Worker/2: umask: not set -> 027; {ports}",
    ]


def test__diff__agent_without_members_here__changes_for_later_ones() -> None:
    """Without an action the cluster would keep the old values, and start the next members with them."""
    idle = replace(WORKER, process_count=0)
    changed = replace(idle, arguments="--fast", ports=(1, 2))
    assert lines(with_worker(changed), with_worker(idle)) == [
        "change   Worker: commandLineArguments: not set -> --fast; ports: 5161-5162 -> 1-2"
    ]
    assert lines(with_worker(replace(changed, process_count=1)), with_worker(idle)) == [
        "start    Worker/1: added; processCount: 0 -> 1",
        "change   Worker: commandLineArguments: not set -> --fast",
    ]


def test__diff__order_of_agents__matters_if_later_ones_restart_too() -> None:
    reordered = replace(OLD, agents=(STORE, WORKER))
    assert lines(reordered) == []
    strategy = Strategy.REST_FOR_ONE
    assert lines(replace(reordered, strategy=strategy), replace(OLD, strategy=strategy)) == [
        "change   demo: agents: Worker, Store -> Store, Worker"
    ]


def test__diff__another_order_of_variables_and_limits__is_no_change() -> None:
    old = replace(WORKER, environment=(("A", "1"), ("B", "2")), rlimits=(("core", 0), ("nofile", 10)))
    new = replace(old, environment=old.environment[::-1], rlimits=old.rlimits[::-1])
    assert lines(with_worker(new), with_worker(old)) == []
    assert plan.keep_order(with_worker(old), with_worker(new)) == with_worker(old)
    assert lines(with_worker(replace(new, startup_deadline_s=1.0)), with_worker(old)) == [
        "change   Worker: startupWaitSeconds: 8 -> 1"
    ]


def test__summed_up__many_members_with_the_same_change__share_a_line() -> None:
    many = AgentSpec(agent_type="Many", executable="/bin/many", process_count=300)
    old = replace(OLD, agents=(WORKER, many))
    new = replace(old, agents=(replace(WORKER, umask=0o27), replace(many, umask=0o27)))
    found = plan_change(old, None, new, {"Many/7": RunningMember(is_stopped=True)}).plan
    assert len(found.actions) == 302
    umask = "umask: not set -> 027"
    assert [str(action).partition(" (step")[0] for action in plan.summarize_actions(found.actions)] == [
        f"replace  Many/1-6, 8-300 (299 members): {umask}",
        f"replace  Worker/1: {umask}",
        f"replace  Worker/2: {umask}",
        f"change   Many/7: {umask}; it is stopped, and changes at its next start",
    ]
    moved = [PlanAction(subject=f"F/{number}", verb="replace", detail=f"port {number}") for number in range(9)]
    assert plan.summarize_actions(moved) == tuple(moved)


@pytest.mark.parametrize(
    ("old", "new", "verb"),
    [
        (None, BalancerSpec(), "start"),
        (BalancerSpec(), None, "stop"),
        (BalancerSpec(), BalancerSpec(port=1), "replace"),
    ],
)
def test__diff__balancer__starts_stops_or_is_replaced(
    old: BalancerSpec | None, new: BalancerSpec | None, verb: str
) -> None:
    assert actions(replace(OLD, balancer=new), replace(OLD, balancer=old)) == [(verb, "balancer")]


def test__diff__cluster_setting__changes_without_a_stop() -> None:
    assert lines(replace(OLD, log_level="debug", heartbeat_interval_s=1.5)) == [
        "change   demo: heartBeatIntervalSeconds: 30 -> 1.5; logLevel: info -> debug"
    ]


def test__diff__services_outside_of_the_cluster__change_the_registry() -> None:
    outside = AgentSpec(agent_type="Worker", ports=(5163,))
    more = replace(outside, ports=(5163, 5164), process_count=2)
    assert lines(replace(OLD, static_agents=(more,)), replace(OLD, static_agents=(outside,))) == [
        "change   registry: the services outside of the cluster; Worker.ports: 5163 -> 5163-5164"
    ]
    assert lines(replace(OLD, static_agents=(more, outside)), replace(OLD, static_agents=(more,))) == [
        "change   registry: the services outside of the cluster; Worker[1].ports: not set -> 5163"
    ]


def test__fingerprints__members_on_their_own_ports__differ_and_repeat() -> None:
    assert len(set(compute_launch_fingerprints(WORKER).values())) == 2
    assert compute_launch_fingerprints(WORKER) == compute_launch_fingerprints(replace(WORKER))


HOSTS = (HostSpec(name="a1", address="10.0.0.1"), HostSpec(name="a2", address="10.0.0.2"))
FLOATING = replace(
    WORKER, agent_type="F", floating=Floating(agent="F", count=2), numbers=(2,), ports=(), service_names=("F",)
)


@pytest.mark.parametrize(
    ("changes", "names"),
    [
        ({"hosts": (replace(HOSTS[0], admin_port=1), HOSTS[1])}, "the address and adminPort of this host"),
        ({"host": "a2"}, "the name of this host"),
        ({"host": "a2", "cookie_file": "/cookie"}, "the name of this host and cookieFile"),
    ],
)
def test__diff__settings_of_running_actors__are_refused(changes: dict[str, Any], names: str) -> None:
    old = replace(OLD, hosts=HOSTS, host="a1")
    assert plan.build_plan(old, replace(old, **changes)) == ChangePlan(
        refusal=f"{names} cannot change while the cluster runs, as its actors were started with that; "
        "stop it on this host, and start it again"
    )


def test__diff__pinned_to_more_hosts__is_a_change_here() -> None:
    assert lines(with_worker(replace(WORKER, hosts=("a1", "a2")))) == ["change   Worker: hosts: not set -> a1, a2"]


def floating_actions(new: AgentSpec) -> list[str]:
    return [
        str(action) for action in plan.build_plan(replace(OLD, agents=(FLOATING,)), replace(OLD, agents=(new,))).actions
    ]


def test__diff__members_of_a_floating_agent__stay_where_they_are() -> None:
    assert floating_actions(replace(FLOATING, numbers=())) == []
    preferring = Floating(agent="F", count=2, prefer=("a1",))
    assert floating_actions(replace(FLOATING, numbers=(), floating=preferring)) == [
        "change   F: floating.prefer: not set -> a1"
    ]
    assert floating_actions(replace(FLOATING, numbers=(), arguments="--fast")) == [
        "replace  F/2: commandLineArguments: not set -> --fast"
    ]


def test__diff__another_etcd_under_a_floating_agent__is_refused() -> None:
    old = replace(OLD, agents=(FLOATING,), hosts=HOSTS, stores=(StoreSpec(endpoints=(("e1", 1), ("e2", 2))),))
    other = replace(old, stores=(StoreSpec(endpoints=(("e3", 1),)),))
    assert plan.build_plan(old, other).refusal == (
        "etcd cannot change while members float, as hosts with different etcds would run the same members; "
        "stop the cluster on all hosts, or keep an endpoint of the old etcd"
    )
    assert plan.build_plan(old, replace(other, agents=())).refusal is None
    assert plan.build_plan(old, replace(old, stores=(StoreSpec(endpoints=(("e3", 1), ("e2", 2))),))).refusal is None


def test__diff__members_with_another_token__are_not_replaced_by_a_configuration() -> None:
    old = replace(FLOATING, tokens=(7,))
    assert (
        plan.build_plan(replace(OLD, agents=(old,)), replace(OLD, agents=(replace(FLOATING, numbers=()),)))
        == ChangePlan()
    )


def test__diff__fewer_members_of_a_floating_agent__stops_the_last_ones() -> None:
    fewer = replace(FLOATING, numbers=(), floating=Floating(agent="F", count=1), process_count=1)
    assert floating_actions(fewer) == ["stop     F/2: no longer configured", "change   F: floating.count: 2 -> 1"]


def test__diff__floating_agent_added_or_removed__shows_the_number_of_members() -> None:
    with_floating = replace(OLD, agents=(*OLD.agents, replace(FLOATING, numbers=())))
    (added,) = plan.build_plan(OLD, with_floating).actions
    assert str(added) == "start    F: 2 members on all hosts together, added"
    (removed,) = plan.build_plan(with_floating, OLD).actions
    assert str(removed) == "stop     F: 2 members on all hosts together, no longer configured"


def test__diff__agent_that_begins_to_float__stops_its_members_here() -> None:
    old = replace(OLD, agents=(replace(FLOATING, floating=None, numbers=None),))
    actions = plan.build_plan(old, replace(OLD, agents=(replace(FLOATING, numbers=()),))).actions
    assert [(action.verb, action.subject) for action in actions] == [("stop", "F/1"), ("stop", "F/2"), ("change", "F")]


def test__members__are_those_of_this_host_with_their_own_ports() -> None:
    agent = replace(WORKER, process_count=3, ports=(1, 2, 3))
    assert agent.members == {"Worker/1": 1, "Worker/2": 2, "Worker/3": 3}
    some = replace(agent, numbers=(3, 1))
    assert some.members == {"Worker/3": 3, "Worker/1": 1}
    assert compute_launch_fingerprints(some) == {
        name: compute_launch_fingerprints(agent)[name] for name in ("Worker/3", "Worker/1")
    }
    assert replace(agent, numbers=()).members == {}


# Files, programs and users that are missing


BARE = AgentSpec(agent_type="Bare", executable="/opt/bin/tool")
WITH_FILES = AgentSpec(agent_type="Old", executable="/mnt/run", working_directory="/mnt", user="app")
OLD_WITH_FILES = ClusterSpec(name="a", agents=(WITH_FILES, BARE), balancer=BalancerSpec(certificate="/mnt/own.pem"))
AWAY = (
    "no such program; looked for /mnt/run",
    "there is no directory /mnt; create it or name another",
    "there is no user 'app' on this machine",
    "there is no file /mnt/own.pem",
)


def lacking(*agents: AgentSpec, complaints: tuple[str, ...]) -> ClusterSpec:
    return replace(OLD_WITH_FILES, agents=agents, lacks=complaints)


def test__missing_disk__does_not_prevent_other_changes() -> None:
    other = AgentSpec(agent_type="New", executable="/bin/sleep")
    assert plan.lacks_nothing_new(
        OLD_WITH_FILES, lacking(replace(WITH_FILES, process_count=3), BARE, other, complaints=AWAY)
    )
    places = ("/etc/quaestor/tool", "/usr/bin/tool", "/opt/bin/tool")
    unfound = replace(BARE, executable=places[0], places=places)
    assert plan.lacks_nothing_new(
        OLD_WITH_FILES,
        lacking(WITH_FILES, unfound, complaints=(f"no such program; looked for {places[0]} and in PATH",)),
    )


@pytest.mark.parametrize(
    ("changes", "complaint"),
    [
        ({"executable": "/mnt/rnu", "places": ("/mnt/rnu",)}, "no such program; looked for /mnt/rnu"),
        ({"working_directory": "/srv"}, "there is no directory /srv; create it or name another"),
        ({"user": "ap"}, "there is no user 'ap' on this machine"),
    ],
)
def test__typing_error_in_a_changed_file__is_refused(changes: dict[str, str], complaint: str) -> None:
    changed = lacking(replace(WITH_FILES, **changes), BARE, complaints=(*AWAY, complaint))
    assert not plan.lacks_nothing_new(OLD_WITH_FILES, changed)
    assert plan.build_plan(OLD_WITH_FILES, changed).refusal == "; ".join(changed.lacks)
