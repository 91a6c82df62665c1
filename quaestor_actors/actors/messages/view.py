"""The state of the tree as plain data, from which commands and the launcher render their output.

Times are seconds since the epoch, as other processes read them.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from quaestor_actors.core.crossing import Crossing
from quaestor_actors.core.location import join_address

# Only for annotations: a command starts faster without them.
if TYPE_CHECKING:
    from quaestor_actors.core.job.record import Run
    from quaestor_actors.core.member.state import Member
    from quaestor_actors.core.tree.child_actors import Child

UNKNOWN = "unknown"
"""The state of a member whose host or supervisor does not answer."""
EJECTED = "ejected"
"""What people see of a member that serves, but gets few calls because it fails too many."""


@dataclass(frozen=True, slots=True, kw_only=True)
class JobView(Crossing):
    """The schedule and the last runs of a job."""

    schedule: str | None
    """None: it runs only when an operator asks."""
    time_zone: str
    next_at: float | None
    """The next time of its schedule; None: there is none, or it is paused."""
    paused: bool = False
    is_due: bool = False
    """A run waits for its start."""
    runs: tuple[Run, ...] = ()
    """The last ones, the oldest first."""
    verdict: Run | None = None
    """The last run that has succeeded or failed, or was missed."""
    succeeded_at: float | None = None
    totals: tuple[tuple[str, int], ...] = ()
    """The number of all runs, by their outcome."""
    awaits_record: bool = False
    """Its file does not answer, so its runs are not known."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberView(Crossing):
    """One member."""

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
    """Unexpected ends in a row. They set the back-off."""
    failed_starts: int = 0
    """Starts in a row after which the member never served. There is a limit to them."""
    failed_checks: int = 0
    """Failed health checks in a row."""
    check: str = ""
    """The result of the last health check of the present process."""
    deadline: float | None = None
    """When the supervisor acts on the present state if nothing else happens; None: it has no deadline."""
    recycle_at: float | None = None
    """When the present process is old enough to be replaced."""
    due: str | None = None
    """Why the present process will be replaced as soon as it is idle."""
    drained: str | None = None
    """Why the balancer does not offer the member; None: it is not drained."""
    awaits_idle: bool = False
    """The member is drained, and requests from before may still be running."""
    completed: bool = False
    """Its last process ended normally and needs no restart: its job is done."""
    failed_at: float | None = None
    """When a process of it last ended unexpectedly, or could not be started; None: never, or not known."""
    last_failure: str = ""
    """Why that was."""
    failing_since: float | None = None
    """When the first of the `failures` in a row was; None: there is none, or not known."""
    beside: str = ""
    """The second process that it has while one takes the place of the other, for people; empty: it has none."""
    is_changed: bool = False
    """It runs with the configuration that is on trial."""
    job: JobView | None = None
    """None: it is no job. A job is `serving` while it runs, and else `stopped`; `completed` unless it is paused."""
    error_rate: float | None = None
    """This and the next two are as in `LoadView`. No supervisor knows them: `add_errors` takes them from there."""
    ejected_at: float | None = None
    ejection: str = ""

    @property
    def shown_state(self) -> str:
        """The state for people: a job does not serve, and it is not stopped between its runs."""
        if self.job is None:
            return self.state if self.ejected_at is None else EJECTED
        at_rest = "paused" if self.job.paused else "idle"
        return {"starting": "running", "serving": "running", "stopped": at_rest}.get(self.state, self.state)

    @property
    def shown_since(self) -> float:
        """When the state for people began."""
        return self.since if self.ejected_at is None else self.ejected_at


@dataclass(frozen=True, slots=True, kw_only=True)
class ActorView(Crossing):
    """One actor."""

    name: str
    parent: str | None
    state: str
    reason: str
    since: float
    pid: int | None
    restarts: int


