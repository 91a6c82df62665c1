"""The floating members of a host, by its grant."""

from __future__ import annotations

from dataclasses import replace

from support.agent_story import create_agent_state

from quaestor_actors.core.agent.launch import compute_launch_fingerprints
from quaestor_actors.core.agent.rules import build_member_rules, build_spec_changed_event
from quaestor_actors.core.agent.state import AgentSpecChanged, AgentStartRequested
from quaestor_actors.core.agent.supervision import decide_agent
from quaestor_actors.core.hosts.floating import (
    find_applied_grant,
    limit_to_grant,
    parse_floating_member_names,
)
from quaestor_actors.core.spec import AgentSpec, ClusterSpec, Floating, Slot
from quaestor_actors.core.tree.actor_settings import list_placeable_agents

CRON = Floating(agent="Cron", count=2)
SPEC = ClusterSpec(
    name="demo",
    agents=(
        AgentSpec(agent_type="Cron", executable="/bin/cron", process_count=2, floating=CRON, numbers=(), ports=(1, 2)),
        AgentSpec(agent_type="Worker", executable="/bin/worker"),
    ),
)


def test__nothing_granted__floating_agents_have_no_members() -> None:
    cron, worker = limit_to_grant(SPEC, {}).agents
    assert (cron.members, worker.members) == ({}, {"Worker/1": 1})
    assert list_placeable_agents(SPEC) == (CRON,)


def test__granted_members__have_tokens_and_other_members_have_none() -> None:
    cron, worker = limit_to_grant(SPEC, {Slot("Cron", 2): 17, Slot("Worker", 1): 4, Slot("Gone", 1): 5}).agents
    assert cron.members == {"Cron/2": 2}
    assert (cron.token(1), cron.token(2), worker.token(1)) == (None, 17, None)


def test__granted_member_that_is_no_longer_configured__is_left_out() -> None:
    cron, _ = limit_to_grant(SPEC, {Slot("Cron", 3): 1, Slot("Cron", 1): 2}).agents
    assert cron.members == {"Cron/1": 1}


def test__another_token__is_another_process() -> None:
    first, second = (limit_to_grant(SPEC, {Slot("Cron", 1): token}).agents[0] for token in (1, 2))
    assert compute_launch_fingerprints(first).keys() == compute_launch_fingerprints(second).keys() == {"Cron/1"}
    assert compute_launch_fingerprints(first) != compute_launch_fingerprints(second)


def test__floating_members_that_come_and_go__have_reasons_of_their_own() -> None:
    pinned, floating = (
        build_spec_changed_event(replace(SPEC.agents[0], floating=None)),
        build_spec_changed_event(SPEC.agents[0]),
    )
    assert (pinned.added_reason, pinned.removed_reason) == (
        "added to the configuration",
        "no longer configured",
    )
    assert (floating.added_reason, floating.removed_reason) == (
        "placed on this host",
        "no longer placed on this host",
    )
    assert floating.configured == {}


def test__slots__are_those_of_the_given_agents() -> None:
    assert parse_floating_member_names(["Cron/1", "A B/12", "Worker/1"], {"Cron", "A B"}) == {
        Slot("Cron", 1),
        Slot("A B", 12),
    }


def test__applied_grant__is_that_of_the_slowest_agent() -> None:
    assert find_applied_grant(7, [], {}) == 7
    assert find_applied_grant(7, ["A", "B"], {"A": 7, "B": 6}) == 6
    assert find_applied_grant(7, ["A", "B"], {"A": 7}) == 0


def test__first_member_that_a_host_takes_over__is_not_explained_by_the_cluster_start() -> None:
    for agent, reason in (
        (limit_to_grant(SPEC, {Slot("Cron", 1): 7}).agents[0], "placed on this host"),
        (SPEC.agents[1], "cluster start"),
    ):
        events: list[AgentStartRequested | AgentSpecChanged] = [AgentStartRequested(), build_spec_changed_event(agent)]
        rules = build_member_rules(agent, SPEC, cpu_count=2)
        state, _ = decide_agent(create_agent_state({}), events, 0.0, rules, 0.5)
        assert [member.reason for member in state.members.values()] == [reason]
