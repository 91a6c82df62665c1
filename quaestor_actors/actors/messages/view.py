"""The state of the supervision tree as plain data, which commands and the launcher display.

Times are seconds since the epoch, as other processes read them.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from typing import TYPE_CHECKING

from quaestor_actors.core.alerts.silences import SilenceView as SilenceView  # noqa: PLC0414 - one of the views
from quaestor_actors.core.location import join_address
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.core.states import (
    DisplayState,
    JobDisplayState,
    MemberState,
)
from quaestor_actors.core.wire_message import WireMessage
from quaestor_actors.util.data_classes import dataclass

# Only for annotations: a command starts faster without them.
if TYPE_CHECKING:
    from quaestor_actors.core.job.record import JobRun
    from quaestor_actors.core.member.state import Member
    from quaestor_actors.core.tree.child_actors import ChildActor

UNKNOWN_MEMBER_STATE = DisplayState.UNKNOWN.value
"""The state that is shown for a member whose host or supervisor does not answer."""
_PREVIOUS = "its previous process"


@dataclass(frozen=True, slots=True, kw_only=True)
class JobView(WireMessage):
    schedule: str | None
    """None if the job runs only when an operator asks."""
    time_zone: str
    next_at: float | None
    """None also while the job is paused."""
    paused: bool = False
    is_due: bool = False
    runs: tuple[JobRun, ...] = ()
    """The recent ones, oldest first."""
    verdict: JobRun | None = None
    """The last run that succeeded, failed, was missed, or has an unknown result."""
    succeeded_at: float | None = None
    totals: tuple[tuple[str, int], ...] = ()
    """Of runs, for each outcome."""
    awaits_record: bool = False
    """Whether the job's history cannot be read yet, from its file or from etcd, so that its runs are not known."""
    is_held: bool = False
    """Whether no scheduled run may begin, because the job is about to move, or its host is drained."""
    waits_for: tuple[str, ...] = ()
    """The dependencies that keep a due run from starting."""

    @property
    def is_held_and_idle(self) -> bool:
        return self.is_held and not any(run.is_running for run in self.runs)


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberView(WireMessage):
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
    """Unexpected exits in a row, which determine the backoff."""
    failed_starts: int = 0
    """In a row, after which the member never served. At the agent's `startup_retries`, it is given up."""
    failed_checks: int = 0
    """In a row."""
    check: str = ""
    """The result of the last health check of the current process."""
    deadline: float | None = None
    """Its supervisor acts if the member is still in this state then."""
    recycle_at: float | None = None
    due: str | None = None
    """The reason why the current process will be replaced when it is its turn."""
    drained: str | None = None
    """Why, or None if it is not."""
    awaits_idle: bool = False
    """Whether the member is drained but may still be handling earlier requests."""
    completed: bool = False
    """Whether the member's last process exited normally, and needs no restart because its work is done."""
    failed_at: float | None = None
    """Of the last unexpected exit or failed start, whose reason is `last_failure`."""
    last_failure: str = ""
    failing_since: float | None = None
    """The time of the first of the member's consecutive failures, or None if none is known."""
    beside: str = ""
    """A description of the member's successor or previous process during a replacement, or else empty."""
    is_changed: bool = False
    """Whether the member runs with the configuration that is on trial."""
    job: JobView | None = None
    """A job is `serving` during a run. Between runs it is `stopped`, and `completed` unless it is paused."""
    error_rate: float | None = None
    """Of its recent calls. Only balancers know this and the next two; see `add_error_rates`."""
    ejected_at: float | None = None
    ejection: str = ""
    crashed_at: float | None = None
    """The time at which a process that had served last ended abnormally, or None if none is known."""
    is_step: bool = False
    is_excused: bool = False
    """Whether nothing waits for a one-off step that fails or takes long, because it has succeeded before."""
    will_restart: bool = False
    """Whether the member's process is ending, and another one follows."""
    withheld_at: float | None = None
    """This and the next two are those of its `LoadView`."""
    withholding: str = ""
    takes_grpc_calls: bool = False
    is_spare: bool = False
    """Whether the member rests, or is on its way to or from that. Nobody misses it."""

    @property
    def is_resting(self) -> bool:
        return self.is_spare and self.state == MemberState.STOPPED

    @property
    def has_previous_process(self) -> bool:
        return self.beside.startswith(_PREVIOUS)

    @property
    def is_awaited(self) -> bool:
        """Whether it is to stop, but only when its callers have their answers."""
        return self.state == MemberState.DRAINING and self.deadline is None

    @property
    def is_running_step(self) -> bool:
        """Whether the member is a one-off step that has not ended yet. Its `state` is `serving` meanwhile."""
        return self.is_step and self.state == MemberState.SERVING

    @property
    def counts_as_completed(self) -> bool:
        """Whether those who wait for the member's completion may go on."""
        return self.completed or self.is_excused

    @property
    def display_state(self) -> str:
        """Like `state`, `ejected` or `resting`. A step is `running` or `done`; a job `running`, `idle` or `paused`."""
        if self.is_resting:
            return DisplayState.RESTING.value
        if self.is_running_step:
            return JobDisplayState.RUNNING.value
        if self.is_step and self.completed:
            return DisplayState.DONE.value
        if self.job is None:
            return self.state if self.ejected_at is None else DisplayState.EJECTED.value
        if self.state == MemberState.STOPPED:
            return (JobDisplayState.PAUSED if self.job.paused else JobDisplayState.IDLE).value
        is_running = self.state in {MemberState.STARTING, MemberState.SERVING}
        return JobDisplayState.RUNNING.value if is_running else self.state

    @property
    def display_state_since(self) -> float:
        return self.since if self.ejected_at is None else self.ejected_at

    @property
    def agent(self) -> str:
        return MemberName.parse(self.member).agent


