"""The state of the tree as plain data, from which commands and the launcher render their output.

Times are seconds since the epoch, as other processes read them.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from quaestor_actors.core.location import join_address
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.core.states import (
    DisplayState,
    JobDisplayState,
    MemberState,
)
from quaestor_actors.core.wire_message import WireMessage

# Only for annotations: a command starts faster without them.
if TYPE_CHECKING:
    from quaestor_actors.core.job.record import JobRun
    from quaestor_actors.core.member.state import SupervisedMember
    from quaestor_actors.core.tree.child_actors import ChildActor

UNKNOWN = DisplayState.UNKNOWN.value
"""The state of a member whose host or supervisor does not answer."""


@dataclass(frozen=True, slots=True, kw_only=True)
class JobView(WireMessage):
    """The schedule and the last runs of a job."""

    schedule: str | None
    """The job's schedule; None: it runs only when an operator asks."""
    time_zone: str
    next_at: float | None
    """The next time of its schedule; None: there is none, or it is paused."""
    paused: bool = False
    is_due: bool = False
    """Whether a run waits for its start."""
    runs: tuple[JobRun, ...] = ()
    """The last runs, the oldest first."""
    verdict: JobRun | None = None
    """The last run that has succeeded or failed, or was missed."""
    succeeded_at: float | None = None
    totals: tuple[tuple[str, int], ...] = ()
    """The number of all runs, by their outcome."""
    awaits_record: bool = False
    """Whether the job's file does not answer, so that its runs are not known."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberView(WireMessage):
    """The status of one member."""

    member: str
    state: str
    reason: str
    since: float
    pid: int | None
    host: str
    port: int | None
    restarts: int
    incarnation: int
    failures: int = 0
    """The number of unexpected ends in a row. It determines the backoff."""
    failed_starts: int = 0
    """The number of starts in a row after which the member never served. There is a limit to it."""
    failed_checks: int = 0
    """The number of failed health checks in a row."""
    check: str = ""
    """The result of the last health check of the current process."""
    deadline: float | None = None
    """The time at which the supervisor acts on the current state if nothing else happens; None: no deadline."""
    recycle_at: float | None = None
    """The time at which the current process is old enough to be replaced."""
    due: str | None = None
    """The reason why the current process will be replaced as soon as it is idle."""
    drained: str | None = None
    """Why the balancer does not offer the member; None: it is not drained."""
    awaits_idle: bool = False
    """Whether the member is drained, and earlier requests may still be running."""
    completed: bool = False
    """Whether the member's last process ended normally and needs no restart: its work is done."""
    failed_at: float | None = None
    """When a process of the member last ended unexpectedly, or could not be started; None: never, or not known."""
    last_failure: str = ""
    """The reason of the failure at `failed_at`."""
    failing_since: float | None = None
    """The time of the first of the `failures` in a row; None: there is none, or not known."""
    beside: str = ""
    """A description of the member's second process while one replaces the other; empty: it has none."""
    is_changed: bool = False
    """Whether the member runs with the configuration that is on trial."""
    job: JobView | None = None
    """The view of the job; None for a service.

    A job is `serving` while it runs, and else `stopped`. It is `completed` unless it is paused.
    """
    error_rate: float | None = None
    """The failed part of the member's recent calls.

    This field, `ejected_at` and `ejection` are as in `LoadView`. No supervisor knows them: `add_error_rates` copies
    them from there.
    """
    ejected_at: float | None = None
    ejection: str = ""

    @property
    def display_state(self) -> str:
        """The state to display: a job does not serve, and it is not stopped between its runs."""
        if self.job is None:
            return self.state if self.ejected_at is None else DisplayState.EJECTED.value
        if self.state == MemberState.STOPPED:
            return (JobDisplayState.PAUSED if self.job.paused else JobDisplayState.IDLE).value
        is_running = self.state in {MemberState.STARTING, MemberState.SERVING}
        return JobDisplayState.RUNNING.value if is_running else self.state

    @property
    def display_since(self) -> float:
        """The time at which the displayed state began."""
        return self.since if self.ejected_at is None else self.ejected_at

    @property
    def agent(self) -> str:
        """The name of the member's agent."""
        return MemberName.parse(self.member).agent


@dataclass(frozen=True, slots=True, kw_only=True)
class ActorView(WireMessage):
    """The status of one actor."""

    name: str
    parent: str | None
    state: str
    reason: str
    since: float
    pid: int | None
    restarts: int


