"""Names on a command line: those that a shell completes, and the answer to those that do not exist.

A shell waits for the answer, and cannot show an error: if no cluster answers there are no names.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING

import click

from quaestor_actors.errors import ConflictError, QuaestorError

if TYPE_CHECKING:
    from quaestor_actors.actors.messages.view import HostView
    from quaestor_actors.cli.drawing.peers import GroupView

# All other imports are in the functions: only a shell that completes names, or a wrong name, needs them.


def no_member(
    cluster: str, unknown: Sequence[str], hosts: Mapping[str, HostView], *, effect: str = ""
) -> ConflictError:
    """Return the error for selectors that name no member, with the names that there are.

    Args:
        cluster: its name.
        unknown: the selectors.
        hosts: of the cluster, by name; one with an empty name on one machine.
        effect: what the command has done about it, such as `; nothing was done`.
    """
    from quaestor_actors.core.hosts.near_names import instead_of, listed
    from quaestor_actors.core.hosts.selector import split

    noun = "member" if len(unknown) == 1 else "members"
    what = f"the cluster {cluster!r} has no {noun} {listed([repr(each) for each in unknown])}{effect}"
    if all(map(os.path.lexists, unknown)):
        return ConflictError(f"{what}. There are such files here: if you typed *, type `all`")
    name, host = split(unknown[0], hosts)
    if host is not None and host not in hosts:
        return ConflictError(f"{what}. There is no host {host!r}: there are {listed(list(hosts))}")
    trees = [each.tree for each in hosts.values() if each.tree is not None and host in {None, each.name}]
    members = dict.fromkeys(member.member for tree in trees for member in tree.members)
    agents = [agent.agent for tree in trees for agent in tree.agents]
    kind = name.rpartition("/")[0] or name
    if kind in agents and not any(each.startswith(f"{kind}/") for each in members):
        return ConflictError(f"{what}. The agent {kind} has no members now")
    return ConflictError(f"{what}. {instead_of(name, members, agents)}")


def _beginning(names: Iterable[str], incomplete: str) -> list[str]:
    """Return the names that complete a word, each once; upper and lower case do not matter."""
    return [name for name in dict.fromkeys(names) if name.lower().startswith(incomplete.lower())]


def selector_names(context: click.Context, _parameter: click.Parameter, incomplete: str) -> list[str]:
    """Return the members and agents of the running cluster."""
    from quaestor_actors.cli.asking.hosts import fetch_status, hosts_of
    from quaestor_actors.cli.drawing.status import members_in_order

    try:
        hosts = hosts_of(fetch_status(context.params.get("name")))
    except QuaestorError:
        return []
    found = [
        (member.member, host.name)
        for host in hosts.values()
        if host.tree is not None
        for member in members_in_order(host.tree)
    ]
    agents = [member.rpartition("/")[0] for member, _ in found]
    members = [member for member, _ in found]
    on_hosts = [f"{member}@{host}" for member, host in found if host]
    return _beginning((*agents, *members, *on_hosts), incomplete)


def subject_names(context: click.Context, parameter: click.Parameter, incomplete: str) -> list[str]:
    """Return the members, agents and services of the running cluster, and groups of services with their members."""
    groups = _groups()
    names = [group.group for group in groups]
    names += [f"{group.group}/{peer.identifier}" for group in groups for peer in group.peers]
    of_cluster = selector_names(context, parameter, incomplete)
    # Without a cluster, the second question would only take time.
    services = service_names(context, parameter, incomplete) if of_cluster else []
    return list(dict.fromkeys((*of_cluster, *services, *_beginning(names, incomplete))))


def group_names(_context: click.Context, _parameter: click.Parameter, incomplete: str) -> list[str]:
    """Return the groups that services here have joined."""
    return list(dict.fromkeys(each.group for each in _groups() if each.group.startswith(incomplete)))


def peer_names(context: click.Context, _parameter: click.Parameter, incomplete: str) -> list[str]:
    """Return the members that can lead the group on the command line next."""
    from quaestor_actors.cli.drawing.peers import FOLLOWS

    return [
        peer.identifier
        for group in _groups()
        if group.group == context.params.get("group")
        for peer in group.peers
        if peer.role == FOLLOWS and peer.identifier.startswith(incomplete)
    ]


def _groups() -> tuple[GroupView, ...]:
    from quaestor_actors.cli.asking.peers import ask_groups

    try:
        return ask_groups()
    except QuaestorError:
        return ()


def agent_names(context: click.Context, _parameter: click.Parameter, incomplete: str) -> list[str]:
    """Return the agents of the running cluster on this host."""
    from quaestor_actors.cli.asking.hosts import fetch_here

    try:
        tree = fetch_here(context.params.get("name")).tree
    except QuaestorError:
        return []
    return _beginning((agent.agent for agent in tree.agents), incomplete)


def service_names(context: click.Context, _parameter: click.Parameter, incomplete: str) -> list[str]:
    """Return the services that the balancers of the running cluster know."""
    from quaestor_actors.cli.asking.hosts import running_cluster
    from quaestor_actors.cli.asking.registry import ask_contents

    try:
        entries = ask_contents(running_cluster(context.params.get("name"))).entries
    except QuaestorError:
        return []
    return _beginning((entry.location.service_name for entry in entries), incomplete)
