"""An agent's own settings count; the cluster's apply where it has none."""

from __future__ import annotations

from quaestor_actors.core.agent.rules import build_member_rules
from quaestor_actors.core.probe import ProbeSpec
from quaestor_actors.core.spec import AgentSpec, ClusterSpec, StopSpec

CLUSTER = ClusterSpec(name="demo", response_timeout_s=5.0, heartbeat_interval_s=10.0, shutdown_deadline_s=15.0)
AGENT = AgentSpec(agent_type="Worker", executable="/bin/worker")


def settings_of(agent: AgentSpec) -> tuple[float, float, float]:
    """Return the timeout and the interval of checks, and the deadline of a stop."""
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
