"""Remembers the specification that each running member was started with, to health-check it by that.

A process that was started for another host name, certificate, service or health check knows nothing of the new ones. A
health check by the new specification would take a healthy member for a failed one.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from quaestor_actors.core.agent.launch import compute_launch_fingerprints
from quaestor_actors.core.member.state import SupervisedMember, strip_successor_suffix
from quaestor_actors.core.spec import AgentSpec

StartSpecsByMember = Mapping[str, tuple[int, AgentSpec]]
"""The incarnation of each member's process and the specification that it runs with, by member.

That is the last specification with the process's `LaunchSpec`.
"""


def record_specs_of_running_members(
    earlier: StartSpecsByMember, members: Mapping[str, SupervisedMember], before: AgentSpec
) -> StartSpecsByMember:
    """Return the specification that each running member was started with.

    Call this before the agent switches to a new specification.

    Args:
        earlier: the result of the last call.
        members: the agent's members.
        before: the specification until now.
    """
    current = compute_launch_fingerprints(before)
    found = {}
    for name, member in members.items():
        if member.process is None:
            continue
        if member.fingerprint == current.get(name):
            found[name] = (member.incarnation, before)
        elif name in earlier and earlier[name][0] == member.incarnation:
            found[name] = earlier[name]
    return found


def select_spec_for_health_check(
    member: SupervisedMember, spec: AgentSpec, configured_members: Mapping[str, str], earlier: StartSpecsByMember
) -> AgentSpec:
    """Return the specification to use for a member's health check and registration.

    It is an earlier one if the member's process was started before a change.

    Args:
        member: the member.
        spec: the agent's current specification.
        configured_members: the fingerprints of the configured members.
        earlier: see `record_specs_of_running_members`.
    """
    name = strip_successor_suffix(member.member_id)
    incarnation, started = earlier.get(name, (0, spec))
    if member.fingerprint == configured_members.get(name) or incarnation != member.incarnation:
        return spec
    return replace(started, exclude_from_registry=spec.exclude_from_registry)