@dataclass(frozen=True, slots=True, kw_only=True)
class AgentView(Crossing):
    """One agent."""

    agent: str
    phase: str
    reason: str
    waits_for: tuple[str, ...]
    startup_retries: int | None = None
    """How many starts of a member may fail in a row before the agent gives the member up."""
    restart_limit: int | None = None
    """The agent gives up after more restarts of members than this within `restart_period_s`; None: never."""
    restart_period_s: float | None = None
    recent_restarts: tuple[float, ...] = ()
    """The recent restarts of members, if there is a limit."""
    to_replace: tuple[str, ...] = ()
    """Members that a rolling restart or a changed configuration has still to replace."""
    aborted: str = ""
    """Why the last rolling restart was aborted."""
    rolling_restarts: int = 0
    """How many rolling restarts there have been."""
    affected: int = 0
    """How many members the configuration on trial changes."""
    changed: int = 0
    """How many of them run with it."""
    settles_at: float | None = None
    """When the first member will have served with it for long enough; None: it has, or does not serve yet."""
    is_one_off: bool = False
    """Others wait until it has completed."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LocationView:
    """News about a service: where the balancer offers it, or an xDS client that rejects what it gets about it."""

    service: str
    address: str
    """Of the location; of a client `client HOST:PORT`."""
    state: str
    """`offered`, `withheld`, `ejected`, `restored` or `rejected`."""
    detail: str


@dataclass(frozen=True, slots=True, kw_only=True)
class LoadView(Crossing):
    """How busy a location is, and how many calls it fails, according to the balancer."""

    service: str
    address: str
    standing: str
    """`pending`, `offered` or `withheld`."""
    load: float | None
    """The load by which the balancer ranks it: 0 is idle, 1 is full; None: the balancer does not offer it."""
    scope: str = ""
    reason: str = ""
    """Why it has this standing."""
    requests: int | None = None
    """Those that run now, by its last report; None: there is no report."""
    capacity: int | None = None
    started_requests: int | None = None
    """Since its start; None: it does not count them."""
    weight: float | None = None
    """Its part of the calls, compared with the other locations; None: the balancer does not offer it."""
    counts_failures: bool = False
    """The server itself reports its errors; otherwise its clients do."""
    calls: tuple[tuple[str, int, int], ...] = ()
    """For each balancer that has counted calls: its host or nothing, the ended calls, and the failed ones."""
    error_rate: float | None = None
    """The failed part of its recent calls, from 0 to 1; None: none is known."""
    recent_calls: int = 0
    """How many calls are behind that rate."""
    ejected_at: float | None = None
    """Since when it gets fewer calls because of its errors; None: it does not."""
    ejection: str = ""
    """Why it does."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RejectionView(Crossing):
    """A resource of the xDS control plane that a client rejects."""

    kind: str
    """`listener`, `cluster` or `endpoints`."""
    resource: str
    """Its name, which is that of the service; empty: the client has not said which one."""
    reason: str


@dataclass(frozen=True, slots=True, kw_only=True)
class XdsClientView(Crossing):
    """A client of the xDS control plane. Its texts are printable, and cut where they are long."""

    address: str
    """From which it has connected."""
    node_id: str
    cluster: str
    """The client's own, as its bootstrap names it."""
    user_agent: str
    user_agent_version: str
    connected_s: float
    services: tuple[str, ...]
    """The services that it follows; `*`: all."""
    unserved: tuple[str, ...]
    """Those of which there is no location that clients get."""
    is_current: bool
    """It has accepted the newest version of everything."""
    rejections: tuple[RejectionView, ...]
    """Those that last."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RegistryView(Crossing):
    """The registry."""

    store: str
    """`memory`, or `etcd at HOST:PORT`."""
    state: str
    """The connection to the store: `connecting`, `fallback`, `following` or `degraded`."""
    since: float
    reason: str
    """Why the store cannot be used; empty if it can."""
    locations: int
    """How many locations the registry sends to balancers."""
    registered: int
    """How many of them serve in this cluster."""
    size_bytes: int | None = None
    """This and the next three are the `Space` of etcd's fullest server, as last seen; None: it is unknown."""
    used_bytes: int | None = None
    quota_bytes: int | None = None
    has_alarm: bool = False
    space_warning: str = ""
    """With its remedy; empty: there is enough space."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PlaceView(Crossing):
    """The host of a floating member."""

    member: str
    host: str
    """The host that should run it."""
    claimed_by: str
    """The host that may run it now; empty while it moves from one host to another."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CoordinationView(Crossing):
    """The coordinator and the floating members of hosts that share a store, as one of them knows them."""

    host: str
    """The host that reports this."""
    coordinator: str
    """The host that coordinates; empty: none, or not known yet."""
    hosts: tuple[str, ...]
    """The hosts that are present according to the store."""
    places: tuple[PlaceView, ...]
    since: float
    """When `trouble` began or ended."""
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
    """None: the registration has no lease, and stays until it is deleted by hand."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ConfigurationView(Crossing):
    """The last configuration of a host, and how it has turned out."""

    number: int
    """Its number in the history."""
    result: str
    """As in `core.changes.history`."""
    reason: str
    at: float
    """When it came."""
    by: str
    how: str
    """The way in which it came, for people."""
    former: int | None
    """The last good one; None: there is none."""
    canary: str = ""
    """How many members of each changed agent have it, until an operator decides; empty: all get it."""
    differs: str = ""
    """Why the files are not in force, for people; empty: they are."""
    step: str = ""
    """The step of the change that is under way, for people; empty: there is none."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TreeView(Crossing):
    """A whole cluster on one host."""

    cluster: str
    actors: tuple[ActorView, ...]
    agents: tuple[AgentView, ...]
    members: tuple[MemberView, ...]
    balancer_address: str | None
    registry: RegistryView | None = None
    """None while the registry starts."""
    reloads: int = 0
    """How many configurations the root has received since its start."""
    configuration: str = ""
    """A digest of the configuration files in force. It should be the same on all hosts of a cluster."""
    scaled: tuple[str, ...] = ()
    """Agents whose number of members differs from the configuration, as an operator has scaled them."""
    version: str = ""
    """The version of quaestor; empty: not known."""
    coordination: CoordinationView | None = None
    """None without a store that several hosts share, and while the coordinator starts."""
    change: ConfigurationView | None = None
    """None: the cluster has no configuration files."""
    xds_address: str | None = None
    """Where the balancer serves xDS; None: it does not."""
    api_url: str | None = None
    """Where the HTTP API is; None: there is none."""
    to_add: tuple[str, ...] = ()
    """Members of the last configuration that are not there yet. Floating ones may run elsewhere, and are left out."""
    to_remove: tuple[str, ...] = ()
    """Members that are still there, although the last configuration does not have them."""
    floating: tuple[str, ...] = ()
    """The floating members of the configuration in force, on whichever host; without one-off steps."""


