"""Derives the settings that a child of the root gets only at its start, and finds the children that a change outdates.

The root replaces those. A child that only one of the two configurations has is created or removed instead.
"""

from __future__ import annotations

from quaestor_actors.core.etcd.agent import derive_quota_settings, find_managed_etcd
from quaestor_actors.core.location import ClientTls, Location, Registration, join_address
from quaestor_actors.core.spec import ClusterSpec, Floating
from quaestor_actors.core.xds.bootstrap import list_balancer_addresses


def list_static_registrations(spec: ClusterSpec) -> tuple[Registration, ...]:
    """Return the registrations of the services that run outside of the cluster."""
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


def list_queue_balancers(spec: ClusterSpec) -> dict[str, str]:
    """Return the hosts of all balancers by the balancers' sorted addresses, if they share their queues."""
    balancer = spec.balancer
    # Without a store, each offers only its own host's members.
    if balancer is None or not spec.stores or not balancer.queued_services:
        return {}
    addresses = list_balancer_addresses(spec, balancer, balancer.port)
    hosts = {join_address(each.address, balancer.port): each.name for each in spec.hosts}
    return {each: hosts[each] for each in sorted(addresses)} if len(addresses) > 1 else {}


def list_placeable_agents(spec: ClusterSpec) -> tuple[Floating, ...]:
    """Return the floating agents that the coordinator places: all but one-off steps."""
    return tuple(agent.floating for agent in spec.agents if agent.floating is not None and not agent.step_digest)


def is_balancer_outdated(before: ClusterSpec, after: ClusterSpec) -> bool:
    if before.balancer is None or after.balancer is None:
        return False
    return (before.balancer, list_queue_balancers(before)) != (after.balancer, list_queue_balancers(after))


def is_registry_outdated(before: ClusterSpec, after: ClusterSpec) -> bool:
    if before.stores != after.stores:
        return True
    # Without a store, it accepts new static services while it runs.
    return bool(after.stores) and (
        before.static_agents != after.static_agents
        or collect_registry_tls(before) != collect_registry_tls(after)
        or derive_quota_settings(before) != derive_quota_settings(after)
    )


def is_metrics_outdated(before: ClusterSpec, after: ClusterSpec, *, has_new_certificates: bool) -> bool:
    return None not in {before.metrics, after.metrics} and (before.metrics != after.metrics or has_new_certificates)


def is_api_outdated(before: ClusterSpec, after: ClusterSpec) -> bool:
    return before.api is not None and after.api not in {None, before.api}


def is_notifier_outdated(before: ClusterSpec, after: ClusterSpec, *, has_new_inputs: bool) -> bool:
    """Its other inputs are the certificates and the addresses of the web page."""
    return bool(before.notify and after.notify) and (before.notify != after.notify or has_new_inputs)


def is_keeper_outdated(before: ClusterSpec, after: ClusterSpec) -> bool:
    etcd_before, etcd = find_managed_etcd(before), find_managed_etcd(after)
    return None not in {etcd_before, etcd} and (etcd_before, before.stores) != (etcd, after.stores)