@dataclass(frozen=True, slots=True, kw_only=True)
class ActorView(WireMessage):
    name: str
    parent: str | None
    state: str
    reason: str
    since: float
    pid: int | None
    restarts: int
    crashed_at: float | None = None
    last_failure: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class AgentView(WireMessage):
    agent: str
    phase: str
    reason: str
    waits_for: tuple[str, ...]
    startup_retries: int | None = None
    """The number of consecutive failed starts that a member may have before it is given up; None: no limit."""
    restart_limit: int | None = None
    """With more restarts within `restart_period_s`, the agent gives up. None: no limit."""
    restart_period_s: float | None = None
    recent_restarts: tuple[float, ...] = ()
    """The times of the members' recent restarts, if the agent has a restart limit."""
    to_replace: tuple[str, ...] = ()
    """The members that a rolling restart or a changed configuration still has to replace."""
    aborted: str = ""
    """The reason why the agent's last rolling restart was aborted, or empty if it was not."""
    rolling_restarts: int = 0
    affected: int = 0
    """The number of the agent's members that must switch to the configuration on trial."""
    changed: int = 0
    """The number of the agent's members that have already switched to the configuration on trial."""
    settles_at: float | None = None
    """When the first changed member will have served long enough. None before it serves, and after that time."""
    is_one_off: bool = False
    strategy: str = ""
    """The restart strategy among the agent's members, such as `one_for_one`, or empty if it is not known."""
    restart: str = ""
    """After which exits a member is restarted: `permanent`, `transient` or `temporary`; empty if it is not known."""
    depends_on: tuple[str, ...] = ()
    dependencies_away: tuple[str, ...] = ()
    """Agents that it needs, directly or not, and that do not serve. Meanwhile it is not given up."""
    services: tuple[str, ...] = ()
    is_probed_by_grpc: bool = False
    trial_remarks: tuple[int, tuple[str, ...]] = (0, ())
    """The number of the last change that it has tried, and what the calls have shown."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LocationUpdateView:
    """A balancer's report that a location has changed state, or that an xDS client rejected a resource."""

    service: str
    address: str
    """The address of the location, or `client HOST:PORT` if the update is about an xDS client."""
    state: str
    """What happened to the location, such as `offered` or `ejected`, as a `LocationEventState` value."""
    detail: str


