"""Pure functions that format a cluster's supervision tree as a drawing and as a table."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from enum import StrEnum
from functools import partial

from quaestor_actors.actors.messages.view import UNKNOWN_MEMBER_STATE, ActorView, HostView, MemberView, TreeView
from quaestor_actors.core.duration import format_duration
from quaestor_actors.operations.views.listing import (
    Column,
    OutputListing,
    TextSpan,
    Tier,
    build_since_column,
    build_state_column,
    choose_state_colour,
)
from quaestor_actors.operations.views.status import ClusterStatus, build_cluster_document, sort_members
from quaestor_actors.operations.views.text import format_state
from quaestor_actors.util.data_classes import dataclass


class NodeKind(StrEnum):
    HOST = "host"
    LAUNCHER = "launcher"
    ACTOR = "actor"
    MEMBER = "member"


@dataclass(frozen=True, slots=True, kw_only=True)
class TreeNode:
    """One host or process in the displayed supervision tree."""

    branch: str = ""
    """The box-drawing characters that connect the node to its parent."""
    kind: NodeKind
    name: str
    parent: str = ""
    state: str
    since: float | None = None
    pid: int | None = None
    port: int | None = None
    restarts: int | None = None
    reason: str = ""
    host: str = ""
    """The host of the node, if the cluster has several."""


def build_tree_listing(status: ClusterStatus) -> OutputListing[TreeNode]:
    nodes = list(_walk_hosts(status))
    return OutputListing(
        columns=_build_columns(status.now, has_hosts=bool(status.hosts)),
        rows=nodes,
        document=partial(build_cluster_document, status),
        lines_instead_of_table=tuple(_format_node(node, status.now) for node in nodes),
    )


def _walk_hosts(status: ClusterStatus) -> Iterator[TreeNode]:
    for host in status.all_hosts:
        if host.name:
            yield _build_host_node(host, status.now)
        if host.tree is None:
            continue
        if host.name == status.own_host:
            pid = status.launcher_pid
            state = "killed" if pid is None else "running"
            yield TreeNode(kind=NodeKind.LAUNCHER, name="launcher", state=state, pid=pid, host=host.name)
        for node in _walk_actors(host.tree):
            yield replace(node, host=host.name, state=node.state if host.is_current else UNKNOWN_MEMBER_STATE)


def _build_host_node(host: HostView, now: float) -> TreeNode:
    last = "" if host.is_current or host.tree_at is None else f"as of {format_duration(now - host.tree_at)} ago"
    return TreeNode(
        kind=NodeKind.HOST,
        name=host.name,
        state=host.state,
        since=host.since,
        reason="; ".join(filter(None, (host.reason, last))),
        host=host.name,
    )


def _walk_actors(tree: TreeView) -> Iterator[TreeNode]:
    actors_by_parent: dict[str | None, list[ActorView]] = {}
    members_by_parent: dict[str, list[MemberView]] = {}
    for actor in tree.actors:
        actors_by_parent.setdefault(actor.parent, []).append(actor)
    for member in sort_members(tree):
        members_by_parent.setdefault(f"agent/{member.agent}", []).append(member)

    def walk(actor: ActorView, indent: str, *, is_last: bool) -> Iterator[TreeNode]:
        joint, below = ("└─ ", "   ") if is_last else ("├─ ", "│  ")
        yield _build_actor_node(actor, indent + joint)
        actors, members = actors_by_parent.get(actor.name, []), members_by_parent.get(actor.name, [])
        count = len(actors) + len(members)
        for position, child in enumerate(actors, start=1):
            yield from walk(child, indent + below, is_last=position == count)
        for position, member in enumerate(members, start=len(actors) + 1):
            yield _build_member_node(member, indent + below + ("└─ " if position == count else "├─ "), actor.name)

    for root in actors_by_parent.get(None, []):
        yield from walk(root, "", is_last=True)


def _build_actor_node(actor: ActorView, connectors: str) -> TreeNode:
    return TreeNode(
        branch=connectors,
        kind=NodeKind.ACTOR,
        name=actor.name,
        parent=actor.parent or "launcher",
        state=actor.state,
        since=actor.since,
        pid=actor.pid,
        restarts=actor.restarts,
        reason=actor.reason,
    )


def _build_member_node(member: MemberView, connectors: str, parent: str) -> TreeNode:
    return TreeNode(
        branch=connectors,
        kind=NodeKind.MEMBER,
        name=member.member,
        parent=parent,
        state=member.display_state,
        since=member.display_state_since,
        pid=member.pid,
        port=member.port,
        restarts=member.restarts,
        reason=member.ejection or member.reason,
    )


def _format_node(node: TreeNode, now: float) -> tuple[TextSpan, ...]:
    colour = choose_state_colour(node.state)
    pid = "" if node.pid is None else f"pid {node.pid}"
    if node.since is None:
        return ("launcher  ", None), (pid or "was killed", None)
    if node.kind is NodeKind.HOST:
        why = f": {node.reason}" if node.reason else ""
        return (
            (f"{node.name}  ", None),
            (format_state(node.state), colour),
            (f" {format_duration(now - node.since)}{why}", None),
        )
    details = [
        f" {format_duration(now - node.since)}",
        pid,
        "" if node.port is None else f"port {node.port}",
        # `quaestor status` shows the restarts of members.
        f"{node.restarts} restarts" if node.kind is NodeKind.ACTOR and node.restarts else "",
    ]
    end = " (process)" if node.kind is NodeKind.MEMBER else ""
    return (
        (f"{node.branch}{node.name}  ", None),
        (format_state(node.state), colour),
        (", ".join(filter(None, details)) + end, None),
    )


def _build_columns(now: float, *, has_hosts: bool) -> tuple[Column[TreeNode], ...]:
    host: list[Column[TreeNode]] = [Column(title="HOST", text=lambda one: one.host)] if has_hosts else []
    return (
        Column(title="NAME", text=lambda one: one.branch + one.name, tsv=lambda one: one.name),
        *host,
        Column(title="KIND", text=lambda one: one.kind.value),
        Column(title="PARENT", text=lambda one: one.parent or None, tier=Tier.WIDE),
        build_state_column(lambda one: one.state),
        build_since_column(lambda one: one.since, now, tier=Tier.MINI),
        Column(title="PID", text=lambda one: one.pid),
        Column(title="PORT", text=lambda one: one.port),
        Column(title="RESTARTS", text=lambda one: one.restarts),
        Column(title="WHY", text=lambda one: one.reason, is_flexible=True),
    )
