"""Remembers the specification that each running member was started with, to health-check it by that.

A process that was started for another host name, certificate, service or health check knows nothing of the new ones. A
health check by the new specification would take a healthy member for a failed one.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from quaestor_actors.core.agent.launch import compute_fingerprints
from quaestor_actors.core.member.state import SupervisedMember, strip_successor_suffix
from quaestor_actors.core.spec import AgentSpec

EarlierSpecs = Mapping[str, tuple[int, AgentSpec]]
"""The incarnation of each member's process and the specification that it runs with, by member.

That is the last specification with the process's `LaunchSpec`.
"""


def remember_live_specs(
    earlier: EarlierSpecs, members: Mapping[str, SupervisedMember], before: AgentSpec
) -> EarlierSpecs:
    """Return the specification that each running member was started with.

    Call this before the agent switches to a new specification.

    Args:
        earlier: the result of the last call.
        members: the agent's members.
        before: the specification until now.
    """
    current = compute_fingerprints(before)
    found = {}
    for name, member in members.items():
        if member.process is None:
            continue
        if member.fingerprint == current.get(name):
            found[name] = (member.incarnation, before)
        elif name in earlier and earlier[name][0] == member.incarnation:
            found[name] = earlier[name]
    return found


def select_probe_spec(
    member: SupervisedMember, spec: AgentSpec, configured_members: Mapping[str, str], earlier: EarlierSpecs
) -> AgentSpec:
    """Return the specification to use for a member's health check and registration.

    It is an earlier one if the member's process was started before a change.

    Args:
        member: the member.
        spec: the agent's current specification.
        configured_members: the fingerprints of the configured members.
        earlier: see `remember_live_specs`.
    """
    name = strip_successor_suffix(member.member_id)
    incarnation, started = earlier.get(name, (0, spec))
    if member.fingerprint == configured_members.get(name) or incarnation != member.incarnation:
        return spec
    return replace(started, exclude_from_registry=spec.exclude_from_registry)
