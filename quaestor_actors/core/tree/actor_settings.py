"""Decides which child actors of the root must be replaced when the configuration changes.

Some settings reach a child only at its start, so the root replaces a child whose settings have changed. This module
also derives those settings. A child that only the new or only the old configuration has is created or removed instead.
"""

from __future__ import annotations

from quaestor_actors.core.etcd.agent import derive_quota_settings, find_managed_etcd
from quaestor_actors.core.location import ClientTls, Location, Registration
from quaestor_actors.core.spec import ClusterSpec, Floating
from quaestor_actors.core.xds.bootstrap import list_balancer_addresses


def list_static_registrations(spec: ClusterSpec) -> tuple[Registration, ...]:
    """Return the registrations of the static services, which run outside of the cluster.

    The registry lists them while the cluster runs.
    """
    return tuple(
        Registration(
            location=Location(service_name=name, host_name=agent.host_name, port=port, use_tls=agent.use_tls),
            tls=agent.tls,
            is_static=True,
        )
        for agent in spec.static_agents
        for name in agent.service_names or (agent.agent_type,)
        for port in agent.ports
    )


def collect_registry_tls(spec: ClusterSpec) -> dict[str, ClientTls]:
    """Return the TLS settings for connections to services, by service name, from the agents configured here."""
    balanced = spec.balancer.agents if spec.balancer is not None else ()
    agents = (*spec.agents, *balanced)
    known = {name: agent.tls for agent in reversed(agents) if agent.use_tls for name in agent.service_names}
    others = {agent.agent_type: agent.tls for agent in balanced if agent.use_tls and not agent.service_names}
    return dict(spec.tls_of_remote_services) | others | known


def is_balancer_outdated(before: ClusterSpec, after: ClusterSpec) -> bool:
    """Return whether a configuration change requires the balancer's frontends to be replaced."""
    if before.balancer is None or after.balancer is None:
        return False
    return (before.balancer, list_queue_balancers(before)) != (after.balancer, list_queue_balancers(after))


def list_queue_balancers(spec: ClusterSpec) -> tuple[str, ...]:
    """Return the balancers of all hosts in the order in which clients try them for a queue, if they share one."""
    balancer = spec.balancer
    # Without a store, each offers only its own host's members.
    if balancer is None or not spec.stores or not any(each.has_queue for each in balancer.services):
        return ()
    addresses = list_balancer_addresses(spec, balancer, balancer.port)
    return tuple(sorted(addresses)) if len(addresses) > 1 else ()


def list_placeable_agents(spec: ClusterSpec) -> tuple[Floating, ...]:
    """Return the floating agents that the coordinator places: all but one-off steps."""
    return tuple(agent.floating for agent in spec.agents if agent.floating is not None and not agent.step_digest)


def is_registry_outdated(before: ClusterSpec, after: ClusterSpec) -> bool:
    """Return whether a configuration change requires the registry actor to be replaced.

    A registry without a store accepts new static services while it runs.
    """
    if before.stores != after.stores:
        return True
    return bool(after.stores) and (
        before.static_agents != after.static_agents
        or collect_registry_tls(before) != collect_registry_tls(after)
        or derive_quota_settings(before) != derive_quota_settings(after)
    )


def is_metrics_actor_outdated(before: ClusterSpec, after: ClusterSpec, *, has_new_certificates: bool) -> bool:
    """Return whether the actor that serves the metrics must be replaced."""
    return None not in {before.metrics, after.metrics} and (before.metrics != after.metrics or has_new_certificates)


def is_api_outdated(before: ClusterSpec, after: ClusterSpec) -> bool:
    """Return whether the actor that serves the API must be replaced."""
    return before.api is not None and after.api not in {None, before.api}


def is_notifier_outdated(
    before: ClusterSpec, after: ClusterSpec, *, has_new_certificates: bool, has_new_links: bool
) -> bool:
    """Return whether a change of receivers, certificates or the page's addresses requires a new notifier actor."""
    is_changed = before.notify != after.notify or has_new_certificates or has_new_links
    return bool(before.notify and after.notify) and is_changed


def is_keeper_outdated(before: ClusterSpec, after: ClusterSpec) -> bool:
    """Return whether the keeper of etcd must be replaced."""
    etcd_before, etcd = find_managed_etcd(before), find_managed_etcd(after)
    return None not in {etcd_before, etcd} and (etcd_before, before.stores) != (etcd, after.stores)