@dataclass(frozen=True, slots=True, kw_only=True)
class LoadView(WireMessage):
    service: str
    address: str
    standing: str
    """`offered`, `withheld`, or `pending` until its first health check or load report has arrived."""
    load: float | None
    """From 0 (idle) to 1 (full), as the balancer ranks by it, or None if it is not offered."""
    scope: str = ""
    reason: str = ""
    requests: int | None = None
    """The number of running requests in the location's last load report, or None without a report."""
    capacity: int | None = None
    started_requests: int | None = None
    """The number of requests since the server's start, or None if the server does not count them."""
    weight: float | None = None
    """The location's relative weight in the distribution of calls, or None if it is not offered."""
    counts_failures: bool = False
    """Whether the count of failed calls comes from the server itself. Otherwise its clients report it."""
    calls: tuple[tuple[str, int, int], ...] = ()
    """For each balancer that has counted any: its host, which may be empty, the ended calls and the failed ones."""
    error_rate: float | None = None
    """The fraction of the location's recent calls that failed, from 0 to 1, or None if it is not known."""
    recent_calls: int = 0
    """The number of calls on which `error_rate` is based."""
    ejected_at: float | None = None
    ejection: str = ""
    """The reason why the location is ejected."""
    withheld_at: float | None = None
    """Only once that has lasted, and not for a location that is just too busy to answer."""
    withholding: str = ""
    """Which balancer withholds it, and why."""
    takes_grpc_calls: bool = False
    """Its service has a queue, or some balancer offers it. Balancers withhold every server without gRPC."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RegistryView(WireMessage):
    store: str
    """The name of the registry's store, either `memory` or `etcd at HOST:PORT`."""
    state: str
    """A `StoreConnectionState`."""
    since: float
    reason: str
    """The reason why the registry cannot use its store, or empty if it can."""
    locations: int
    """The number of locations that the registry sends to balancers."""
    registered: int
    """The number of the registry's locations that this cluster has registered."""
    size_bytes: int | None = None
    """The last known one of the fullest etcd server's database, which the next three fields describe, too."""
    used_bytes: int | None = None
    quota_bytes: int | None = None
    has_alarm: bool = False
    space_warning: str = ""
    """A warning that etcd is short of space, with the remedy, or empty if there is enough space."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PlaceView(WireMessage):
    member: str
    host: str
    """The host that should run the member."""
    claimed_by: str
    """The host that may run the member now, or empty while it moves from one host to another."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CoordinationView(WireMessage):
    """One host's view of which host is the coordinator, and of where the floating members run."""

    host: str
    """The host that reports this view."""
    coordinator: str
    """The host that is the coordinator, or empty if there is none or it is not known yet."""
    hosts: tuple[str, ...]
    """The hosts that are online according to etcd."""
    places: tuple[PlaceView, ...]
    since: float
    """The time at which etcd last became usable or unusable; see `trouble`."""
    trouble: str
    """Why this host cannot use etcd. If that lasts until its lease expires, its floating members are stopped."""
    unlisted: tuple[str, ...] = ()
    """The hosts that are online or configured here, but missing from the cluster's host list in etcd."""
    withheld: tuple[str, ...] = ()
    """The floating members that are configured on this host, but missing from the shared list in etcd."""
    release_number: int | None = None
    """This and the next fields are those of `ReleaseRecord`. It is None until the host has read that."""
    releases: tuple[str, ...] = ()
    is_rollback: bool = False
    behind: tuple[str, ...] = ()
    deploy: str | None = None
    """The `DeployClaim.text` of the deploy that runs, or empty. A host of 0.4.0 has None."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RegistrationView:
    scope: str
    service: str
    host: str
    port: int
    use_tls: bool
    owner: str
    """`CLUSTER on HOST, pid PID`, an agent of this cluster, or why the owner is not known."""
    lease_left_s: float | None
    """None without a lease: it then stays until it is deleted."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ConfigurationView(WireMessage):
    """The latest configuration change of a host, and its outcome."""

    number: int
    """The number of the configuration in the history."""
    result: str
    """A `ConfigurationOutcome`."""
    reason: str
    at: float
    """The time at which the host received the configuration."""
    by: str
    how: str
    """A description of what caused the configuration to be applied."""
    former: int | None
    """The history number of the last good configuration, or None if there is none."""
    canary: str = ""
    """So many members of each changed agent get it, until it is promoted or aborted. Empty if all do."""
    differs: str = ""
    """The reason why the configuration files are not in force, or empty if they are."""
    step: str = ""
    digest: str = ""
    """A digest of the configuration's files, which is the same on all hosts, or empty if it is not known."""
    lack: str = ""
    """Why the host cannot catch up with the cluster's release, if it has tried."""
    unrecorded: str = ""
    """Why the history on the disk lacks it, so that a reboot may undo it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TreeView(WireMessage):
    """The state of all actors, agents and members of a cluster on one host."""

    cluster: str
    actors: tuple[ActorView, ...]
    agents: tuple[AgentView, ...]
    members: tuple[MemberView, ...]
    balancer_address: str | None
    registry: RegistryView | None = None
    """None while the registry starts."""
    reloads: int = 0
    """The number of configurations that the root has received since its start."""
    configuration: str = ""
    """A digest of the configuration files in force. It should be the same on all hosts of a cluster."""
    scaled: tuple[str, ...] = ()
    """The agents that an operator has scaled to another number of members than the configuration has."""
    version: str = ""
    """The version of quaestor, or empty if it is not known."""
    coordination: CoordinationView | None = None
    """None without a shared store, and while the coordinator starts."""
    change: ConfigurationView | None = None
    """The latest configuration and its outcome, or None if the cluster has no configuration files."""
    xds_address: str | None = None
    api_url: str | None = None
    to_add: tuple[str, ...] = ()
    """The members that the latest configuration has, but that do not exist yet. Floating ones are left out."""
    to_remove: tuple[str, ...] = ()
    """The members that the latest configuration removes, but that have not been removed yet."""
    floating: tuple[str, ...] = ()
    """The names of all floating members that are configured, wherever they run, except one-off steps."""
    protocol: int = 0
    """The newest version of the messages that the host understands, or 0 if that is below 3."""
    drain: str | None = None
    """Who has drained the host, as in `drained by hand`, or None if it is not drained."""
    strategy: str = ""
    """The restart strategy among the cluster's agents, such as `one_for_one`, or empty if it is not known."""
    page_url: str | None = None
    """The address at which people open the web page, or None if `api.url` is not set."""
    silences: tuple[SilenceView, ...] = ()
    """The silences of the whole cluster that are in force, as far as this host knows."""
    ended_silences: tuple[SilenceView, ...] = ()
    """The silences that ended before an earlier version would have, which another host may still have."""
    release: str = ""
    """The release that is in force or on trial. It is empty without files."""

    @property
    def silence_versions(self) -> tuple[SilenceView, ...]:
        """All that this host knows about silences, for `merge_silences`."""
        return self.silences + self.ended_silences


