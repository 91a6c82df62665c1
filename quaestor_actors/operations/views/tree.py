"""The tree of a cluster, drawn and as a list: pure functions."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from functools import partial

from quaestor_actors.actors.messages.view import UNKNOWN, ActorView, HostView, MemberView, TreeView
from quaestor_actors.operations.views.listing import (
    Column,
    Piece,
    ShownList,
    Tier,
    colour_of_state,
    since_column,
    state_column,
)
from quaestor_actors.operations.views.status import ClusterStatus, cluster_document, members_in_order
from quaestor_actors.operations.views.text import NOTHING, age, number, words


@dataclass(frozen=True, slots=True, kw_only=True)
class Node:
    """One node of the tree: a host, or a process on it."""

    joints: str = ""
    """The lines that connect the node with its parent in the drawing."""
    kind: str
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


def tree_listing(status: ClusterStatus) -> ShownList[Node]:
    """Return the tree: the launcher, actors below their parents, and members below their agents.

    Each of several hosts has a tree of its own.
    """
    nodes = list(_trees_of_hosts(status) if status.hosts else (_launcher(status), *_actors(status.tree)))
    return ShownList(
        columns=_columns(status.now, has_hosts=bool(status.hosts)),
        rows=nodes,
        document=partial(cluster_document, status),
        drawing=tuple(_drawn(node, status.now) for node in nodes),
    )


def _trees_of_hosts(status: ClusterStatus) -> Iterator[Node]:
    for host in status.hosts:
        yield _host(host, status.now)
        if host.tree is None:
            continue
        if host.name == status.own_host:
            yield replace(_launcher(status), host=host.name)
        for node in _actors(host.tree):
            yield replace(node, host=host.name, state=node.state if host.is_current else UNKNOWN)


def _host(host: HostView, now: float) -> Node:
    last = "" if host.is_current or host.tree_at is None else f"as of {age(now - host.tree_at)} ago"
    return Node(
        kind="host",
        name=host.name,
        state=host.state,
        since=host.since,
        reason="; ".join(filter(None, (host.reason, last))),
        host=host.name,
    )


def _launcher(status: ClusterStatus) -> Node:
    state = "killed" if status.launcher_pid is None else "running"
    return Node(kind="launcher", name="launcher", state=state, pid=status.launcher_pid)


def _actors(tree: TreeView) -> Iterator[Node]:
    for root in (actor for actor in tree.actors if actor.parent is None):
        yield from _branch(tree, root, "", is_last=True)


def _branch(tree: TreeView, actor: ActorView, indent: str, *, is_last: bool) -> Iterator[Node]:
    joint, below = ("└─ ", "   ") if is_last else ("├─ ", "│  ")
    yield _actor(actor, indent + joint)
    actors = [child for child in tree.actors if child.parent == actor.name]
    agent = actor.name.removeprefix("agent/") if actor.name.startswith("agent/") else None
    members = [member for member in members_in_order(tree) if member.member.rpartition("/")[0] == agent]
    count = len(actors) + len(members)
    for position, child in enumerate(actors, start=1):
        yield from _branch(tree, child, indent + below, is_last=position == count)
    for position, member in enumerate(members, start=len(actors) + 1):
        yield _member(member, indent + below + ("└─ " if position == count else "├─ "), actor.name)


def _actor(actor: ActorView, joints: str) -> Node:
    return Node(
        joints=joints,
        kind="actor",
        name=actor.name,
        parent=actor.parent or "launcher",
        state=actor.state,
        since=actor.since,
        pid=actor.pid,
        restarts=actor.restarts,
        reason=actor.reason,
    )


def _member(member: MemberView, joints: str, parent: str) -> Node:
    return Node(
        joints=joints,
        kind="member",
        name=member.member,
        parent=parent,
        state=member.shown_state,
        since=member.shown_since,
        pid=member.pid,
        port=member.port,
        restarts=member.restarts,
        reason=member.ejection or member.reason,
    )


def _drawn(node: Node, now: float) -> tuple[Piece, ...]:
    colour = colour_of_state(node.state)
    pid = "" if node.pid is None else f"pid {node.pid}"
    if node.since is None:
        return ("launcher  ", None), (pid or "was killed", None)
    if node.kind == "host":
        why = f": {node.reason}" if node.reason else ""
        return (f"{node.name}  ", None), (words(node.state), colour), (f" {age(now - node.since)}{why}", None)
    details = [
        f" {age(now - node.since)}",
        pid,
        "" if node.port is None else f"port {node.port}",
        # `quaestor status` shows the restarts of members.
        f"{node.restarts} restarts" if node.kind == "actor" and node.restarts else "",
    ]
    end = " (process)" if node.kind == "member" else ""
    return (
        (f"{node.joints}{node.name}  ", None),
        (words(node.state), colour),
        (", ".join(filter(None, details)) + end, None),
    )


def _columns(now: float, *, has_hosts: bool) -> tuple[Column[Node], ...]:
    host: list[Column[Node]] = [Column(title="HOST", text=lambda one: one.host)] if has_hosts else []
    return (
        Column(title="NAME", text=lambda one: one.joints + one.name, exact=lambda one: one.name),
        *host,
        Column(title="KIND", text=lambda one: one.kind),
        Column(title="PARENT", text=lambda one: one.parent or NOTHING, tier=Tier.WIDE),
        state_column(lambda one: one.state),
        since_column(lambda one: one.since, now, tier=Tier.MINI),
        Column(title="PID", text=lambda one: number(one.pid)),
        Column(title="PORT", text=lambda one: number(one.port)),
        Column(title="RESTARTS", text=lambda one: number(one.restarts)),
        Column(title="WHY", text=lambda one: one.reason, takes_rest=True),
    )
