"""Remembers the settings that each running member was started with, for its health checks.

After a configuration change, an old process still uses its old host name, certificate, services and kind of health
check. Checking it with the new settings would make a healthy member appear to have failed.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from quaestor_actors.core.agent.launch import compute_launch_fingerprints
from quaestor_actors.core.member.state import SupervisedMember, strip_successor_suffix
from quaestor_actors.core.spec import AgentSpec

StartSpecsByMember = Mapping[str, tuple[int, AgentSpec]]
"""A mapping from a member's name to its process's incarnation and the agent settings that it runs with.

These are the newest settings that would have started the process in the same way (same `LaunchSpec`).
"""


def collect_start_settings_by_member(
    earlier: StartSpecsByMember, members: Mapping[str, SupervisedMember], before: AgentSpec
) -> StartSpecsByMember:
    """Return the agent settings that each running member's process was started with.

    Call this just before a configuration change replaces the agent's settings.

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
    """Return the agent settings with which to health-check and register a member.

    A process that was started before a configuration change keeps the settings that it was started with.

    Args:
        member: the member.
        spec: the agent's current specification.
        configured_members: the fingerprints of the configured members.
        earlier: see `collect_start_settings_by_member`.
    """
    name = strip_successor_suffix(member.member_id)
    incarnation, started = earlier.get(name, (0, spec))
    if member.fingerprint == configured_members.get(name) or incarnation != member.incarnation:
        return spec
    return replace(started, exclude_from_registry=spec.exclude_from_registry)