@dataclass(frozen=True, slots=True, kw_only=True)
class HostView(WireMessage):
    """The status of one host of a multi-host cluster, as seen from the host that answers."""

    name: str
    address: str
    """The `host:port` of the host's actor system."""
    state: str
    """`here`, `awaited` (nothing has come from it yet), `joined`, or `lost` (it is silent or has left)."""
    since: float
    reason: str
    tree: TreeView | None = None
    """The last tree state that the host has sent, or None if there is none or it was not requested."""
    tree_at: float | None = None
    """The time at which the host last sent the state of its tree."""
    is_current: bool = False
    """Whether the host has answered the current request."""
    clock_lead_s: float = 0.0
    """How far its clock is ahead. The times in `tree` are corrected for that."""


def collect_current_trees(hosts: Iterable[HostView]) -> dict[str, TreeView]:
    """Return the trees of the hosts that have just answered, by host."""
    return {host.name: host.tree for host in hosts if host.is_current and host.tree is not None}


def build_member_view(
    member: Member,
    *,
    host: str,
    epoch_of_zero: float,
    successor: Member | None = None,
    is_changed: bool = False,
    is_step: bool = False,
) -> MemberView:
    """`epoch_of_zero` is the time at which the clock of the member's times was zero."""
    return MemberView(
        member=member.member_id,
        state=member.state.value,
        reason=member.drained if member.is_resting and member.drained else member.reason + _describe_callers(member),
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
        crashed_at=None if member.crashed_at is None else epoch_of_zero + member.crashed_at,
        beside="" if successor is None else _describe_beside(member, successor),
        is_changed=is_changed,
        is_step=is_step,
        is_excused=member.is_excused,
        is_spare=member.stands_by,
        will_restart=member.should_run and member.state in {MemberState.DRAINING, MemberState.STOPPING},
    )


