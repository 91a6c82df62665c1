"""Merges the old and the new configuration into the one that a cluster runs until a change is committed.

The merged configuration has everything that either of the two needs.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from quaestor_actors.core.changes.host_list import list_interim_hosts
from quaestor_actors.core.changes.verdict import ConfigurationChange
from quaestor_actors.core.gateway import has_routes, read_gateway
from quaestor_actors.core.shared_agents import list_unshared_agents
from quaestor_actors.core.spec import AgentSpec, BalancerSpec, ClusterSpec


def merge(new: ClusterSpec, change: ConfigurationChange | None) -> ClusterSpec:
    """Return the configuration to run during a change: the old one plus what the new one adds.

    Removals and other replacements wait for the commit. A changed agent already has its new settings here; its
    supervisor also gets the last good ones (see `core.agent.trial`).
    """
    if change is None or (old := change.previous_spec) is None:
        return new
    before, after = map(index_agents, list_unshared_agents(old.agents, new.agents))
    interim = {name: _merge_agent(before.get(name), after.get(name)) for name in after | before}
    removed = (agent for name, agent in before.items() if name not in after)
    # Most agents stay as they are, and a lookup by identity does not even touch them.
    changed = {id(agent): interim[name] for name, agent in after.items()}
    agents = [
        *map(changed.get, map(id, new.agents), new.agents, strict=True),
        *(interim[agent.agent_type] for agent in removed),
    ]
    actors = {actor.name: actor for actor in (*new.actors, *old.actors)}
    return replace(
        new,
        hosts=list_interim_hosts(old, new),
        agents=tuple(filter(None, agents)),
        actors=tuple(actors.values()),
        static_agents=tuple(index_agents((*new.static_agents, *old.static_agents)).values()),
        balancer=_merge_balancer(old.balancer, new.balancer, after.values()),
        stores=new.stores or old.stores,
        metrics=old.metrics or new.metrics,
        api=old.api or new.api,
        notify=old.notify or new.notify,
        auto_shutdown=old.auto_shutdown,
    )


def index_agents(agents: Iterable[AgentSpec]) -> dict[str, AgentSpec]:
    return {agent.agent_type: agent for agent in agents}


def skips_trial(old: AgentSpec | None, new: AgentSpec) -> bool:
    """Return whether an agent gets its new settings only at the commit of a change, without a trial.

    This applies to jobs, because their next run may be a month away. It also applies to a job that becomes a service,
    and to an agent that ceases to float.
    """
    if new.job is not None or old is None:
        return new.job is not None
    is_pinned = old.floating is not None and new.floating is None
    return old.job is not None or is_pinned or old.is_builtin_balancer != new.is_builtin_balancer


def _merge_agent(old: AgentSpec | None, new: AgentSpec | None) -> AgentSpec | None:
    if new is None or skips_trial(old, new):
        return old
    if old is None:
        # Its failure fails the change, and must not stop the cluster.
        return replace(new, essential=False, significant=False)
    is_fewer = old.floating is not None and old.process_count > new.process_count
    # The members that go keep their ports until the commit.
    keeps_ports = is_fewer and old.ports[: new.process_count] == new.ports
    return replace(
        new,
        ports=old.ports if keeps_ports else new.ports,
        process_count=old.process_count if is_fewer else new.process_count,
        floating=old.floating if is_fewer else new.floating,
        # The steps keep the new order. Meanwhile no old process waits for anything new.
        depends_on=tuple(each for each in new.depends_on if each in old.depends_on),
        recycling=replace(new.recycling, interval_s=old.recycling.interval_s, memory_bytes=old.recycling.memory_bytes),
        essential=False if new != old else old.essential,
        significant=old.significant and new.significant,
        exclude_from_registry=old.exclude_from_registry and new.exclude_from_registry,
    )


def _merge_balancer(
    old: BalancerSpec | None, new: BalancerSpec | None, changed: Iterable[AgentSpec]
) -> BalancerSpec | None:
    """Keep the old balancer, unless new members may need the new one to serve, or to be offered."""
    if old is None or new is None:
        return old or new
    is_added = new.dns not in {None, old.dns} or new.xds not in {None, old.xds}
    if is_added or (old.certificate, old.ca_certificate_file) != (new.certificate, new.ca_certificate_file):
        return new
    # A shared port on trial has the requests of its new services already, perhaps for a model that another has served.
    ports = (read_gateway(agent.arguments) for agent in changed)
    routed = {each.name for specs in ports if has_routes(specs) for each in specs}
    names = routed - {each.name for each in old.services}
    added = [each for each in new.services if each.name in names]
    return replace(old, services=tuple(sorted((*old.services, *added), key=lambda each: each.name))) if added else old
