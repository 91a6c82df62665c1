"""Tells `quaestor exec` how a member of this host is started."""

from __future__ import annotations

import contextlib
from collections.abc import Mapping

from quaestor_actors.actors.messages.member_settings import MemberSettings, MemberSettingsReply, MemberSettingsRequest
from quaestor_actors.actors.messages.view import MemberView
from quaestor_actors.adapters.machine.inheritance import read_rlimits, read_umask
from quaestor_actors.core.agent.launch import add_xds_bootstrap
from quaestor_actors.core.hosts.member_choice import choose_member
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.core.spec import AgentSpec
from quaestor_actors.daemon.root.child_plans import ChildActorPlanner, format_supervisor_name
from quaestor_actors.errors import ConflictError
from quaestor_actors.util.directory_names import find_current_directory, find_replaced_cwd


def answer_member_settings_request(
    request: MemberSettingsRequest, plans: ChildActorPlanner, members: Mapping[str, MemberView]
) -> MemberSettingsReply:
    """Return a member's settings, with what it inherits. Its supervisor has inherited the same from the root."""
    try:
        agent, number = _choose_member(request.selector, plans, members)
    except ConflictError as error:
        return MemberSettingsReply(request_id=request.request_id, refusal=str(error))
    name = str(MemberName.build(agent.agent_type, number))
    plan, member = plans.build_agent_plan(format_supervisor_name(agent.agent_type)), members.get(name)
    previous = plan.previous_spec
    if previous is not None and name in previous.members and member is not None and not member.is_changed:
        # A change is on trial, and has not reached this member.
        agent = previous
    environment = add_xds_bootstrap(dict(plans.start.environment), agent, plan.xds_control_plane, f"exec {name}")
    settings = MemberSettings(
        agent=agent,
        number=number,
        port=None if member is None or member.pid is None else member.port,
        environment=tuple(environment.items()),
        directory=find_replaced_cwd() or str(find_current_directory()),
        umask=read_umask(),
        rlimits=read_rlimits(),
    )
    return MemberSettingsReply(request_id=request.request_id, settings=settings)


def _choose_member(selector: str, plans: ChildActorPlanner, members: Mapping[str, MemberView]) -> tuple[AgentSpec, int]:
    """Choose a member of the latest configuration, or else one that a change on trial has yet to remove."""
    try:
        return choose_member(selector, plans.spec.agents, host=plans.spec.host)
    except ConflictError:
        with contextlib.suppress(ConflictError):
            agent, number = choose_member(selector, plans.changes.last_good_agents.values(), host=plans.spec.host)
            if str(MemberName.build(agent.agent_type, number)) in members:
                return agent, number
        raise
