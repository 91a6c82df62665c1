"""The documents of `quaestor status` and `quaestor explain`, to which several views contribute.

They are built as dict literals, which mypy checks. Import this module only under `TYPE_CHECKING`: it loads many views.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NotRequired, TypedDict

from quaestor_actors.operations.views.canary import CanaryCohort
from quaestor_actors.operations.views.events import EventDocument
from quaestor_actors.operations.views.fields import OptionalHostNameField, SchemaVersionField, Time
from quaestor_actors.operations.views.member_documents import MemberDocument
from quaestor_actors.operations.views.peers import GroupDocument, PeerDocument
from quaestor_actors.operations.views.status_documents import (
    ActorFields,
    AgentDocument,
    ConfigurationDocument,
    LocationErrorsDocument,
    ServiceDocument,
    SilenceDocument,
    SlotDocument,
    TreeDocument,
)
from quaestor_actors.operations.views.xds import XdsClientDocument


class OrphanDocument(TypedDict):
    """A member that still runs although its cluster has stopped."""

    cluster: str
    member: str
    pid: int


class StatusDocument(TreeDocument, total=False):
    """`quaestor status -o json`, `quaestor tree -o json`."""

    canary: Sequence[CanaryCohort]
    """While a canary runs, both sides of each agent that it changes. Only in `status`."""
    groups: Sequence[GroupDocument]
    """The groups that services here have joined, as in `quaestor peers`. `quaestor tree` does not have them."""
    without_cluster: Sequence[OrphanDocument]
    """Members that keep running after their cluster has stopped. `quaestor tree` does not have them."""
    restart_due: bool
    """The package was replaced or removed on this host since the cluster started.

    The cluster runs the previous code until it restarts. `quaestor tree` does not have this.
    """
    silences: Sequence[SilenceDocument]
    """The silences in force, which hold back alerts."""


class OptionalExplainFields(OptionalHostNameField, total=False):
    """The parts of an explanation that only some subjects have."""

    is_current: bool
    """The host has just answered. Otherwise the values are from its last answer. Only in a cluster of several hosts."""
    change: ConfigurationDocument | None
    """The last configuration of the host; null: the cluster has no files."""
    locations: Sequence[str]
    """HOST:PORT of the registered locations. Only of a service."""
    errors: Sequence[LocationErrorsDocument]
    """The errors of the locations that are members of this cluster. Only of a service."""
    services: Sequence[ServiceDocument]
    """The explained service, or those of the agent."""
    slots: Sequence[SlotDocument]
    """Who holds the slots of these services, or of the member: the longest calls first."""
    clients: Sequence[XdsClientDocument]
    """Of a service, the clients that follow it by xDS; otherwise those that reject something about the services of the
    member or agent.
    """
    group: GroupDocument
    """The group. Only if a group or one of its members is explained, as `peer`."""
    peer: PeerDocument | None
    """The explained member of the group, which is a process that has joined it; null: the group is explained."""
    others: Sequence[Mapping[str, object]]
    """The explanations of the others that a request to the HTTP API has named, in this form; missing: it has named one.
    """


class ExplainDocument(SchemaVersionField, OptionalExplainFields):
    """`quaestor explain -o json`."""

    cluster: str
    """The name of the cluster; empty: a group of services, or one of its members, is explained."""
    subject: str
    """The explained member, agent, actor or service, group or member of a group."""
    member: MemberDocument | None
    """The explained member, which is a process of an agent; null: something else is explained."""
    process_started: Time | None
    """ISO 8601: the start of the member's process."""
    next: str | None
    """The next step for the member without any command, as readable text."""
    agent: AgentDocument | None
    """The agent, which supervises the members of one type; null: an actor is explained."""
    members: Sequence[MemberDocument]
    """All members of the agent."""
    supervisor: ActorFields | None
    """The actor that supervises the agent's members; if an actor is explained, that actor.

    An actor is one of quaestor's own processes.
    """
    events: Sequence[EventDocument]
    """All changes, the newest first."""
    advice: NotRequired[Sequence[str]]
    """What an operator can do; empty if nothing fails."""
    output: Sequence[str]
    """The last lines that the member wrote."""
    output_path: str | None
