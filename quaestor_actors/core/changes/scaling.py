"""Changes the number of members of a running agent, without a change of the configuration."""

from __future__ import annotations

from dataclasses import replace
from typing import NamedTuple

from quaestor_actors.core.changes.plan import ChangePlan, build_plan
from quaestor_actors.core.changes.verdict import ChangeStepKind, ConfigurationChange, edit_previous
from quaestor_actors.core.spec import KEY_VALUE_STORE, MAX_MEMBERS, AgentSpec, ClusterSpec
from quaestor_actors.core.wire_message import WireMessage
from quaestor_actors.util.data_classes import dataclass

_MAX_LISTED_PORTS = 8


@dataclass(frozen=True, slots=True, kw_only=True)
class Unscalable(WireMessage):
    reason: str
    is_unknown: bool = False
    """The agent does not exist."""


class PlannedScaling(NamedTuple):
    spec: ClusterSpec
    change: ConfigurationChange | None
    plan: ChangePlan


def plan_scaling(
    spec: ClusterSpec, change: ConfigurationChange | None, agent: str, count: int
) -> PlannedScaling | Unscalable:
    """During a change, both configurations get the number. So added members start with the last good one."""
    last_good = None if change is None else change.previous_spec
    before = next((each for each in last_good.agents if each.agent_type == agent), None) if last_good else None
    scaled = scale_agent(spec, agent, count)
    if isinstance(scaled, Unscalable):
        is_leaving = scaled.is_unknown and before is not None
        return (
            Unscalable(reason=f"the configuration on trial removes {agent}; abort it first") if is_leaving else scaled
        )
    if change is not None and any(step.kind is ChangeStepKind.RUN and agent in step.agents for step in change.steps):
        reason: str | None = f"{agent} keeps its members, because the change needs its result"
    else:
        reason = None if before is None else _find_refusal(before, count)
    if reason:
        return Unscalable(reason=f"until the change is in force, {reason}")
    change = edit_previous(change, lambda previous: try_to_scale(previous, agent, count))
    old, new = last_good, None if change is None else change.previous_spec
    if old is None or new is None or old == new:
        old, new = spec, scaled
    return PlannedScaling(scaled, change, build_plan(old, new))


def scale_agent(spec: ClusterSpec, agent_type: str, count: int) -> ClusterSpec | Unscalable:
    found = next((agent for agent in spec.agents if agent.agent_type == agent_type), None)
    if found is None:
        return Unscalable(reason=f"there is no agent {agent_type!r}", is_unknown=True)
    if (reason := _find_refusal(found, count)) is not None:
        return Unscalable(reason=reason)
    agents = tuple(replace(each, process_count=count) if each is found else each for each in spec.agents)
    configured = {agent_type: found.process_count, **dict(spec.scaled)}
    if configured[agent_type] == count:
        del configured[agent_type]
    return replace(spec, agents=agents, scaled=tuple(sorted(configured.items())))


def undo_scaling(spec: ClusterSpec) -> ClusterSpec:
    """Return the specification with the member counts that the configuration files give."""
    if not (counts := dict(spec.scaled)):
        return spec
    agents = (
        replace(each, process_count=counts[each.agent_type]) if each.agent_type in counts else each
        for each in spec.agents
    )
    return replace(spec, agents=tuple(agents), scaled=())


def try_to_scale(spec: ClusterSpec, agent_type: str, count: int) -> ClusterSpec:
    after = scale_agent(spec, agent_type, count)
    return spec if isinstance(after, Unscalable) else after


def keep_scaling(current: ClusterSpec, new: ClusterSpec) -> ClusterSpec:
    """Return the new specification with the counts that operators have set by hand."""
    scaled = dict(current.scaled)
    for agent in current.agents:
        if agent.agent_type in scaled:
            new = try_to_scale(new, agent.agent_type, agent.process_count)
    return new


def _find_refusal(agent: AgentSpec, count: int) -> str | None:
    name = agent.agent_type
    if agent.is_builtin_balancer:
        return f"{name} is the balancer within the cluster; set `frontends` in its configuration instead"
    if name == KEY_VALUE_STORE:
        return f"{name} keeps data; change its hosts in the configuration instead"
    if agent.job is not None:
        return f"{name} is a job, which has one process for each run"
    if agent.numbers is not None:
        return f"the members of {name} float among the hosts; set `count` of `floating` in the configuration instead"
    if not 0 <= count <= MAX_MEMBERS:
        return f"{name} can have 0 to {MAX_MEMBERS} members on a host, not {count}"
    if agent.never_run_twice and count > 1:
        return f"{name} has `neverRunTwice`, so it cannot have {count} members: they would use the same data"
    if agent.member_values and count > len(agent.member_values):
        return (
            f"{name} cannot have {count} members, because each needs an item of `memberValues`, "
            f"which has only {len(agent.member_values)}: add values in the configuration"
        )
    if agent.ports and count > len(agent.ports):
        is_short = len(agent.ports) <= _MAX_LISTED_PORTS
        ports = ", ".join(map(str, agent.ports)) if is_short else f"{agent.ports[0]} to {agent.ports[-1]}"
        return (
            f"{name} has {len(agent.ports)} ports ({ports}), one for each member, so it cannot have {count} members: "
            "add ports in the configuration, or remove them all, so that each member gets a free one"
        )
    return None
