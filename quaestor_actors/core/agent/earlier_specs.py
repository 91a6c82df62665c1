"""Remembers the specifications from which running members were started, so that they can still be reached.

A process that was started for another host name, certificate, service or health check knows nothing of the new ones. A
health check by the new specification would take a healthy member for a failed one.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from quaestor_actors.core.agent.launch import fingerprints
from quaestor_actors.core.member.state import Member, own_name
from quaestor_actors.core.spec import AgentSpec

EarlierSpecs = Mapping[str, tuple[int, AgentSpec]]
"""By member: an incarnation, and the last specification with the same `LaunchSpec` as that process."""


def remembered(earlier: EarlierSpecs, members: Mapping[str, Member], before: AgentSpec) -> EarlierSpecs:
    """Return the specifications of all live members, before the agent takes on a new specification.

    Args:
        earlier: the result of the last call.
        members: the agent's members.
        before: the specification until now.
    """
    current = fingerprints(before)
    found = {}
    for name, member in members.items():
        if member.process is None:
            continue
        if member.fingerprint == current.get(name):
            found[name] = (member.incarnation, before)
        elif name in earlier and earlier[name][0] == member.incarnation:
            found[name] = earlier[name]
    return found


def spec_to_reach(member: Member, spec: AgentSpec, configured: Mapping[str, str], earlier: EarlierSpecs) -> AgentSpec:
    """Return the specification by which a member is checked and registered.

    Args:
        member: the member.
        spec: the agent's current specification.
        configured: the fingerprints of the configured members.
        earlier: see `remembered`.
    """
    name = own_name(member.member_id)
    incarnation, started = earlier.get(name, (0, spec))
    if member.fingerprint == configured.get(name) or incarnation != member.incarnation:
        return spec
    return replace(started, exclude_from_registry=spec.exclude_from_registry)