@dataclass(frozen=True, slots=True, kw_only=True)
class AgentView(WireMessage):
    """The status of one agent."""

    agent: str
    phase: str
    reason: str
    waits_for: tuple[str, ...]
    startup_retries: int | None = None
    """How many starts of a member may fail in a row before the agent gives the member up."""
    restart_limit: int | None = None
    """The number of member restarts within `restart_period_s` above which the agent gives up; None: never."""
    restart_period_s: float | None = None
    recent_restarts: tuple[float, ...] = ()
    """The times of the recent restarts of members, if there is a limit."""
    to_replace: tuple[str, ...] = ()
    """Members that a rolling restart or a changed configuration has still to replace."""
    aborted: str = ""
    """Why the last rolling restart was aborted."""
    rolling_restarts: int = 0
    """How many rolling restarts there have been."""
    affected: int = 0
    """The number of members that the configuration on trial changes."""
    changed: int = 0
    """The number of affected members that already run with the configuration on trial."""
    settles_at: float | None = None
    """When the first changed member will have served for long enough; None: it has, or does not serve yet."""
    is_one_off: bool = False
    """Whether the agent is a one-off step: others wait until it has completed."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LocationView:
    """An update about a service: where the balancer offers it, or that an xDS client rejects its resources."""

    service: str
    address: str
    """The address of the location, or `client HOST:PORT` for a client."""
    state: str
    """The value of a `LocationEventState`."""
    detail: str


@dataclass(frozen=True, slots=True, kw_only=True)
class LoadView(WireMessage):
    """How busy a location is, and how many calls it fails, according to the balancer."""

    service: str
    address: str
    standing: str
    """The status of the location: `pending`, `offered` or `withheld`."""
    load: float | None
    """The load by which the balancer ranks it: 0 is idle, 1 is full; None: the balancer does not offer it."""
    scope: str = ""
    reason: str = ""
    """The reason for the location's status."""
    requests: int | None = None
    """The number of running requests in the location's last report; None: there is no report."""
    capacity: int | None = None
    started_requests: int | None = None
    """The number of requests since the server's start; None: it does not count them."""
    weight: float | None = None
    """The location's part of the calls, compared with the others; None: the balancer does not offer it."""
    counts_failures: bool = False
    """Whether the server itself reports its errors; otherwise its clients do."""
    calls: tuple[tuple[str, int, int], ...] = ()
    """For each balancer that has counted calls: its host or nothing, the ended calls, and the failed ones."""
    error_rate: float | None = None
    """The failed part of the location's recent calls, from 0 to 1; None: not known."""
    recent_calls: int = 0
    """The number of calls on which `error_rate` is based."""
    ejected_at: float | None = None
    """The time since which the location gets fewer calls because of its errors; None: it is not ejected."""
    ejection: str = ""
    """The reason why the location is ejected."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RejectionView(WireMessage):
    """A resource of the xDS control plane that a client rejects."""

    kind: str
    """The kind of the resource: `listener`, `cluster` or `endpoints`."""
    resource: str
    """The name of the resource, which is that of the service; empty: the client has not said which one."""
    reason: str


@dataclass(frozen=True, slots=True, kw_only=True)
class XdsClientView(WireMessage):
    """A client of the xDS control plane. Its texts are printable, and cut where they are long."""

    address: str
    """The address from which the client has connected."""
    node_id: str
    cluster: str
    """The client's own cluster name, from its bootstrap."""
    user_agent: str
    user_agent_version: str
    connected_s: float
    services: tuple[str, ...]
    """The services that the client follows; `*`: all."""
    unserved: tuple[str, ...]
    """The followed services that have no location that clients get."""
    is_current: bool
    """Whether the client has accepted the newest version of every resource."""
    rejections: tuple[RejectionView, ...]
    """The client's rejections that still apply."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RegistryView(WireMessage):
    """The status of the registry."""

    store: str
    """The name of the store: `memory`, or `etcd at HOST:PORT`."""
    state: str
    """The connection to the store: `connecting`, `fallback`, `following` or `degraded`."""
    since: float
    reason: str
    """Why the store cannot be used; empty if it can."""
    locations: int
    """How many locations the registry sends to balancers."""
    registered: int
    """The number of these locations that serve in this cluster."""
    size_bytes: int | None = None
    """The database size of etcd's fullest server, as last seen; None: unknown.

    This field and the next three are those of `Space`.
    """
    used_bytes: int | None = None
    quota_bytes: int | None = None
    has_alarm: bool = False
    space_warning: str = ""
    """A warning that etcd is short of space, with its remedy; empty: there is enough space."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PlaceView(WireMessage):
    """The host of a floating member."""

    member: str
    host: str
    """The host that should run the member."""
    claimed_by: str
    """The host that may run the member now; empty while it moves from one host to another."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CoordinationView(WireMessage):
    """The coordinator and the floating members of hosts that share a store, as one of them knows them."""

    host: str
    """The host that reports this."""
    coordinator: str
    """The host that coordinates; empty: none, or not known yet."""
    hosts: tuple[str, ...]
    """The hosts that are present according to the store."""
    places: tuple[PlaceView, ...]
    since: float
    """The time at which the store's error (`trouble`) began or ended."""
    trouble: str
    """Why the store cannot be used; empty if it can. Floating members on this host end with the host's lease."""
    unlisted: tuple[str, ...] = ()
    """The hosts, present or in this host's configuration, that the hosts' agreement does not list."""
    withheld: tuple[str, ...] = ()
    """The floating members in this host's configuration that the agreement does not have."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RegistrationView:
    """One registered location."""

    scope: str
    service: str
    host: str
    port: int
    use_tls: bool
    owner: str
    """Who registered it: `CLUSTER on HOST, pid PID`, an agent of this cluster, or why it is not known."""
    lease_left_s: float | None
    """The seconds until the lease ends; None: the registration has no lease, and stays until it is deleted."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ConfigurationView(WireMessage):
    """The last configuration of a host, and how it has turned out."""

    number: int
    """The number of the configuration in the history."""
    result: str
    """The result of the configuration, as in `core.changes.history`."""
    reason: str
    at: float
    """The time at which the configuration arrived."""
    by: str
    how: str
    """A description of how the configuration arrived."""
    former: int | None
    """The number of the last good configuration; None: there is none."""
    canary: str = ""
    """How many members of each changed agent get the configuration until an operator decides; empty: all."""
    differs: str = ""
    """The readable reason why the files are not in force; empty: they are."""
    step: str = ""
    """A description of the step of the change that is under way; empty: there is none."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TreeView(WireMessage):
    """A whole cluster on one host."""

    cluster: str
    actors: tuple[ActorView, ...]
    agents: tuple[AgentView, ...]
    members: tuple[MemberView, ...]
    balancer_address: str | None
    registry: RegistryView | None = None
    """The status of the registry; None while it starts."""
    reloads: int = 0
    """How many configurations the root has received since its start."""
    configuration: str = ""
    """A digest of the configuration files in force. It should be the same on all hosts of a cluster."""
    scaled: tuple[str, ...] = ()
    """Agents whose number of members differs from the configuration, as an operator has scaled them."""
    version: str = ""
    """The version of quaestor; empty: not known."""
    coordination: CoordinationView | None = None
    """The status of the coordination; None without a shared store, and while the coordinator starts."""
    change: ConfigurationView | None = None
    """The last configuration and its result; None: the cluster has no configuration files."""
    xds_address: str | None = None
    """The address at which the balancer serves xDS; None: it does not."""
    api_url: str | None = None
    """The URL of the HTTP API; None: there is none."""
    to_add: tuple[str, ...] = ()
    """Members of the last configuration that are not there yet. Floating ones may run elsewhere, and are left out."""
    to_remove: tuple[str, ...] = ()
    """Members that are still there, although the last configuration does not have them."""
    floating: tuple[str, ...] = ()
    """The floating members of the configuration in force, on whichever host; without one-off steps."""


@dataclass(frozen=True, slots=True, kw_only=True)
class HostView(WireMessage):
    """One of several hosts, as seen from the host that answers."""

    name: str
    address: str
    """The `host:port` of the host's actor system."""
    state: str
    """The state of the host: `here`, `awaited`, `joined` or `lost`."""
    since: float
    reason: str
    tree: TreeView | None = None
    """The last state that the host has sent; None: there is none, or it was not requested."""
    tree_at: float | None = None
    """When the host sent `tree`."""
    is_current: bool = False
    """Whether the host has answered the current request."""


