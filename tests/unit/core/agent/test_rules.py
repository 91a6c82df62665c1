"""The settings that count for a member: its agent's, the cluster's, or those from before a change."""

from __future__ import annotations

from dataclasses import replace

from quaestor_actors.core.agent.launch import compute_launch_fingerprints
from quaestor_actors.core.agent.rules import EarlierSpecs, build_member_rules, choose_running_spec, remember_specs
from quaestor_actors.core.member.state import Member
from quaestor_actors.core.probe import ProbeSpec
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.spec import AgentSpec, ClusterSpec, StopSpec

CLUSTER = ClusterSpec(name="demo", response_timeout_s=5.0, heartbeat_interval_s=10.0, shutdown_deadline_s=15.0)
AGENT = AgentSpec(agent_type="Worker", executable="/bin/worker")
FIRST = AgentSpec(agent_type="Worker", executable="/bin/worker", host_name="a", service_names=("Old",))
MOVED = replace(FIRST, host_name="b", use_tls=True, service_names=("New",), exclude_from_registry=True)


def settings_of(agent: AgentSpec) -> tuple[float, float, float]:
    rules = build_member_rules(agent, CLUSTER, cpu_count=1)
    return rules.response_timeout_s, rules.probe_interval_s, rules.shutdown_deadline_s


def test__agent_without_settings__has_those_of_the_cluster() -> None:
    assert settings_of(AGENT) == (5.0, 10.0, 15.0)


def test__agent_with_settings__has_its_own() -> None:
    own = AgentSpec(
        agent_type="Worker",
        executable="/bin/worker",
        probe=ProbeSpec(timeout_s=1.0, interval_s=2.0),
        stop=StopSpec(deadline_s=3.0),
    )
    assert settings_of(own) == (1.0, 2.0, 3.0)


def member_of(spec: AgentSpec, incarnation: int = 1) -> Member:
    process = ProcessId(pid=1, start_ticks=1)
    fingerprint = compute_launch_fingerprints(spec)["Worker/1"]
    return Member(member_id="Worker/1", incarnation=incarnation, process=process, fingerprint=fingerprint)


def reached(member: Member, spec: AgentSpec, earlier: EarlierSpecs) -> AgentSpec:
    return choose_running_spec(member, spec, compute_launch_fingerprints(spec), earlier)


def test__outdated_member__is_reached_by_its_earlier_specification__and_hidden_by_the_new_one() -> None:
    old = member_of(FIRST)
    earlier = remember_specs({}, {"Worker/1": old}, FIRST)
    found = reached(old, MOVED, earlier)
    assert (found.host_name, found.use_tls, found.service_names) == ("a", False, ("Old",))
    assert found.exclude_from_registry
    assert reached(member_of(MOVED, incarnation=2), MOVED, earlier) is MOVED


def test__change_without_a_restart__counts_at_once__and_stays_when_more_changes() -> None:
    old, renamed = member_of(FIRST), replace(FIRST, service_names=("Renamed",))
    earlier = remember_specs({}, {"Worker/1": old}, FIRST)
    assert reached(old, renamed, earlier) is renamed
    earlier = remember_specs(earlier, {"Worker/1": old}, renamed)
    assert reached(old, MOVED, earlier).service_names == ("Renamed",)
    earlier = remember_specs(earlier, {"Worker/1": old}, MOVED)
    third = replace(MOVED, host_name="c")
    assert reached(old, third, earlier).host_name == "a"
    assert reached(old, FIRST, earlier) is FIRST, "as it was before"


def test__successor__has_no_earlier_specifications__and_uses_the_current_one() -> None:
    assert reached(member_of(FIRST), MOVED, {}) is MOVED
    gone = replace(member_of(FIRST), process=None)
    assert not remember_specs({}, {"Worker/1": gone}, FIRST)
