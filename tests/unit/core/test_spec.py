"""Specifications travel between versions as values in the order of their fields, so new fields come last."""

from __future__ import annotations

from dataclasses import fields

import pytest

from quaestor_actors.core.location import Registration
from quaestor_actors.core.probe import ProbeSpec
from quaestor_actors.core.spec import ActorSpec, AgentSpec, ClusterSpec

OF_THE_FIRST_RELEASE = {
    ActorSpec: "name class_name folder settings hosts requires restart intensity essential",
    AgentSpec: (
        "agent_type executable arguments environment process_count hosts floating numbers tokens ports host_name "
        "use_tls tls service_names working_directory user umask rlimits output probe startup_deadline_s "
        "start_concurrency depends_on restart stop recycling essential significant exclude_from_registry "
        "shutdown_action"
    ),
    ClusterSpec: (
        "name hosts host allowed_networks cookie_file heartbeat_interval_s response_timeout_s shutdown_deadline_s "
        "startup_retries strategy intensity auto_shutdown log_level agents actors balancer static_agents stores "
        "metrics digest scaled"
    ),
    ProbeSpec: "kind path command interval_s timeout_s failure_threshold",
    Registration: "location incarnation tls",
}


@pytest.mark.parametrize("specification", OF_THE_FIRST_RELEASE, ids=lambda each: each.__name__)
def test__fields__of_the_first_release__come_first(specification: type) -> None:
    known = OF_THE_FIRST_RELEASE[specification].split()
    assert [each.name for each in fields(specification)][: len(known)] == known
