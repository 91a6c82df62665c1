"""Selects the hosts that run a user actor, by the names and capabilities in its configuration."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from quaestor_actors.core.spec import ActorSpec, ClusterSpec, HostSpec


def list_missing_capabilities(required: Iterable[str], capabilities: Collection[str]) -> tuple[str, ...]:
    """Return the required capabilities that a host does not have."""
    return tuple(each for each in dict.fromkeys(required) if each not in capabilities)


def select_actor_hosts(actor: ActorSpec, hosts: Iterable[HostSpec]) -> tuple[str, ...]:
    """Return the names of the hosts that run an actor, in the order of the configuration.

    Requirements also apply to hosts that the configuration names: a host without one of them does not run the actor.
    """
    return tuple(
        host.name
        for host in hosts
        if (not actor.hosts or host.name in actor.hosts)
        and not list_missing_capabilities(actor.requires, host.capabilities)
    )


def runs_on_this_host(actor: ActorSpec, spec: ClusterSpec) -> bool:
    """Return whether a user actor runs on the local host, as every actor does if no hosts are configured."""
    return not spec.hosts or spec.host in select_actor_hosts(actor, spec.hosts)


def select_local_actors(spec: ClusterSpec) -> dict[str, ActorSpec]:
    """Return the user actors of this host by name."""
    return {actor.name: actor for actor in spec.actors if runs_on_this_host(actor, spec)}
