"""Filters a cluster's status down to the members and agents that a user has selected."""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence

from quaestor_actors.actors.messages.view import HostView
from quaestor_actors.core.hosts.near_names import format_name_list, suggest_names
from quaestor_actors.core.hosts.selector import split_selector
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.errors import ConflictError
from quaestor_actors.operations.views.status import ClusterStatus, filter_status


def narrow_status(status: ClusterStatus, selectors: Sequence[str]) -> ClusterStatus:
    """Keep what the selectors name, or all without any. One that names nothing is a `ConflictError`."""
    if not selectors:
        return status
    part, unknown = filter_status(status, selectors)
    if unknown:
        raise refuse_unknown(status.tree.cluster, unknown, {host.name: host for host in status.all_hosts})
    return part


def refuse_unknown(
    cluster: str, unknown: Sequence[str], hosts: Mapping[str, HostView], *, effect: str = ""
) -> ConflictError:
    """Return the error for selectors that match no member. `effect` is a text such as `; nothing was done`."""
    noun = "member" if len(unknown) == 1 else "members"
    what = f"the cluster {cluster!r} has no {noun} {format_name_list([repr(each) for each in unknown])}{effect}"
    if all(map(os.path.lexists, unknown)):
        return ConflictError(f"{what}. There are such files here: if you typed *, type `all`")
    name, host = split_selector(unknown[0], hosts)
    if host is not None and host not in hosts:
        return ConflictError(f"{what}. There is no host {host!r}: there are {format_name_list(list(hosts))}")
    trees = [each.tree for each in hosts.values() if each.tree is not None and host in {None, each.name}]
    members = dict.fromkeys(member.member for tree in trees for member in tree.members)
    agents = [agent.agent for tree in trees for agent in tree.agents]
    kind = MemberName.parse(name).agent or name
    if kind in agents and not any(each.startswith(f"{kind}/") for each in members):
        return ConflictError(f"{what}. The agent {kind} has no members now")
    if kind.lower() in {"balancer", "loadbalancer"} and kind not in agents and any(t.balancer_address for t in trees):
        return ConflictError(f"{what}. The built-in balancer is part of the cluster itself, and has no members")
    return ConflictError(f"{what}. {suggest_names(name, members, agents)}")
