"""Checks `dependsOn`: the agents exist, can become ready, and do not wait for each other."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from quaestor_actors.config.keys.messages import format_name_list, suggest_name
from quaestor_actors.config.yaml.values import excerpt
from quaestor_actors.core.restart import RestartType
from quaestor_actors.core.spec import KEY_VALUE_STORE, LOAD_BALANCER, Condition

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping

    from quaestor_actors.config.keys.agents import AgentSection
    from quaestor_actors.config.keys.entries import KeyEntry
    from quaestor_actors.config.yaml.report import ConfigReport

Dependencies = tuple[tuple[str, Condition], ...]

_MAX_SHOWN_AGENTS: Final = 8


def check_dependencies(
    agents: Iterable[AgentSection], report: ConfigReport, *, hosts: tuple[str, ...] = ()
) -> dict[str, Dependencies]:
    """Return each agent's dependencies, and report those that can never be met.

    An agent may wait only for an agent on its own host, for etcd, or for a floating one-off step. The built-in balancer
    starts with the cluster and waits for nothing.

    Names in `dependsOn` may be in any case, because no two agents differ by case alone. The result spells them as the
    agents' definitions do.
    """
    waiting = [agent for agent in agents if not agent.is_builtin_balancer]
    by_name: dict[str, AgentSection] = {}
    for agent in agents:
        by_name.setdefault(agent.agent_type.lower(), agent)
    found = {agent.agent_type: _resolve(agent, by_name, report) for agent in waiting}
    for agent in waiting:
        _check_hosts(agent, by_name, hosts, report)
    # Two agents of one type are an error of their own. The links of the later one count here.
    owners = {agent.agent_type: agent for agent in waiting}
    for cycle in _find_cycles({name: [target for target, _ in targets] for name, targets in found.items()}):
        link = _find_entry(owners[cycle[0]], cycle[1])
        report.add_error(link.key_place, f"{_format_cycle(cycle)} is a cycle; remove one of these dependencies")
    if KEY_VALUE_STORE in owners:
        _check_etcd(owners, found, report)
    return found


def _check_etcd(
    owners: Mapping[str, AgentSection], dependencies: Mapping[str, Dependencies], report: ConfigReport
) -> None:
    """A floating one-off step needs etcd, so etcd cannot wait for one, directly or not."""
    for first, _ in dependencies[KEY_VALUE_STORE]:
        awaited = [first]
        for name in awaited:
            awaited += [other for other, _ in dependencies.get(name, ()) if other not in awaited]
        if step := next((name for name in awaited if name in owners and owners[name].floating is not None), None):
            message = f"etcd would wait for {step}, which floats and so needs etcd; remove this"
            report.add_error(_find_entry(owners[KEY_VALUE_STORE], first).key_place, message)


def _find_entry(agent: AgentSection, target: str) -> KeyEntry:
    return agent.section.entries["dependsOn"].find_child(target)


def _resolve(agent: AgentSection, by_name: Mapping[str, AgentSection], report: ConfigReport) -> Dependencies:
    possible = []
    for written, condition in agent.keys.depends_on.items():
        target = by_name.get(written.lower()) if written else None
        if target is None:
            # An agent whose type is missing or wrong may be the right one.
            if "" not in by_name:
                place = _find_entry(agent, written).key_place
                message = _describe_unknown(written, by_name)
                report.add_error(place, message, may_be_temporary=report.may_lack_agents)
        elif target is agent:
            report.add_error(_find_entry(agent, written).key_place, "an agent cannot wait for itself; remove it")
        elif "schedule" in target.section.entries:
            remedy = "for a step before the start, use an agent without schedule and with restart: transient"
            report.add_error(
                _find_entry(agent, written).key_place,
                f"{target.agent_type} is a job, so it never becomes ready; {remedy}",
            )
        else:
            possible.append((target.agent_type, condition))
            if condition is Condition.COMPLETED and (problem := _explain_endless(target)):
                report.add_error(_find_entry(agent, written).value_place, problem)
    return tuple(possible)


def _check_hosts(
    agent: AgentSection, by_name: Mapping[str, AgentSection], hosts: tuple[str, ...], report: ConfigReport
) -> None:
    """Report an agent's dependencies on agents that may not run on the same host."""
    for written, condition in agent.keys.depends_on.items():
        target = by_name.get(written.lower()) if written else None
        if target is None or target is agent or target.agent_type == KEY_VALUE_STORE:
            continue
        place, name = _find_entry(agent, written).key_place, target.agent_type
        if target.floating is not None and condition is not Condition.COMPLETED:
            remedy = "wait for an agent that does not float, or for completed if it is a one-off step"
            report.add_error(place, f"{name} floats, so it may run on another host; {remedy}")
        elif target.floating is not None and target.floating.count != 1:
            report.add_error(
                place, f"{name} has {target.floating.count} floating members; a one-off step needs count: 1"
            )
        elif target.hosts and (beyond := sorted(set(agent.hosts or hosts) - set(target.hosts))):
            where = f"{name} does not run on {format_name_list(beyond)}, but {agent.agent_type} does"
            report.add_error(place, f"{where}; let both run there, or remove this")


def _describe_unknown(name: str, by_name: Mapping[str, AgentSection]) -> str:
    hint = suggest_name(name, [agent.agent_type for agent in by_name.values()])
    return f"there is no agent {excerpt(name) or 'without a name'} ({hint})"


def _explain_endless(target: AgentSection) -> str:
    if target.is_builtin_balancer:
        return f"the built-in {LOAD_BALANCER} never completes; wait for serving or started"
    if target.keys.restart is not RestartType.PERMANENT or "restart" in target.section.invalid_keys:
        return ""
    name = target.agent_type
    return f"{name} has restart permanent and never completes; set that to transient or temporary, or wait for serving"


def _find_cycles(targets: Mapping[str, list[str]]) -> Iterator[tuple[str, ...]]:
    """Search depth first. Each cycle ends with its first agent again."""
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


def _format_cycle(cycle: tuple[str, ...]) -> str:
    if len(cycle) > _MAX_SHOWN_AGENTS:
        cycle = (*cycle[: _MAX_SHOWN_AGENTS - 2], "...", cycle[-1])
    return " -> ".join(cycle)
