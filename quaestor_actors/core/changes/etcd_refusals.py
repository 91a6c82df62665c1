"""Refuses the changes of a running cluster that would lose or split what its etcd holds."""

from __future__ import annotations

from quaestor_actors.core.etcd.agent import find_etcd_agent, find_managed_etcd, is_multi_host_etcd, read_etcd_flags
from quaestor_actors.core.etcd.majority import compute_majority, format_address_list
from quaestor_actors.core.spec import ClusterSpec


def check_etcd_change(old: ClusterSpec, new: ClusterSpec) -> str | None:
    """Return why etcd cannot follow a change, or None if it can."""
    if old.hosts and _has_floating(old) and _has_floating(new) and not _shares_endpoint(old, new):
        return (
            "etcd cannot change while members float, as hosts with different etcds would run the same members; "
            "stop the cluster on all hosts, or keep an endpoint of the old etcd"
        )
    return _check_directory(old, new) or _check_majority(old, new)


def _check_directory(old: ClusterSpec, new: ClusterSpec) -> str | None:
    """Refuse to move an etcd with one member to another directory, where it would begin empty."""
    before, after = find_etcd_agent(old), find_etcd_agent(new)
    if before is None or after is None or not (before.process_count and after.process_count):
        return None
    is_kept = find_managed_etcd(old) is not None or find_managed_etcd(new) is not None
    first, second = (read_etcd_flags(each).get("data-dir", "default.etcd") for each in (before, after))
    if not is_kept or is_multi_host_etcd(before) or first == second:
        return None
    return (
        f"etcd has its data in {first}, and would continue with {second}; keep the directory in dataDirectory, or run "
        "`quaestor down --members`, move the directory, and start the cluster again"
    )


def _check_majority(old: ClusterSpec, new: ClusterSpec) -> str | None:
    """Refuse to keep less than a majority of etcd's hosts, which could not pass the data on."""
    before, after = (() if (agent := find_etcd_agent(spec)) is None else agent.hosts for spec in (old, new))
    staying = [host for host in before if host in after]
    if not before or not after or len(staying) >= compute_majority(len(before)):
        return None
    return (
        f"etcd on {format_address_list(before)} would lose its majority, and {format_address_list(after)} "
        "could not continue with its data; "
        "first add hosts to its list, then remove one at a time, as `quaestor hosts remove` does "
        "(docs/reference/etcd.md#etcd-on-several-hosts)"
    )


def _has_floating(spec: ClusterSpec) -> bool:
    return any(agent.floating is not None for agent in spec.agents)


def _shares_endpoint(old: ClusterSpec, new: ClusterSpec) -> bool:
    before, after = ({endpoint for store in spec.stores[:1] for endpoint in store.endpoints} for spec in (old, new))
    return bool(before & after)
