"""Selects the hosts that run a user actor, by the names and capabilities in its configuration."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from quaestor_actors.core.spec import ActorSpec, ClusterSpec, HostSpec


def list_missing_capabilities(required: Iterable[str], capabilities: Collection[str]) -> tuple[str, ...]:
    return tuple(each for each in dict.fromkeys(required) if each not in capabilities)


def select_actor_hosts(actor: ActorSpec, hosts: Iterable[HostSpec]) -> tuple[str, ...]:
    """Return the hosts in their order. Even one that the actor names must have what the actor requires."""
    return tuple(
        host.name
        for host in hosts
        if (not actor.hosts or host.name in actor.hosts)
        and not list_missing_capabilities(actor.requires, host.capabilities)
    )


def runs_on_this_host(actor: ActorSpec, spec: ClusterSpec) -> bool:
    return not spec.hosts or spec.host in select_actor_hosts(actor, spec.hosts)


def select_local_actors(spec: ClusterSpec) -> dict[str, ActorSpec]:
    return {actor.name: actor for actor in spec.actors if runs_on_this_host(actor, spec)}
