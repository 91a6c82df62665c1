"""Checks `dependsOn`: the agents exist, can become ready, and do not wait for each other."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from quaestor_actors.config.keys.messages import listed, name_hint
from quaestor_actors.config.yaml.values import shown
from quaestor_actors.core.restart import RestartType
from quaestor_actors.core.spec import KEY_VALUE_STORE, LOAD_BALANCER, Condition

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping

    from quaestor_actors.config.keys.agents import AgentSection
    from quaestor_actors.config.keys.entries import KeyEntry
    from quaestor_actors.config.yaml.report import Report

Dependencies = tuple[tuple[str, Condition], ...]

_SHOWN: Final = 8
"""How many agents of a circle a message names."""


def check_dependencies(
    agents: Iterable[AgentSection], report: Report, *, hosts: tuple[str, ...] = ()
) -> dict[str, Dependencies]:
    """Return the dependencies of each agent type, with the types in their proper spelling; report impossible ones.

    An agent can only wait for agents of its own host, and for the etcd or a floating one-off step of any host.

    Agent types compare case-insensitively, because no two types of a cluster differ by case alone. The built-in
    balancer starts with the cluster itself, and does not wait.
    """
    waiting = [agent for agent in agents if not agent.is_builtin_balancer]
    by_name: dict[str, AgentSection] = {}
    for agent in agents:
        by_name.setdefault(agent.agent_type.lower(), agent)
    found = {agent.agent_type: _possible(agent, by_name, report) for agent in waiting}
    for agent in waiting:
        _check_hosts(agent, by_name, hosts, report)
    # Two agents of one type are a fault of their own. The links of the later one count here.
    owners = {agent.agent_type: agent for agent in waiting}
    for circle in _circles({name: [target for target, _ in targets] for name, targets in found.items()}):
        link = _link(owners[circle[0]], circle[1])
        report.fault(link.key, f"{_arrows(circle)} is a circle; remove one of these dependencies")
    if KEY_VALUE_STORE in owners:
        _check_store(owners, found, report)
    return found


def _check_store(owners: Mapping[str, AgentSection], found: Mapping[str, Dependencies], report: Report) -> None:
    """Report an etcd that waits for a floating one-off step, also through other agents: that step needs etcd."""
    for first, _ in found[KEY_VALUE_STORE]:
        awaited = [first]
        for name in awaited:
            awaited += [other for other, _ in found.get(name, ()) if other not in awaited]
        if step := next((name for name in awaited if name in owners and owners[name].floating is not None), None):
            message = f"etcd would wait for {step}, which floats and so needs etcd; remove this"
            report.fault(_link(owners[KEY_VALUE_STORE], first).key, message)


def _link(agent: AgentSection, target: str) -> KeyEntry:
    return agent.section.entries["dependsOn"].part(target)


def _possible(agent: AgentSection, by_name: Mapping[str, AgentSection], report: Report) -> Dependencies:
    """Return the dependencies of an agent that are possible; report the others."""
    possible = []
    for written, condition in agent.section.keys.depends_on.items():
        target = by_name.get(written.lower()) if written else None
        if target is None:
            # An agent whose type is missing or wrong may be the right one.
            if "" not in by_name:
                report.fault(_link(agent, written).key, _unknown(written, by_name))
        elif target is agent:
            report.fault(_link(agent, written).key, "an agent cannot wait for itself; remove it")
        elif "schedule" in target.section.entries:
            remedy = "for a step before the start, use an agent without schedule and with restart: transient"
            report.fault(_link(agent, written).key, f"{target.agent_type} is a job, and never ready; {remedy}")
        else:
            possible.append((target.agent_type, condition))
            if condition is Condition.COMPLETED and (problem := _never_completes(target)):
                report.fault(_link(agent, written).value, problem)
    return tuple(possible)


def _check_hosts(
    agent: AgentSection, by_name: Mapping[str, AgentSection], hosts: tuple[str, ...], report: Report
) -> None:
    """Report dependencies on agents that may run on other hosts than this one."""
    for written, condition in agent.section.keys.depends_on.items():
        target = by_name.get(written.lower()) if written else None
        if target is None or target is agent or target.agent_type == KEY_VALUE_STORE:
            continue
        place, name = _link(agent, written).key, target.agent_type
        if target.floating is not None and condition is not Condition.COMPLETED:
            remedy = "wait for an agent that does not float, or for completed if it is a one-off step"
            report.fault(place, f"{name} floats, so it may run on another host; {remedy}")
        elif target.floating is not None and target.floating.count != 1:
            report.fault(place, f"{name} has {target.floating.count} floating members; a one-off step needs count: 1")
        elif target.hosts and (beyond := sorted(set(agent.hosts or hosts) - set(target.hosts))):
            where = f"{name} does not run on {listed(beyond)}, but {agent.agent_type} does"
            report.fault(place, f"{where}; let both run there, or remove this")


def _unknown(written: str, by_name: Mapping[str, AgentSection]) -> str:
    hint = name_hint(written, [agent.agent_type for agent in by_name.values()])
    return f"there is no agent {shown(written) or 'without a name'} ({hint})"


def _never_completes(target: AgentSection) -> str:
    """Return the reason why an agent never completes; empty: it can complete."""
    if target.is_builtin_balancer:
        return f"the built-in {LOAD_BALANCER} never completes; wait for serving or started"
    if target.section.keys.restart is not RestartType.PERMANENT or "restart" in target.section.broken:
        return ""
    name = target.agent_type
    return f"{name} has restart permanent and never completes; set that to transient or temporary, or wait for serving"


def _circles(targets: Mapping[str, list[str]]) -> Iterator[tuple[str, ...]]:
    """Find circles by a depth-first search; each circle ends with its first agent."""
    done: set[str] = set()
    for start in targets:
        path = {} if start in done else {start: iter(targets[start])}
        while path:
            name, ahead = next(reversed(path.items()))
            target = next(ahead, None)
            if target is None:
                path.popitem()
                done.add(name)
            elif target in path:
                names = list(path)
                yield (*names[names.index(target) :], target)
            elif target in targets and target not in done:
                path[target] = iter(targets[target])


def _arrows(circle: tuple[str, ...]) -> str:
    if len(circle) > _SHOWN:
        circle = (*circle[: _SHOWN - 2], "...", circle[-1])
    return " -> ".join(circle)
