"""Which specification checks a process while its agent has several."""

from __future__ import annotations

from dataclasses import replace

import pytest
from support.simple_tree import agent, cluster

from quaestor_actors.actors.agent.specifications import Specifications
from quaestor_actors.actors.messages.agent import AgentPlan
from quaestor_actors.core.agent.launch import compute_launch_fingerprints
from quaestor_actors.core.agent.rules import build_member_rules
from quaestor_actors.core.agent.state import AgentState
from quaestor_actors.core.member.state import Member
from quaestor_actors.core.probe import ProbeKind, ProbeSpec
from quaestor_actors.core.process_id import ProcessId


def release(number):
    return agent(count=1, arguments=f"v{number}", probe=ProbeSpec(kind=ProbeKind.TCP, timeout_s=float(number)))


def plan(spec, former=None):
    found = AgentPlan(
        spec=spec, member_rules=build_member_rules(spec, cluster(spec), cpu_count=1), heartbeat_interval_s=1.0
    )
    return replace(found, previous_spec=former)


@pytest.mark.parametrize("then", [plan(release(1)), plan(release(3), former=release(1))], ids=["abort", "next change"])
def test__canary_whose_change_has_ended__keeps_its_own_health_check(tmp_path, then):
    specs = Specifications(plan(release(2), former=release(1)), tmp_path)
    fingerprint = compute_launch_fingerprints(specs.plan.spec)["Worker/1"]
    canary = Member(member_id="Worker/1", process=ProcessId(pid=1, start_ticks=1), fingerprint=fingerprint)
    specs.remember({"Worker/1": canary}, specs.plan.spec)
    specs.apply(then)
    found = specs.choose_probe(canary, AgentState())
    assert (found.probe, found.timeout_s) == (release(2).probe, 2.0)
