"""Another number of members for an agent that runs, on any host of a cluster."""

from __future__ import annotations

from dataclasses import dataclass, replace
from pathlib import Path

from quaestor_actors.actors.messages.operator import ScaleReply, ScaleRequest
from quaestor_actors.actors.messages.status import StatusRequest
from quaestor_actors.actors.messages.view import TreeView
from quaestor_actors.core.changes.plan import Action
from quaestor_actors.core.hosts.selector import on_host, spelled
from quaestor_actors.core.spec import ClusterSpec
from quaestor_actors.errors import ConflictError, OperationError
from quaestor_actors.operations.advice import quaestor
from quaestor_actors.operations.queries.hosts import THIS_HOST, ask_hosts, own_host, why_not
from quaestor_actors.operations.waiting.goals import Goal, WantedState, goals_of_plan


@dataclass(frozen=True, slots=True, kw_only=True)
class Scaled:
    """An agent with another number of members, or the reason why it cannot have that number."""

    agent: str
    """With its host among several: `Worker@a3`."""
    host: str = ""
    """Its host; empty: this one."""
    actions: tuple[Action, ...] = ()
    """None: it has that number already, or cannot have it."""
    goals: tuple[Goal, ...] = ()
    refusal: str = ""
    """Why nothing was done, for people."""


def scale_agent(directory: Path, agent: str, count: int, *, by: str = "") -> Scaled:
    """Run this number of members of an agent, until the cluster reads its configuration again.

    Args:
        directory: the cluster's runtime directory.
        agent: its name, on this host; or `Worker@a3`.
        count: the number of members.
        by: a name for the events; empty: `by hand`.

    Raises:
        ConflictError: there is no such agent or host.
        OperationError: the host cannot be reached, or does not answer.
    """
    here = own_host(directory)
    agent, host = _split(agent, here)
    elsewhere = "" if host.lower() == here.lower() else host
    elsewhere, before = _host_of(directory, elsewhere, agent)
    agents = [each.agent for each in before.agents]
    agent = spelled(agent, agents)
    reply = _scale(directory, elsewhere, ScaleRequest(request_id="", agent=agent, count=count, by=by))
    scaled = Scaled(agent=on_host(agent, host), host=elsewhere)
    if (refused := reply.refused) is not None:
        if refused.is_unknown:
            # Only a wrong name needs this.
            from quaestor_actors.core.hosts.near_names import instead_of

            what = f"{refused.reason} in the cluster {directory.name!r}; nothing was done"
            raise ConflictError(f"{what}. {instead_of(agent, (), agents)}")
        return replace(scaled, refusal=f"{refused.reason}; nothing was done")
    # The plan names each new member, so no specification is needed.
    found = goals_of_plan(reply.plan, ClusterSpec(name=directory.name), replace(before, agents=()), host=elsewhere)
    # A change that is under way may replace the members later. That is not this command's to wait for.
    goals = tuple(
        each if each.outcome is WantedState.GONE else replace(each, outcome=WantedState.SERVING) for each in found
    )
    return replace(scaled, actions=reply.plan.actions, goals=goals)


def _split(text: str, here: str) -> tuple[str, str]:
    """Return the agent and its host: the host of this command if the text names none. On one machine it is empty."""
    agent, at, host = text.rpartition("@")
    if not here or not at:
        return text, here
    return agent, host


def _host_of(directory: Path, elsewhere: str, agent: str) -> tuple[str, TreeView]:
    """Return the host on which an agent is to be scaled: its name as requests need it, and its tree.

    Args:
        directory: the cluster's runtime directory.
        elsewhere: the name of another host; empty: this one.
        agent: for the message if the host cannot be reached.

    Raises:
        ConflictError: there is no such host.
        OperationError: the host cannot be reached.
        NotRunningError: this host's root has ended, or does not answer.
    """
    status = StatusRequest(request_id="")
    hosts, _ = ask_hosts(directory, status if elsewhere else {THIS_HOST: status})
    host = next((each for each in hosts.values() if each.name.lower() == elsewhere.lower()), None)
    if host is None:
        shown = f"`{quaestor('hosts')}` shows them"
        raise ConflictError(f"the cluster {directory.name!r} has no host {elsewhere!r}; nothing was done ({shown})")
    if not host.is_current or host.tree is None:
        raise OperationError(f"{on_host(agent, elsewhere)!r} is on {why_not(host)}; nothing was done")
    return host.name, host.tree


def _scale(directory: Path, host: str, request: ScaleRequest) -> ScaleReply:
    """Have an agent scaled, and return the answer.

    Raises:
        OperationError: the host does not answer.
        NotRunningError: this host's root has ended, or does not answer.
    """
    _, answers = ask_hosts(directory, {host: request})
    reply = answers.get(host)
    if not isinstance(reply, ScaleReply):
        who = host or "the cluster"
        raise OperationError(
            f"{who} does not answer, and may have got the command or not: `{quaestor('status')}` shows it"
        )
    return reply
