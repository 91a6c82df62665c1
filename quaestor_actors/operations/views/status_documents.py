"""The documents of a cluster's status, and the parts that other documents share."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Annotated, NotRequired, TypedDict, final

from quaestor_actors.core.balancing.service_health import Cause
from quaestor_actors.core.states import (
    ActorState,
    AgentPhase,
    ConfigurationOutcome,
    HostConnectionState,
    StoreConnectionState,
)
from quaestor_actors.operations.views.fields import (
    Age,
    Count,
    Field,
    Filled,
    OptionalHostNameField,
    SchemaVersionField,
    Share,
    Time,
)
from quaestor_actors.operations.views.member_documents import HostMemberDocument


class SchemaVersionAndClusterFields(SchemaVersionField):
    """The beginning of every whole output about a cluster."""

    cluster: str


class StateDurationFields(TypedDict):
    """When a state began, and how long it has lasted."""

    since: Time
    """ISO 8601: the last change of the state."""
    for_s: Age
    """Time since the last change of the state, in seconds."""


class AgentDocument(TypedDict):
    """An agent, which supervises the members of one type."""

    agent: str
    phase: Annotated[str, Field(examples=AgentPhase)]
    reason: str
    waits_for: Sequence[str]
    """Agents that this one depends on, and that have not reached the required state."""
    startup_retries: NotRequired[int | None]
    """The number of failed starts in a row after which a member is given up."""
    restart_limit: NotRequired[int | None]
    """The agent gives up after more restarts of members than this within restart_period_s; null: there is no limit."""
    restart_period_s: NotRequired[float | None]
    recent_restarts: NotRequired[Sequence[Time]]
    """ISO 8601: the recent restarts of members; only with a limit."""
    to_replace: NotRequired[Sequence[str]]
    """Members that a rolling restart or a changed configuration still has to replace."""
    aborted: NotRequired[str]
    """The reason why the last rolling restart was aborted; empty: it was not, or there was none."""
    rolling_restarts: NotRequired[Count]
    """The number of rolling restarts so far."""
    affected: NotRequired[Count]
    """The number of members that the configuration on trial changes; 0 without a trial."""
    changed: NotRequired[Count]
    """The number of members that run with it."""
    settles_at: NotRequired[Time | None]
    """ISO 8601: when the first successor has served with it for long enough; null: it has, or does not serve yet."""


class HostAgentDocument(AgentDocument, OptionalHostNameField):
    """An agent, which supervises the members of one type."""


class ActorFields(TypedDict):
    """An actor, without its times."""

    name: str
    parent: str | None
    """The supervising actor; null: this is the root."""
    state: Annotated[str, Field(examples=ActorState)]
    reason: str
    pid: int | None
    restarts: Count


class ActorDocument(ActorFields, StateDurationFields, OptionalHostNameField):
    """One of quaestor's own processes."""


class RegistryDocument(TypedDict):
    """The registry of services."""

    store: str
    """The place of the registry: `memory`, or `etcd at HOST:PORT`."""
    state: Annotated[str, Field(examples=StoreConnectionState)]
    reason: str
    """The reason why the store cannot be used; empty: it can."""
    locations: Count
    """The number of locations that balancers know."""
    registered: Count
    """The number of these locations that serve in this cluster."""
    size_bytes: NotRequired[Count | None]
    """The size of the file of etcd's database, on its fullest server; null: it is unknown."""
    used_bytes: NotRequired[Count | None]
    """The part of that file that has data or their history."""
    quota_bytes: NotRequired[Count | None]
    """The size of that file at which etcd refuses all changes; 0: there is none."""
    has_alarm: NotRequired[bool]
    """Whether etcd refuses all changes, because its database is full."""
    space_warning: NotRequired[str]
    """The warning that the database is full or nearly, with its remedy; empty: there is enough space."""
    since: Time
    """ISO 8601: the last change of the state."""
    for_s: Age
    """Time since the last change of the state, in seconds."""