def build_member_view(
    member: SupervisedMember,
    *,
    host: str,
    epoch_of_zero: float,
    successor: SupervisedMember | None = None,
    is_changed: bool = False,
) -> MemberView:
    """Return the view of a member.

    Args:
        member: the member.
        host: its host name.
        epoch_of_zero: the time at which the clock of its times was zero.
        successor: its second process; None: there is none.
        is_changed: whether it runs with the configuration that is on trial.
    """
    return MemberView(
        member=member.member_id,
        state=member.state.value,
        reason=member.reason,
        since=epoch_of_zero + member.since,
        pid=member.pid,
        host=host,
        port=member.port,
        restarts=member.restarts,
        incarnation=member.incarnation,
        failures=member.failures,
        failed_starts=member.failed_starts,
        failed_checks=member.failed_checks,
        check=member.check,
        deadline=None if member.deadline is None else epoch_of_zero + member.deadline,
        recycle_at=None if member.recycle_at is None else epoch_of_zero + member.recycle_at,
        due=member.due,
        drained=member.drained,
        awaits_idle=member.drained is not None and member.idle_watched,
        completed=member.completed,
        failed_at=None if member.failed_at is None else epoch_of_zero + member.failed_at,
        last_failure=member.cause,
        failing_since=None if member.failing_since is None else epoch_of_zero + member.failing_since,
        beside="" if successor is None else _describe_second_process(member, successor),
        is_changed=is_changed,
    )


