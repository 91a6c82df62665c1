"""Remembers the settings that each running member was started with, for its health checks.

After a configuration change, an old process still uses its old host name, certificate, services and kind of health
check. Checking it with the new settings would make a healthy member appear to have failed.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from quaestor_actors.core.agent.launch import compute_launch_fingerprints
from quaestor_actors.core.member.state import Member, to_member_id
from quaestor_actors.core.spec import AgentSpec

EarlierSpecs = Mapping[str, tuple[int, AgentSpec]]
"""Each member's incarnation, and the newest settings that would have started that process in the same way."""


def remember(earlier: EarlierSpecs, members: Mapping[str, Member], before: AgentSpec) -> EarlierSpecs:
    """Call this just before a change replaces the settings `before`."""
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


def choose(member: Member, spec: AgentSpec, configured: Mapping[str, str], earlier: EarlierSpecs) -> AgentSpec:
    """Return the settings with which to check and register a member. `configured` has the fingerprints of `spec`."""
    name = to_member_id(member.member_id)
    incarnation, started = earlier.get(name, (0, spec))
    if member.fingerprint == configured.get(name) or incarnation != member.incarnation:
        return spec
    return replace(started, exclude_from_registry=spec.exclude_from_registry)