def mark_member_unknown(member: MemberView, silent_actor: str, *, since: float) -> MemberView:
    """`silent_actor` is a text for the user: `its supervisor` or `the prober`."""
    reason = f"{silent_actor} does not answer; was {member.display_state.replace('_', ' ')}"
    return replace(
        member, state=UNKNOWN_MEMBER_STATE, reason=reason, since=since, deadline=None, completed=False, beside=""
    )


def _describe_beside(member: Member, successor: Member) -> str:
    where = (
        f"pid {successor.pid}"
        if successor.port in {None, member.port}
        else f"pid {successor.pid}, port {successor.port}"
    )
    where = f" ({where})" if successor.pid is not None else ""
    if successor.incarnation == member.incarnation and successor.fingerprint:
        return "the changed health check is being tested on it"
    if successor.incarnation < member.incarnation and not successor.should_run:
        return f"{_PREVIOUS}{where} is {successor.state.value}{_describe_callers(successor)}"
    return f"its successor{where} is {successor.state.value}"


def _describe_callers(member: Member) -> str:
    is_awaited = member.state is MemberState.DRAINING and member.deadline is None
    return f"; a caller still waits, and `kill {member.pid}` would cut it off" if is_awaited else ""


def map_loads_to_members(members: Iterable[MemberView], loads: Iterable[LoadView]) -> dict[str, float]:
    """A server with several services is as busy as its busiest one."""
    highest: dict[str, float] = {}
    for each in loads:
        if each.load is not None:
            highest[each.address] = max(each.load, highest.get(each.address, 0.0))
    addresses = ((each.member, join_address(each.host, each.port)) for each in members if highest and each.port)
    return {name: highest[address] for name, address in addresses if address in highest}


def add_error_rates(members: Iterable[MemberView], loads: Iterable[LoadView]) -> tuple[MemberView, ...]:
    """Add what only balancers know. A server with several services has the rate of its worst one."""
    found: dict[str, list[LoadView]] = {}
    for each in loads:
        if each.error_rate is not None or each.ejected_at is not None or each.withheld_at is not None:
            found.setdefault(each.address, []).append(each)
    return tuple(
        _with_error_rate(each, found.get(join_address(each.host, each.port), [])) if found and each.port else each
        for each in members
    )


def _with_error_rate(member: MemberView, locations: list[LoadView]) -> MemberView:
    # The balancer may not know yet that the process has ended.
    if not locations or member.pid is None:
        return member
    if withheld := [each for each in locations if each.withheld_at is not None]:
        at = max(withheld, key=lambda each: each.takes_grpc_calls)
        member = replace(
            member, withheld_at=at.withheld_at, withholding=at.withholding, takes_grpc_calls=at.takes_grpc_calls
        )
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
    return ActorView(
        name=child.spec.name,
        parent=parent,
        state=child.state.value,
        reason=child.reason,
        since=since,
        pid=child.pid,
        restarts=max(0, child.incarnation - 1),
        crashed_at=None if child.crashed_at is None else since + child.crashed_at - child.since,
        last_failure=child.last_failure,
    )
