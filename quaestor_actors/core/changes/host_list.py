"""The rules for changing the list of hosts while a cluster runs."""

from __future__ import annotations

from dataclasses import replace

from quaestor_actors.core.etcd.agent import find_etcd_agent
from quaestor_actors.core.spec import ClusterSpec, HostSpec


def find_own_endpoint(spec: ClusterSpec) -> tuple[str, int] | None:
    """Return the address and the port at which the other hosts reach this one, or None if there are none."""
    own = ((host.address, host.admin_port) for host in spec.hosts if host.name == spec.host)
    return next(own, None) if spec.has_other_hosts else None


def describe_tree_move(old: ClusterSpec, new: ClusterSpec) -> str:
    """Return why the actors have to restart on another address, or an empty string if they need not."""
    if old.has_other_hosts == new.has_other_hosts:
        return ""
    endpoint = find_own_endpoint(new)
    return f"the actors restart, to listen on {'loopback' if endpoint is None else endpoint[0]}"


def have_same_hosts(old: ClusterSpec, new: ClusterSpec) -> bool:
    """Return whether two specifications have the same hosts at the same addresses, and allow the same networks."""
    before, after = ({replace(host, capabilities=()) for host in spec.hosts} for spec in (old, new))
    return (before, old.allowed_networks) == (after, new.allowed_networks)


def list_interim_hosts(old: ClusterSpec, new: ClusterSpec) -> tuple[HostSpec, ...]:
    """Return the hosts until the commit of a change: the new ones, and the removed ones whose places are free."""
    if not new.has_other_hosts or not old.has_other_hosts:
        return new.hosts
    names, places = {host.name for host in new.hosts}, {(host.address, host.admin_port) for host in new.hosts}
    removed = (host for host in old.hosts if host.name not in names and (host.address, host.admin_port) not in places)
    return (*new.hosts, *removed)


def with_new_etcd_hosts(current: ClusterSpec, new: ClusterSpec) -> ClusterSpec:
    """Return the current specification with the new hosts of etcd, so that a plan does not judge their majority.

    A plan can only compare the lists. The commands that edit them have asked etcd which members vote and serve.
    """
    before, after = find_etcd_agent(current), find_etcd_agent(new)
    if before is None or after is None:
        return current
    agents = (replace(each, hosts=after.hosts) if each is before else each for each in current.agents)
    return replace(current, agents=tuple(agents))
