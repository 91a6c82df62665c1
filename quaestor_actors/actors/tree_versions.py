"""Numbers the changes of a host's tree, so that whoever has a copy gets only the difference. It does no I/O.

The source keeps nothing about its readers. A reader names the version that it has, so a lost reply loses nothing.
"""

from __future__ import annotations

import math
import os
from collections.abc import Mapping
from dataclasses import fields, replace
from operator import attrgetter
from typing import TYPE_CHECKING, Any

from quaestor_actors.actors.messages.status import (
    NO_TREE_VERSION,
    StatusDifferenceReply,
    StatusReply,
    StatusRequest,
    TreeDifference,
)
from quaestor_actors.actors.messages.view import HostView, TreeView
from quaestor_actors.util.data_classes import dataclass

if TYPE_CHECKING:
    from quaestor_actors.actors.messages.hosts import HostsReply

FOLLOWER_REQUEST_ID = "follower"

_NAME_GETTERS = {"actors": attrgetter("name"), "agents": attrgetter("agent"), "members": attrgetter("member")}
"""The tables of a `TreeView`, whose entries change one by one, each with the function that returns an entry's name."""
_OTHER_FIELDS = tuple(field.name for field in fields(TreeView) if field.name not in _NAME_GETTERS)
_EMPTY_TREE = TreeView(cluster="", actors=(), agents=(), members=(), balancer_address=None)


class _VersionedTable:
    """The entries of one table in their order, each with the number of its last change."""

    def __init__(self) -> None:
        self._entries: dict[str, tuple[Any, int]] = {}
        self.number = 0
        """The number of the last change."""
        self.names: tuple[str, ...] = ()
        self.names_number = 0
        """The number of the last change that has added, removed or moved an entry."""

    def update(self, names: tuple[str, ...], views: tuple[Any, ...], number: int) -> None:
        if names != self.names:
            self._entries = {name: self._entries.get(name, (None, 0)) for name in names}
            self.names, self.names_number, self.number = names, number, number
        for name, view in zip(names, views, strict=True):
            known, known_number = self._entries[name]
            if view is not known:
                # Next time an identity is enough.
                self._entries[name] = view, known_number if view == known else number
                self.number = max(self.number, self._entries[name][1])

    def list_changed(self, since: int) -> tuple[Any, ...]:
        return tuple(view for view, number in self._entries.values() if number > since) if self.number > since else ()


class VersionedTree:
    """The latest tree of a host, with the number of the last change of each part.

    An update takes constant time if the tree has the very same tuples as the last one.
    """

    def __init__(self) -> None:
        self.source = os.urandom(8).hex()
        self.number = 0
        """The number of the last change, or 0 before the first tree."""
        self.tree = _EMPTY_TREE
        self._tables = {name: _VersionedTable() for name in _NAME_GETTERS}
        self._numbers_by_field: dict[str, int] = {}

    @property
    def version(self) -> tuple[str, int]:
        return self.source, self.number

    def update(self, tree: TreeView) -> None:
        """Store the tree. If it differs from the last one, it gets the next number."""
        before, self.tree, number = self.tree, tree, self.number + 1
        for name in _OTHER_FIELDS:
            # A tuple compares its items by identity first.
            if before is _EMPTY_TREE or (getattr(tree, name),) != (getattr(before, name),):
                self._numbers_by_field[name] = self.number = number
        for name, table in self._tables.items():
            views = getattr(tree, name)
            if views is not getattr(before, name):
                table.update(tuple(map(_NAME_GETTERS[name], views)), views, number)
                self.number = max(self.number, table.number)

    def take_number(self) -> int:
        """Return the next number, for a change of something that the same readers follow beside the tree."""
        self.number += 1
        return self.number

    def build_difference(self, known_version: tuple[str, int]) -> TreeDifference:
        """Return what has changed since a version. A version of another source gets the whole tree."""
        source, since = known_version
        since = since if source == self.source else 0
        changed = {name: getattr(self.tree, name) for name, number in self._numbers_by_field.items() if number > since}
        return TreeDifference(
            source=self.source,
            since=since,
            number=self.number,
            changed_fields=tuple(changed),
            values=replace(_EMPTY_TREE, **changed) if changed else None,
            names=tuple((name, table.names) for name, table in self._tables.items() if 0 < since < table.names_number),
            **{name: table.list_changed(since) for name, table in self._tables.items()},
        )

    def answer(self, request: StatusRequest) -> StatusReply | StatusDifferenceReply:
        if request.known_version is None:
            return StatusReply(request_id=request.request_id, tree=self.tree)
        difference = self.build_difference(request.known_version)
        return StatusDifferenceReply(request_id=request.request_id, difference=difference)


@dataclass(frozen=True, slots=True, kw_only=True)
class TreeCopy:
    """A reader's copy of a tree. Unchanged parts stay the same objects from one copy to the next."""

    tree: TreeView | None = None
    version: tuple[str, int] = NO_TREE_VERSION

    def request_next(self) -> StatusRequest:
        """Return the request with which an actor follows its own root, for as long as it takes."""
        return StatusRequest(request_id=FOLLOWER_REQUEST_ID, known_version=self.version, wait_s=math.inf)

    def apply_reply(self, reply: StatusReply | StatusDifferenceReply) -> TreeCopy:
        """Return the copy after a root's reply. One of 0.2 or older, which `down` may meet, sends whole trees."""
        return TreeCopy(tree=reply.tree) if isinstance(reply, StatusReply) else self.apply(reply.difference)

    def apply(self, difference: TreeDifference) -> TreeCopy:
        """A difference may overlap with earlier ones. One that is outdated, or leaves a gap, changes nothing."""
        source, number = self.version
        number = number if source == difference.source else 0
        if not difference.since <= number < difference.number:
            return self
        before = self.tree if self.tree is not None and difference.since else _EMPTY_TREE
        changes = {
            name: getattr(difference.values, name) for name in _OTHER_FIELDS if name in difference.changed_fields
        }
        names = dict(difference.names)
        for table, get_name in _NAME_GETTERS.items():
            if (changed := getattr(difference, table)) or table in names:
                views = (*getattr(before, table), *changed)
                by_name = dict(zip(map(get_name, views), views, strict=True))
                changes[table] = tuple(map(by_name.__getitem__, names.get(table, by_name)))
        tree = replace(before, **changes) if changes else before
        return TreeCopy(tree=tree, version=(difference.source, difference.number))


def list_versions(copies: Mapping[str, TreeCopy]) -> tuple[tuple[str, tuple[str, int]], ...]:
    return tuple((host, copy.version) for host, copy in copies.items())


def apply_hosts_reply(
    copies: Mapping[str, TreeCopy], reply: HostsReply
) -> tuple[dict[str, TreeCopy], tuple[HostView, ...]]:
    """Return the copies of the trees that a reply has differences for, and its hosts with these trees."""
    updated = {host: copies.get(host, TreeCopy()).apply(difference) for host, difference in reply.differences}
    hosts = (replace(host, tree=updated[host.name].tree) if host.name in updated else host for host in reply.hosts)
    return updated, tuple(hosts)
