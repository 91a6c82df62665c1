"""Changes the number of members of a running agent, on any host of a cluster."""

from __future__ import annotations

from dataclasses import replace

from quaestor_actors.actors.messages.operator import ScaleReply, ScaleRequest
from quaestor_actors.actors.messages.view import TreeView
from quaestor_actors.core.changes.plan import PlanAction
from quaestor_actors.core.hosts.selector import append_host_to_member_name, match_name_ignoring_case
from quaestor_actors.core.spec import ClusterSpec
from quaestor_actors.errors import ConflictError, OperationError
from quaestor_actors.operations.advice import format_advised_command
from quaestor_actors.operations.queries.hosts import ROOT_REPLY_TIMEOUT_S, RunningCluster, explain_unreachable_host
from quaestor_actors.operations.waiting.goals import WantedState, build_plan_goals
from quaestor_actors.operations.waiting.outcome import RequestedChange
from quaestor_actors.util.data_classes import dataclass


class ScalingRefusedError(ConflictError):
    """An agent cannot have the requested number of members."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ScaleOutcome:
    agent: str
    """The agent's name, with its host if there are several: `Worker@a3`."""
    host: str
    """The name of the agent's host, or an empty string for this host."""
    actions: tuple[PlanAction, ...]
    """The members that start or stop. There are none if the agent has the requested number already."""
    change: RequestedChange


def scale_agent(cluster: RunningCluster, agent: str, count: int, *, by: str = "") -> ScaleOutcome:
    """Set an agent's number of members, until the cluster reads its configuration again.

    `agent` is on this host, unless it is written as `Worker@a3`. An empty `by` means `by hand`.

    Raises:
        ConflictError: there is no such agent or host.
        ScalingRefusedError: the agent cannot have that many members.
        OperationError: the host cannot be reached, or does not answer.
    """
    cluster.require_recent_launcher(since=(0, 2))
    here = cluster.own_host
    agent, host = _split_host(agent, here)
    other_host = "" if host.lower() == here.lower() else host
    other_host, before = _find_host(cluster, other_host, agent)
    agents = [each.agent for each in before.agents]
    agent = match_name_ignoring_case(agent, agents)
    reply = _ask_host(cluster, other_host, ScaleRequest(request_id="", agent=agent, count=count, by=by))
    if (refused := reply.refused) is not None:
        if refused.is_unknown:
            # Only a wrong name needs this.
            from quaestor_actors.core.hosts.near_names import suggest_names

            what = f"{refused.reason} in the cluster {cluster.name!r}; nothing was done"
            raise ConflictError(f"{what}. {suggest_names(agent, (), agents)}")
        raise ScalingRefusedError(f"{refused.reason}; nothing was done")
    # The plan names each new member, so no specification is needed.
    found = build_plan_goals(reply.plan, ClusterSpec(name=cluster.name), replace(before, agents=()), host=other_host)
    # A change that is under way may replace the members later. This command does not wait for that.
    goals = tuple(
        each if each.outcome is WantedState.GONE else replace(each, outcome=WantedState.SERVING) for each in found
    )
    name = append_host_to_member_name(agent, host)
    change = RequestedChange(display_name=f"scale {name} {count}", goals=goals)
    return ScaleOutcome(agent=name, host=other_host, actions=reply.plan.actions, change=change)


def _split_host(text: str, here: str) -> tuple[str, str]:
    agent, at, host = text.rpartition("@")
    if not here or not at:
        return text, here
    return agent, host


def _find_host(cluster: RunningCluster, other_host: str, agent: str) -> tuple[str, TreeView]:
    """Return a host's name as the cluster spells it, and its tree. An empty `other_host` means this one."""
    hosts = cluster.fetch_hosts(only_here=not other_host)
    host = next((each for each in hosts.values() if each.name.lower() == other_host.lower()), None)
    if host is None:
        hint = f"`{format_advised_command('hosts')}` shows them"
        raise ConflictError(f"the cluster {cluster.name!r} has no host {other_host!r}; nothing was done ({hint})")
    if not host.is_current or host.tree is None:
        raise OperationError(
            f"{append_host_to_member_name(agent, other_host)!r} is on {explain_unreachable_host(host)}; "
            "nothing was done"
        )
    return host.name, host.tree


def _ask_host(cluster: RunningCluster, host: str, request: ScaleRequest) -> ScaleReply:
    _, answers = cluster.ask_hosts({host: request}, timeout_s=ROOT_REPLY_TIMEOUT_S)
    reply = answers.get(host)
    if not isinstance(reply, ScaleReply):
        who = host or "the cluster"
        raise OperationError(
            f"{who} does not answer, so the command may or may not have arrived; "
            f"check `{format_advised_command('status')}`"
        )
    return reply
