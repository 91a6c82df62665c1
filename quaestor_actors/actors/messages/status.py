"""The request for the state of the tree. It has its own module so that a command that needs only this starts faster."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from quaestor_actors.core.wire_message import WireMessage

# Only for an annotation: a command starts faster without it.
if TYPE_CHECKING:
    from quaestor_actors.actors.messages.view import TreeView


@dataclass(frozen=True, slots=True, kw_only=True)
class StatusRequest(WireMessage):
    """From any program with the cookie: return the state of the tree."""

    request_id: str


@dataclass(frozen=True, slots=True, kw_only=True)
class StatusReply(WireMessage):
    """The answer to one StatusRequest."""

    request_id: str
    tree: TreeView


@dataclass(frozen=True, slots=True, kw_only=True)
class FollowTree:
    """From a child to the root: answer with a `StatusReply`, and then send each `Changed` and `ClusterEnding`."""

    name: str
    """The name of the child that wants to follow the tree."""