@dataclass(frozen=True, slots=True, kw_only=True)
class HostView(Crossing):
    """One of several hosts, as seen from the host that answers."""

    name: str
    address: str
    """`host:port` of its actor system."""
    state: str
    """`here`, `awaited`, `joined` or `lost`."""
    since: float
    reason: str
    tree: TreeView | None = None
    """The last state that the host has sent; None: there is none, or it was not requested."""
    tree_at: float | None = None
    """When the host sent `tree`."""
    is_current: bool = False
    """The host has answered the present request."""


def of_member(
    member: Member, *, host: str, epoch_of_zero: float, second: Member | None = None, is_changed: bool = False
) -> MemberView:
    """Return the view of a member.

    Args:
        member: the member.
        host: its host name.
        epoch_of_zero: the time at which the clock of its times was zero.
        second: the process beside it; None: there is none.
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
        beside="" if second is None else _of_second(member, second),
        is_changed=is_changed,
    )


def as_unknown(member: MemberView, silent: str, *, since: float) -> MemberView:
    """Return the last view of a member, about which `its supervisor` or `the prober` has not answered since a time."""
    reason = f"{silent} does not answer; was {member.shown_state.replace('_', ' ')}"
    return replace(member, state=UNKNOWN, reason=reason, since=since, deadline=None, completed=False, beside="")


def _of_second(member: Member, second: Member) -> str:
    where = f"pid {second.pid}" if second.port in {None, member.port} else f"pid {second.pid}, port {second.port}"
    where = f" ({where})" if second.pid is not None else ""
    if second.incarnation == member.incarnation and second.fingerprint:
        return "a changed health check is tried on it"
    if second.incarnation < member.incarnation and not second.wanted:
        return f"its previous process{where} is {second.state.value}"
    return f"its successor{where} is {second.state.value}"


def loads_of_members(members: Iterable[MemberView], loads: Iterable[LoadView]) -> dict[str, float]:
    """Return the loads of a host's members by name. A server with several services is as busy as its busiest one."""
    highest: dict[str, float] = {}
    for each in loads:
        if each.load is not None:
            highest[each.address] = max(each.load, highest.get(each.address, 0.0))
    addresses = ((each.member, join_address(each.host, each.port)) for each in members if highest and each.port)
    return {name: highest[address] for name, address in addresses if address in highest}


def add_errors(members: Iterable[MemberView], loads: Iterable[LoadView]) -> tuple[MemberView, ...]:
    """Return the members of a host with their errors. A server with several services has those of its worst one."""
    found: dict[str, list[LoadView]] = {}
    for each in loads:
        if each.error_rate is not None or each.ejected_at is not None:
            found.setdefault(each.address, []).append(each)
    return tuple(
        _with_errors(each, found.get(join_address(each.host, each.port), [])) if found and each.port else each
        for each in members
    )


def _with_errors(member: MemberView, locations: list[LoadView]) -> MemberView:
    # The balancer may not have heard yet that the process has ended.
    if not locations or member.pid is None:
        return member
    worst = max(locations, key=lambda each: (each.ejected_at is not None, each.error_rate or 0.0))
    if worst.ejected_at is None or member.state != "serving":
        return replace(member, error_rate=worst.error_rate)
    reason = f"{worst.service}: {worst.ejection}" if len(locations) > 1 else worst.ejection
    return replace(member, error_rate=worst.error_rate, ejected_at=worst.ejected_at, ejection=reason)


def describe_error_rate(error_rate: float) -> str:
    """Return an error rate for people: `0%`, `<0.1%`, `2.5%`, `100%`."""
    percent = round(100 * error_rate, 1)
    return f"{percent:g}%" if percent or not error_rate else "<0.1%"


def of_child(child: Child, *, parent: str, since: float) -> ActorView:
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
