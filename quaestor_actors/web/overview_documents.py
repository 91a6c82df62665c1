"""The document of the web page: the overview. `operations.views.fields` has the rules."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from enum import StrEnum
from typing import Annotated, TypedDict, final

from quaestor_actors.core.access.api_access import ApiPermission
from quaestor_actors.operations.views.fields import Field, Filled, SchemaVersionField, Share, Time, rounded
from quaestor_actors.operations.views.member_documents import OverviewMemberEntry
from quaestor_actors.operations.views.status_documents import (
    ConfigurationDocument,
    QueueDocument,
    ServiceDocument,
    SilenceDocument,
)


class ProblemSeverity(StrEnum):
    """The severities of the problems in the cluster overview, from the most to the least serious."""

    ERROR = "error"
    WARNING = "warning"
    NOTE = "note"


@final
class ChangeEntry(ConfigurationDocument):
    """The last configuration of a host, and the progress of its trial."""

    agents: Sequence[str]
    """Those that it changes, while it is on trial."""
    affected: int
    """How many members it changes."""
    changed: int
    """How many of them have it."""
    settles_at: Time | None
    """When the first one will have proven it."""


@final
class HostEntry(TypedDict):
    """A host."""

    name: str
    """Empty on one machine."""
    state: str
    """here, awaited, joined or lost."""
    is_current: bool
    """It answers."""
    is_measured: bool
    """Its API runs, which measures its members."""
    cpu_percent: float | None
    """Share of all its CPUs."""
    memory_percent: float | None
    change: ChangeEntry | None
    """Its last configuration; null: not known, or the token is limited to agents."""
    strategy: str
    """The cluster's restart strategy among its agents; empty: not known."""


@final
class ProblemEntry(TypedDict):
    """A problem."""

    severity: Annotated[str, Field(enum=ProblemSeverity)]
    title: str
    why: str
    remedy: str
    members: Sequence[str]
    """Keys of `members`."""
    service: str
    """The service that fails its callers; empty: it is about something else."""
    agent: str
    """The agent or actor that it is about, if any."""
    is_given_up: bool
    """These members start only by hand."""
    is_host: bool
    """A host does not answer."""
    is_configuration: bool
    """It is about a change of the configuration, or about its files."""
    cluster_host: str
    """The host that it is about; empty on one machine, and if it is about all hosts."""


@final
class GroupEntry(TypedDict):
    """A group of services."""

    group: str
    leader: Filled | None
    member: str | None
    """The key in `members` of the leader; null: the leader is another process."""
    since: Time | None
    """When its term began."""
    why: str
    """The reason of the last change of leader, or why there is none; empty: the group holds no elections."""
    members: Sequence[str]


@final
class ActorEntry(TypedDict):
    """One of quaestor's own processes."""

    name: str
    parent: str | None
    """Null: it is the root."""
    cluster_host: str
    """Empty on one machine."""
    state: str
    """As in the status; unknown: its host does not answer."""
    reason: str
    pid: int | None
    restarts: int


@final
class AgentEntry(TypedDict):
    """An agent."""

    agent: str
    cluster_host: str
    """Empty on one machine."""
    phase: str
    """As in the status; unknown: its host does not answer."""
    reason: str
    strategy: str
    """The restart strategy among its members; empty: not known."""
    restart: str
    """permanent, transient or temporary; empty: not known."""
    restart_limit: int | None
    """The restarts within restart_period_s above which it gives up; null: no limit."""
    restart_period_s: float | None
    depends_on: Sequence[str]
    """The agents in its dependsOn."""
    waits_for: Sequence[str]
    """Those that keep it from starting now."""
    is_one_off: bool
    """It is a one-off step."""


class UsageFields(TypedDict):
    """The CPU use, memory and load of a member."""

    cpu_percent: float | None
    """Share of one CPU, for all processes of the member."""
    memory_bytes: int | None
    """Resident memory of these processes."""
    load: float | None
    """That of its busiest service: 0 is idle, 1 is full; null: no balancer offers it."""


class ErrorFields(TypedDict):
    """The failed calls of a member or location."""

    # Smaller changes would send an update to every page.
    error_rate: Annotated[Share | None, rounded(3)]
    """The part of its recent calls that failed, and not because of their caller; null: no balancer knows of recent
    calls.
    """
    ejected_at: Time | None
    """Since when it gets few calls, because it fails clearly more of them than the other members; null: it is not
    ejected.
    """
    ejection: str
    """Why it is ejected; empty: it is not."""


@final
class UsageEntry(UsageFields, ErrorFields):
    """What a member uses, and how many of its calls fail."""


class _LocationFields(TypedDict):
    service: str
    """With its scope, if it has one: prod/Greeter."""
    address: str
    member: str
    """A key of `members`."""
    standing: str
    """pending, offered or withheld."""
    reason: str
    load: float | None
    requests: int | None
    """Those that run now."""
    capacity: int | None
    requests_per_s: float | None
    """Null: the location does not count its requests, or is new."""
    weight: Annotated[float | None, rounded(2)]
    """With xDS the weight that clients get, else the capacity. It is lower during an ejection or a slow start."""


@final
class LocationEntry(_LocationFields, ErrorFields):
    """A location of a service."""


class OverviewDataSections(TypedDict, total=False):
    """The sections that are the same for all clients: all of them, or those that have changed."""

    hosts: Sequence[HostEntry]
    problems: Sequence[ProblemEntry]
    """The worst first."""
    groups: Sequence[GroupEntry]
    """The groups that services on any of the hosts have joined."""
    queues: Sequence[QueueDocument]
    """The queues of the services that have one."""
    silences: Sequence[SilenceDocument]
    """The silences in force, which hold back alerts."""
    services: Sequence[ServiceDocument]
    """The services that gRPC clients can call."""
    members: Mapping[str, OverviewMemberEntry | None]
    """By the name that `select` takes: Worker/2, or Worker/2@a3. In a change, null removes an entry."""
    usage: Mapping[str, UsageEntry | None]
    """Of each member that has a process, by the same names. In a change, null removes an entry."""
    locations: Mapping[str, LocationEntry | None]
    """The locations of members, as the balancers know them. In a change, null removes an entry."""
    actors: Mapping[str, ActorEntry | None]
    """By name and host: root, or agent/Worker@a3. In a change, null removes an entry."""
    agents: Mapping[str, AgentEntry | None]
    """By the name that `select` takes: Worker, or Worker@a3. In a change, null removes an entry."""


class OverviewHeaderFields(SchemaVersionField):
    """The beginning of every message, whether it is whole or has only changes."""

    is_whole: bool
    """False: the document has only changes."""
    now: Time
    """The time of the server."""
    utc_offset_s: int
    """The zone of the server."""


@final
class TokenDocument(TypedDict):
    """The name and the rights of a token."""

    name: str
    permission: Annotated[str, Field(enum=ApiPermission)]
    agents: Sequence[str]
    """The agents to which the token is limited; empty: the whole cluster."""


class OverviewDocument(OverviewHeaderFields, OverviewDataSections, total=False):
    """GET /v1/overview. With follow, each later document has only the parts that have changed."""

    cluster: str
    host: str
    """The host that answers; empty on one machine."""
    token: TokenDocument
    """That of the request."""
