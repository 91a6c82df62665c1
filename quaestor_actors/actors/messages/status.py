"""The messages for requesting the state of the supervision tree.

They have their own module so that a command that needs only them starts faster.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from quaestor_actors.core.wire_message import WireMessage
from quaestor_actors.util.data_classes import dataclass

# Only for annotations: a command starts faster without them.
if TYPE_CHECKING:
    from quaestor_actors.actors.messages.view import ActorView, AgentView, MemberView, TreeView

NO_TREE_VERSION = ("", 0)
"""The version that a requester names while it has no copy of the tree."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StatusRequest(WireMessage):
    request_id: str
    known_version: tuple[str, int] | None = None
    """The `source` and `number` of the last `TreeDifference` that the requester has, or None for a `StatusReply`."""
    wait_s: float = 0.0
    """The seconds for which the root may hold the request while its tree has that version."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StatusReply(WireMessage):
    request_id: str
    tree: TreeView


@dataclass(frozen=True, slots=True, kw_only=True)
class TreeDifference(WireMessage):
    """The parts of a host's tree that have changed since an earlier version; see `actors.tree_versions`."""

    source: str
    """The id of the process that has numbered the versions."""
    since: int
    """The number of the earlier version, or 0 if this is the whole tree."""
    number: int
    actors: tuple[ActorView, ...] = ()
    agents: tuple[AgentView, ...] = ()
    members: tuple[MemberView, ...] = ()
    names: tuple[tuple[str, tuple[str, ...]], ...] = ()
    """Each of the three tables in which entries were added, removed or moved, with all its names in order."""
    changed_fields: tuple[str, ...] = ()
    """The other fields of the `TreeView` that have changed."""
    values: TreeView | None = None
    """A tree in which only the `changed_fields` count, or None if there are none."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StatusDifferenceReply(WireMessage):
    """The reply to a `StatusRequest` that names a version."""

    request_id: str
    difference: TreeDifference
