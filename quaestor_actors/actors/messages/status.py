"""The messages for requesting the state of the supervision tree.

They have their own module so that a command that needs only them starts faster.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from quaestor_actors.core.wire_message import WireMessage

# Only for an annotation: a command starts faster without it.
if TYPE_CHECKING:
    from quaestor_actors.actors.messages.view import TreeView


@dataclass(frozen=True, slots=True, kw_only=True)
class StatusRequest(WireMessage):
    """A request for the state of a host's supervision tree.

    Any program with the cookie may send it.
    """

    request_id: str


@dataclass(frozen=True, slots=True, kw_only=True)
class StatusReply(WireMessage):
    """The state of a host's supervision tree, in reply to a `StatusRequest`."""

    request_id: str
    tree: TreeView


@dataclass(frozen=True, slots=True, kw_only=True)
class SubscribeToTree:
    """A child actor's request that the root send it the tree's state, and then every change.

    The root answers with a `StatusReply`, and then sends each `TreeChanged` and `ClusterEnding`.
    """

    name: str
    """The name of the child actor that subscribes to the tree's changes."""