def mark_member_unknown(member: MemberView, silent_actor: str, *, since: float) -> MemberView:
    """Return a member's last view with the state unknown, because `its supervisor` or `the prober` is silent."""
    reason = f"{silent_actor} does not answer; was {member.display_state.replace('_', ' ')}"
    return replace(member, state=UNKNOWN, reason=reason, since=since, deadline=None, completed=False, beside="")


def _describe_second_process(member: SupervisedMember, successor: SupervisedMember) -> str:
    where = (
        f"pid {successor.pid}"
        if successor.port in {None, member.port}
        else f"pid {successor.pid}, port {successor.port}"
    )
    where = f" ({where})" if successor.pid is not None else ""
    if successor.incarnation == member.incarnation and successor.fingerprint:
        return "a changed health check is tried on it"
    if successor.incarnation < member.incarnation and not successor.wanted:
        return f"its previous process{where} is {successor.state.value}"
    return f"its successor{where} is {successor.state.value}"


def map_loads_to_members(members: Iterable[MemberView], loads: Iterable[LoadView]) -> dict[str, float]:
    """Return the loads of a host's members by name. A server with several services is as busy as its busiest one."""
    highest: dict[str, float] = {}
    for each in loads:
        if each.load is not None:
            highest[each.address] = max(each.load, highest.get(each.address, 0.0))
    addresses = ((each.member, join_address(each.host, each.port)) for each in members if highest and each.port)
    return {name: highest[address] for name, address in addresses if address in highest}


def add_error_rates(members: Iterable[MemberView], loads: Iterable[LoadView]) -> tuple[MemberView, ...]:
    """Return a host's members with their error rates. A server with several services has that of its worst one."""
    found: dict[str, list[LoadView]] = {}
    for each in loads:
        if each.error_rate is not None or each.ejected_at is not None:
            found.setdefault(each.address, []).append(each)
    return tuple(
        _with_error_rate(each, found.get(join_address(each.host, each.port), [])) if found and each.port else each
        for each in members
    )


def _with_error_rate(member: MemberView, locations: list[LoadView]) -> MemberView:
    # The balancer may not know yet that the process has ended.
    if not locations or member.pid is None:
        return member
    worst = max(locations, key=lambda each: (each.ejected_at is not None, each.error_rate or 0.0))
    if worst.ejected_at is None or member.state != MemberState.SERVING:
        return replace(member, error_rate=worst.error_rate)
    reason = f"{worst.service}: {worst.ejection}" if len(locations) > 1 else worst.ejection
    return replace(member, error_rate=worst.error_rate, ejected_at=worst.ejected_at, ejection=reason)


def describe_error_rate(error_rate: float) -> str:
    """Return an error rate as text: `0%`, `<0.1%`, `2.5%`, `100%`."""
    percent = round(100 * error_rate, 1)
    return f"{percent:g}%" if percent or not error_rate else "<0.1%"


def build_actor_view(child: ChildActor, *, parent: str, since: float) -> ActorView:
    """Return the view of a child actor."""
    return ActorView(
        name=child.spec.name,
        parent=parent,
        state=child.state.value,
        reason=child.reason,
        since=since,
        pid=child.pid,
        restarts=max(0, child.incarnation - 1),
    )
