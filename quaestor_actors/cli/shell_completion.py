"""Provides the member, agent, service and group names for shell completion.

A shell waits for the answer, and cannot show an error: if no cluster answers there are no names.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, TypeVar

import click

from quaestor_actors.core.member_name import MemberName
from quaestor_actors.errors import QuaestorError

if TYPE_CHECKING:
    from quaestor_actors.operations.queries.hosts import RunningCluster
    from quaestor_actors.operations.views.peers import GroupView

T = TypeVar("T")

# All other imports are in the functions: only a shell that completes names needs them.


def _filter(names: Iterable[str], incomplete: str) -> list[str]:
    return [name for name in dict.fromkeys(names) if name.lower().startswith(incomplete.lower())]


def _ask_cluster(context: click.Context, ask: Callable[[RunningCluster], Iterable[T]]) -> Iterable[T]:
    from quaestor_actors.operations.queries.hosts import find_running_cluster

    try:
        return ask(find_running_cluster(context.params.get("name")))
    except QuaestorError:
        return ()


def complete_selectors(context: click.Context, _parameter: click.Parameter, incomplete: str) -> list[str]:
    from quaestor_actors.operations.views.status import sort_members

    hosts = _ask_cluster(context, lambda cluster: cluster.fetch_status().all_hosts)
    found = [
        (member.member, host.name) for host in hosts if host.tree is not None for member in sort_members(host.tree)
    ]
    agents = [MemberName.parse(member).agent for member, _ in found]
    members = [member for member, _ in found]
    on_hosts = [f"{member}@{host}" for member, host in found if host]
    return _filter((*agents, *members, *on_hosts), incomplete)


def complete_all_selector_names(context: click.Context, parameter: click.Parameter, incomplete: str) -> list[str]:
    """Members, agents, services, groups and the peers of groups."""
    groups = _fetch_groups()
    names = [group.group for group in groups]
    names += [f"{group.group}/{peer.identifier}" for group in groups for peer in group.peers]
    of_cluster = complete_selectors(context, parameter, incomplete)
    # Without a cluster, the second request would only take time.
    services = complete_service_names(context, parameter, incomplete) if of_cluster else []
    return list(dict.fromkeys((*of_cluster, *services, *_filter(names, incomplete))))


def complete_group_names(_context: click.Context, _parameter: click.Parameter, incomplete: str) -> list[str]:
    return list(dict.fromkeys(each.group for each in _fetch_groups() if each.group.startswith(incomplete)))


def complete_peer_names(context: click.Context, _parameter: click.Parameter, incomplete: str) -> list[str]:
    """Those that can become the next leader of the named group."""
    from quaestor_actors.cluster.snapshot_states import PeerRole

    return [
        peer.identifier
        for group in _fetch_groups()
        if group.group == context.params.get("group")
        for peer in group.peers
        if peer.role == PeerRole.FOLLOWS and peer.identifier.startswith(incomplete)
    ]


def _fetch_groups() -> tuple[GroupView, ...]:
    from quaestor_actors.operations.queries.peers import fetch_groups

    try:
        return fetch_groups()
    except QuaestorError:
        return ()


def complete_agent_names(context: click.Context, _parameter: click.Parameter, incomplete: str) -> list[str]:
    """Those on this host."""
    agents = _ask_cluster(context, lambda cluster: cluster.fetch_tree().agents)
    return _filter((each.agent for each in agents), incomplete)


def complete_local_names(context: click.Context, _parameter: click.Parameter, incomplete: str) -> list[str]:
    """The agents and members on this host."""

    def list_names(cluster: RunningCluster) -> list[str]:
        tree = cluster.fetch_tree()
        return [each.agent for each in tree.agents] + [each.member for each in tree.members]

    return _filter(_ask_cluster(context, list_names), incomplete)


def complete_service_names(context: click.Context, _parameter: click.Parameter, incomplete: str) -> list[str]:
    from quaestor_actors.operations.queries.registry import fetch_registry

    entries = _ask_cluster(context, lambda cluster: fetch_registry(cluster).entries)
    return _filter((entry.location.service_name for entry in entries), incomplete)