class ConfigurationDocument(TypedDict):
    """The last configuration of a host."""

    number: Annotated[int, Field(minimum=1)]
    """Its number in `quaestor history`."""
    result: Annotated[str, Field(examples=ConfigurationOutcome)]
    """As in the history."""
    reason: str
    """The reason of the result, as readable text; often empty."""
    at: Time
    """ISO 8601: when it came."""
    by: str
    """The user from whom it came."""
    how: str
    """The way in which it came, as readable text."""
    former: int | None
    """The number of the last good configuration; null: there is none."""
    canary: str
    """The number or the share of the members of each changed agent that have it until an operator decides; empty: all
    get it.
    """
    differs: str
    """The reason why the files are not in force, as readable text; empty: they are."""
    step: NotRequired[str]
    """The step of the change that is under way, as readable text; empty: there is none."""


class PlaceDocument(TypedDict):
    """The host of a floating member."""

    member: Annotated[str, Field(examples=["Worker/2"])]
    host: str
    """The host that shall run the member."""
    claimed_by: str
    """The host that may run the member now; empty: the member is moving to another host."""


class CoordinationDocument(TypedDict):
    """The coordinator, and the places of floating members."""

    host: str
    """This host."""
    coordinator: str
    """The coordinating host; empty: there is none, or it is not known yet."""
    hosts: Sequence[str]
    """The hosts that are present in the store."""
    places: Sequence[PlaceDocument]
    """The hosts of floating members."""
    since: Time
    """ISO 8601: the last change of `trouble`."""
    trouble: str
    """The reason why the store cannot be used; empty: it can."""
    unlisted: NotRequired[Sequence[str]]
    """The hosts, present or in this host's configuration, that are not among the agreed ones. They have no role."""
    withheld: NotRequired[Sequence[str]]
    """The floating members in this host's configuration that are not among the agreed ones. They do not run."""
    releases: NotRequired[Sequence[str]]
    """The wanted release, after its predecessors."""
    behind: NotRequired[Sequence[str]]
    """The hosts that have missed the wanted release, and catch up."""


class HostFields(TypedDict):
    """A host, without its members and actors."""

    name: str
    address: str
    """HOST:PORT of its actors."""
    state: Annotated[str, Field(examples=HostConnectionState)]
    """The state of this host, as the asked host sees it."""
    since: Time
    """ISO 8601: the last change of the state."""
    for_s: Age
    """Time since the last change of the state, in seconds."""
    reason: str
    """The reason of the state, as readable text; often empty."""
    is_current: bool
    """The host has just answered. Otherwise the values are from its last answer."""
    answered: Annotated[Time | None, Field("tree_at")]
    """ISO 8601: the time of the last answer; null: there was none."""
    configuration: Annotated[Filled | None, Field("tree.configuration")]
    """The digest of the host's current configuration, from its last answer; null: it has never answered."""
    release: NotRequired[Annotated[Filled | None, Field("tree.release")]]
    """The host's release as `DIRECTORY@DIGEST`, or as the digest without a link; null: it has not told it."""
    version: Annotated[Filled | None, Field("tree.version")]
    """The version of quaestor on the host, from its last answer; null: it has never answered."""
    scaled: Annotated[Sequence[str], Field(lambda host, _now: host.tree.scaled if host.tree else ())]
    """Agents that were scaled by hand on this host, so their number of members differs from the configuration."""
    drained: NotRequired[Annotated[bool, Field(lambda host, _now: bool(host.tree) and host.tree.drain is not None)]]
    """Whether the host was drained at its last answer.

    Only `quaestor hosts drain` tells when it may be switched off.
    """


class HostDocument(HostFields):
    """A host."""

    balancer_address: Annotated[str | None, Field("tree.balancer_address")]
    registry: Annotated[RegistryDocument | None, Field("tree.registry")]
    """The registry of services on the host."""
    change: NotRequired[Annotated[ConfigurationDocument | None, Field("tree.change")]]
    """The last configuration of the host; null: the cluster has no files."""


@final
class QueueDocument(TypedDict):
    """The queue of a service."""

    service: str
    waiting: int
    """The calls that wait for a slot."""
    longest_wait_s: float
    """How long the oldest of them has waited."""


class CallCountsDocument(TypedDict):
    """Calls by how they have ended. Without a queue, all are answered or failed."""

    answered: int
    """Also with an error of the caller, such as NOT_FOUND."""
    failed: int
    expired_waiting: int
    expired_running: int
    refused: int
    cancelled: int


