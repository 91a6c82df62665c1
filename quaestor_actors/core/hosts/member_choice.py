"""Finds the one member whose settings a one-off command gets."""

from __future__ import annotations

from collections.abc import Iterable

from quaestor_actors.core.hosts.near_names import suggest_names
from quaestor_actors.core.hosts.selector import match_name_ignoring_case
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.core.spec import AgentSpec
from quaestor_actors.errors import ConflictError


def choose_member(selector: str, agents: Iterable[AgentSpec], *, host: str) -> tuple[AgentSpec, int]:
    """Return the agent and the number of the member that a selector names; for an agent, those of its first member.

    The selector is `Web` or `Web/2`, perhaps with this host's name. `host` is that name, or empty for the only host.

    Raises:
        ConflictError: the selector names nothing that runs a program on this host.
    """
    known = {agent.agent_type: agent for agent in agents}
    text, at, named_host = selector.rpartition("@") if host else ("", "", "")
    if at and named_host.lower() != host.lower():
        raise ConflictError(f"`exec` runs commands only on this host, {host}; run it on {named_host}")
    text = text if at else selector
    name = MemberName.parse(text)
    agent = known.get(match_name_ignoring_case(name.agent or text, known))
    if agent is not None and agent.executable is None:
        raise ConflictError(f"the agent {agent.agent_type} runs no program, so it has no user, directory or variables")
    if agent is not None and not name.agent:
        return agent, next(iter(agent.members.values()), 1)
    # A floating member may run elsewhere at the moment.
    members = {
        str(MemberName.build(each.agent_type, number)): number
        for each in known.values()
        if each.executable is not None
        for number in range(1, each.process_count + 1)
    }
    if agent is None or (number := members.get(str(MemberName(agent.agent_type, name.number_text)))) is None:
        place = f" on this host, {host}" if host else ""
        hint = suggest_names(text, members, (each.agent_type for each in known.values() if each.executable))
        raise ConflictError(f"there is no agent or member {text!r}{place}. {hint}")
    return agent, number