class ServiceDocument(TypedDict):
    """How the calls of a service fare."""

    service: str
    agents: Sequence[str]
    """Those that offer it."""
    summary: str
    """The other fields as one line of text."""
    problem: Annotated[str | None, Field(examples=Cause)]
    """How it fails its callers; null: it does not."""
    members: int
    """Those that the balancers offer."""
    slots: int | None
    """Null without a queue, like the next two."""
    used_slots: int | None
    waiting: int | None
    queue_host: str | None
    """The host that has its queue; null: the hosts share none, or that host does not say."""
    stored: Mapping[str, int] | None
    """Its stored requests by their state, and their `bytes`, on the hosts that answer; null: it stores none."""
    calls: CallCountsDocument
    """Since the start of the cluster, at the balancers that answer."""
    last_minute: CallCountsDocument
    mean_wait_s: float | None
    """Of the calls of the last minute; null: there were none, or the service has no queue."""
    mean_work_s: float | None


class SlotDocument(TypedDict):
    """A slot that is in use."""

    service: str
    address: str
    member: str
    """Empty: the address is that of no member, or of a successor."""
    client: str | None
    """Its program and address; null: only the member reports the call, which may have bypassed the queue."""
    method: str | None
    for_s: float | None
    is_given_up: bool
    """The call has ended for its client, but the member still works on it."""


class LocationErrorsDocument(TypedDict):
    """The failed calls of a location."""

    address: str
    error_rate: Share | None
    """The part of its recent calls that failed, and not because of their caller; null: no balancer knows of recent
    calls.
    """
    ejected_at: Time | None
    """Since when it gets few calls, because it fails clearly more of them than the other members; null: it is not
    ejected.
    """
    ejection: str
    """Why it is ejected; empty: it is not."""


class OptionalClusterFields(TypedDict, total=False):
    """The parts of the status that only some clusters have."""

    host: str
    """The asked host. Without other hosts this is missing, as are `hosts` and each `cluster_host`."""
    hosts: Sequence[HostDocument]
    """All hosts of the cluster, in the order of the configuration."""
    coordinator: str | None
    """The coordinating host; null: unknown. Only in a cluster of several hosts."""
    differences: Sequence[str]
    """Readable differences between the hosts that answered: configuration, version, and agents that were scaled by
    hand.
    """
    coordination: CoordinationDocument
    """The coordination of several hosts, as the asked host knows it, or another one if that cannot use the store.

    Only in a cluster of several hosts.
    """
    queues: Sequence[QueueDocument]
    """The queues of the services that have one."""
    services: Sequence[ServiceDocument]
    """The services that gRPC clients can call."""


class ClusterFields(SchemaVersionAndClusterFields, OptionalClusterFields):
    """What `quaestor status` and `quaestor top` share."""

    launcher_pid: int | None
    """The process id of the launcher; null: it was killed, and the cluster keeps running."""
    balancer_address: str | None
    """HOST:PORT of the balancer; null: there is none, or it does not listen yet."""
    registry: RegistryDocument | None
    """The registry of services; null: it is starting."""
    agents: Sequence[HostAgentDocument]
    actors: Sequence[ActorDocument]
    change: NotRequired[ConfigurationDocument | None]
    """The last configuration of the host; null: the cluster has no files."""
    refused: NotRequired[Sequence[str]]
    """The errors that keep the changed files of this host from being in force. Usually there are none."""


class TreeDocument(ClusterFields):
    """The status that the cluster itself reports."""

    members: Sequence[HostMemberDocument]


class SilenceDocument(TypedDict):
    """A silence, which holds back alerts."""

    target: str
    """What is silenced, as `quaestor silence` takes it: Web, Web@a3, @a3 or all."""
    agent: str
    """The agent or actor; empty: all."""
    host: str
    """The host; empty: all."""
    since: Annotated[Time, Field("changed_at")]
    """When it was set."""
    until: Time
    """When it ends."""
    by: str
    """Who has set it."""
    comment: str


class SilenceCommandDocument(SchemaVersionAndClusterFields):
    """`quaestor silence -o json`."""

    silences: Sequence[SilenceDocument]
    """The silences in force, which hold back alerts."""
