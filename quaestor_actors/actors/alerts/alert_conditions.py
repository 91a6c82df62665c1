"""Pure functions that derive a cluster's alert conditions from the status that its root has sent."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import takewhile

from quaestor_actors.actors.messages.loads import LoadsReply
from quaestor_actors.actors.messages.view import (
    ActorView,
    AgentView,
    ConfigurationView,
    CoordinationView,
    HostView,
    MemberView,
    RegistryView,
    SilenceView,
    TreeView,
    add_error_rates,
    collect_current_trees,
    describe_error_rate,
)
from quaestor_actors.actors.problems import (
    Problem,
    ProblemKind,
    find_absent_members,
    find_last_failed_member,
    find_problems,
    find_release_differences,
    find_service_problems,
    is_on_trial,
)
from quaestor_actors.actors.services import merge_services
from quaestor_actors.core.alerts.crashes import CrashSeries, describe_loop, update_series
from quaestor_actors.core.alerts.incidents import CRASH_LOOP_STAGE, SERVICE_PREFIX, AlertCondition
from quaestor_actors.core.alerts.message import HOST_PART_PREFIX, WHOLE_CLUSTER_SUBJECT
from quaestor_actors.core.hosts.membership import HOST_LEFT_REASON
from quaestor_actors.core.hosts.selector import append_host_to_member_name
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.core.service_report import ServiceReport
from quaestor_actors.core.spec import IncidentKind
from quaestor_actors.core.states import (
    ActorState,
    AgentPhase,
    ConfigurationOutcome,
    HostConnectionState,
    MemberState,
    StoreConnectionState,
)

RECOVERY_PERIOD_S = 30.0
"""How long a member, actor or host must be healthy to count as recovered."""
SAME_INCIDENT_WINDOW_S = 600.0
"""Within this time, the same condition on two hosts counts as one incident."""
_CONFIGURATION = "the changed configuration"
_ETCD = "etcd"
_DATABASE = "etcd's database"

_RESTING_STATES = frozenset(
    {
        MemberState.FAILED,
        MemberState.STOPPED,
        MemberState.DRAINED,
        ActorState.FAILED,
        ActorState.STOPPED,
        ActorState.DONE,
    }
)
"""The states of members and actors that end a series of crashes: it was given up, or taken out of service."""
_INCIDENT_KINDS = {ProblemKind.GIVEN_UP: IncidentKind.GIVEN_UP, ProblemKind.JOB_FAILED: IncidentKind.JOB_FAILED}
"""The kinds of problems that do not pass by themselves. All others are `unhealthy` once they have lasted."""
_FAILED_OUTCOMES = frozenset({ConfigurationOutcome.ROLLED_BACK, ConfigurationOutcome.PAUSED})

Findings = Iterator[AlertCondition | str]
"""A condition for each problem, and the name of each subject of which it is not yet known whether it is healthy."""


@dataclass(slots=True, kw_only=True)
class LatestClusterViews:
    """The latest known status of this host's members, agents and actors, and of the other hosts."""

    members: dict[str, MemberView] = field(default_factory=dict)
    agents: dict[str, AgentView] = field(default_factory=dict)
    actors: dict[str, ActorView] = field(default_factory=dict)
    registry: RegistryView | None = None
    configuration: ConfigurationView | None = None
    hosts: dict[str, HostView] = field(default_factory=dict)
    """In the order of the configuration. Empty for a single host."""
    ejected_members: dict[str, MemberView] = field(default_factory=dict)
    """The members that the balancers last reported as ejected or withheld, with their error rates."""
    last_ejected_at: dict[str, float] = field(default_factory=dict)
    """When each member that has not yet recovered was last seen ejected, in seconds since the epoch."""
    troubled_services: tuple[ServiceReport, ...] = ()
    last_troubled_at: dict[str, float] = field(default_factory=dict)
    """Like `last_ejected_at`, for services."""
    crashes: dict[str, CrashSeries] = field(default_factory=dict)
    """The recent crashes, by the name of the member or actor."""
    silences: tuple[SilenceView, ...] = ()
    floating: tuple[str, ...] = ()
    """The floating members of the cluster, wherever they run."""
    absences: dict[str, tuple[float, str]] = field(default_factory=dict)
    """The floating members that run nowhere: since when, in seconds since the epoch, and why."""

    @property
    def floating_agents(self) -> frozenset[str]:
        return frozenset(MemberName.parse(name).agent for name in self.floating)

    @property
    def joined_hosts(self) -> dict[str, HostView]:
        """The other hosts that are up."""
        return {name: host for name, host in self.hosts.items() if host.state == HostConnectionState.JOINED}

    def list_floating(self, host: HostView) -> dict[str, MemberView]:
        """Return the floating members in another host's last answer, unless they have moved here."""
        elsewhere = set(self.floating) - self.members.keys()
        return {one.member: one for one in (host.tree.members if host.tree else ()) if one.member in elsewhere}

    def list_followed(self) -> dict[str, MemberView]:
        """Return this host's members, and the floating ones of the other hosts."""
        others = (self.list_floating(host) for host in self.joined_hosts.values())
        return {name: one for members in (*others, self.members) for name, one in members.items()}

    def set_tree(self, tree: TreeView) -> None:
        self.members = {each.member: each for each in tree.members}
        self.agents = {each.agent: each for each in tree.agents}
        self.actors = {each.name: each for each in tree.actors}
        self.registry, self.configuration = tree.registry, tree.change
        self.silences, self.floating = tree.silences, tree.floating

    def update_crashes(self, *, at: float) -> None:
        """Add the latest crash of each member and actor to its series, and drop the series that are over."""
        # One that is missing may have a supervisor that has not reported yet.
        latest: dict[str, float | None] = {name: series.last_at for name, series in self.crashes.items()}
        members = self.list_followed()
        latest |= {name: None if one.state in _RESTING_STATES else one.crashed_at for name, one in members.items()}
        latest |= {name: None if one.state in _RESTING_STATES else one.crashed_at for name, one in self.actors.items()}
        updated = ((name, update_series(self.crashes.get(name), last, at=at)) for name, last in latest.items())
        self.crashes = {name: series for name, series in updated if series is not None}

    def update_absences(self, *, own: str, at: float) -> None:
        """Note which floating members run nowhere."""
        joined, coordination = self.joined_hosts, self.get_coordination(own)
        absent = find_absent_members(self.floating, self.list_followed(), {own, *joined}, coordination)
        # A host without a tree may run them.
        is_unsure = any(host.tree is None for host in joined.values())
        self.absences = {
            name: (self.absences[name][0] if name in self.absences else at, reason)
            for name, reason in absent.items()
            if name in self.absences or not is_unsure
        }

    def get_coordination(self, own: str) -> CoordinationView | None:
        """Return what this host last knew from etcd about the floating members."""
        host = self.hosts.get(own)
        return host.tree.coordination if host and host.tree else None

    def update_ejections(self, reply: LoadsReply, *, at: float) -> None:
        """Update the ejected members and the troubled services from the balancers' load report.

        A member counts as recovered only after `RECOVERY_PERIOD_S` without an ejection, because a restarted balancer
        must see new calls before it ejects the member again.
        """
        members = add_error_rates(self.list_followed().values(), reply.loads)
        self.ejected_members = {each.member: each for each in members if each.ejected_at or each.withheld_at}
        self.troubled_services = reply.services

        def update(before: dict[str, float], present: Iterable[str]) -> dict[str, float]:
            earlier = before if reply.is_complete else dict.fromkeys(before, at)
            recent = {name: seen_at for name, seen_at in earlier.items() if at < seen_at + RECOVERY_PERIOD_S}
            return recent | dict.fromkeys(present, at)

        # Every server without gRPC is withheld.
        problems = find_problems(self.ejected_members.values(), self.agents.values())
        unused = (each.subject for each in problems if each.kind in {ProblemKind.EJECTED, ProblemKind.WITHHELD})
        self.last_ejected_at = update(self.last_ejected_at, unused)
        self.last_troubled_at = update(self.last_troubled_at, (each["service"] for each in reply.services))


def find_host_alert_conditions(views: LatestClusterViews, *, host: str, at: float) -> Findings:
    """Yield the conditions of a host's members, agents and actors, and of all floating members.

    `host` is empty on a single machine. As everywhere here, `at` is the current time in seconds since the epoch.
    """
    floating = views.floating_agents
    # Of two conditions of one subject, the later counts. So this host's own come last.
    for each in (
        *_find_elsewhere(views, own=host, at=at),
        *_find_absent(views, own=host),
        *_find_on_host(views, host=host, at=at),
    ):
        if isinstance(each, AlertCondition):
            yield replace(each, is_floating=each.agent in floating)
        else:
            # A floating agent that was given up has not recovered just because its members move.
            yield from (each, MemberName.parse(each).agent) if each in views.floating else (each,)


def find_service_conditions(views: LatestClusterViews, *, own: str, at: float) -> Findings:
    """Yield the conditions of services that fail their callers. The first host whose balancer sees one reports it."""
    reports = views.troubled_services
    own_reports = (each for each in reports if each["host"] in {"", own})
    yield from (SERVICE_PREFIX + name for name in views.last_troubled_at)
    for problem in find_service_problems(merge_services(own_reports, (), views.agents.values())):
        witnesses = {each["host"] for each in reports if each["service"] == problem.subject}
        reporters = [host for host in _list_earlier(own, views.hosts) if host.name in witnesses]
        yield _assign_reporters(_build_condition(problem, SERVICE_PREFIX + problem.subject, at=at), reporters)


def _find_elsewhere(views: LatestClusterViews, *, own: str, at: float) -> Findings:
    """Yield the conditions of the floating members on other hosts, which those report."""
    followers = _list_followers(own, views.hosts)
    for name, host in views.joined_hosts.items():
        if host.tree is not None and (members := views.list_floating(host)):
            held = {one.agent for one in members.values()}
            agents = {each.agent: each for each in host.tree.agents if each.agent in held}
            there = replace(views, members=members, agents=agents, actors={})
            for each in _find_on_host(there, host=name, at=at):
                yield each if isinstance(each, str) else _assign_reporters(each, [host, *followers])


def _find_absent(views: LatestClusterViews, *, own: str) -> Findings:
    """Yield the conditions of the floating members that no host is known to run."""
    coordination, followed = views.get_coordination(own), views.list_followed()
    followers = _list_followers(own, views.hosts)
    for name in views.floating:
        if name in followed or (coordination is not None and name in coordination.withheld):
            continue
        yield name
        if name in views.absences:
            since, reason = views.absences[name]
            condition = AlertCondition(
                subject=name,
                kind=IncidentKind.UNHEALTHY,
                since=since,
                reason=reason,
                agent=MemberName.parse(name).agent,
                has_grace_period=True,
            )
            yield _assign_reporters(condition, [host for host in followers if host.tree and name in host.tree.floating])


def _list_earlier(own: str, hosts: Mapping[str, HostView]) -> list[HostView]:
    """Return the joined hosts that come before this host in the configuration."""
    earlier = takewhile(lambda host: host.name != own, hosts.values())
    return [host for host in earlier if host.state == HostConnectionState.JOINED]


def _list_followers(own: str, hosts: Mapping[str, HostView]) -> list[HostView]:
    """Return the earlier hosts that have sent a status, and so follow the floating members of others."""
    return [host for host in _list_earlier(own, hosts) if host.tree is not None]


def _assign_reporters(condition: AlertCondition, reporters: Sequence[HostView]) -> AlertCondition:
    """Return the condition as one that the first of these hosts reports, or this host if there is none."""
    heard_at = reporters[0].tree_at if reporters else None
    return replace(condition, reporters=tuple(host.name for host in reporters), reporter_heard_at=heard_at or 0.0)


def _format_subject(name: str, host: str, *, is_floating: bool) -> str:
    """Return the subject of a member or an agent. That of a floating one is the same on all hosts."""
    return name if is_floating else append_host_to_member_name(name, host)


def map_old_subjects(views: LatestClusterViews, *, host: str) -> dict[str, str]:
    """Return the subjects of the floating members and agents by their names in 0.2.0, which have the host."""
    return {append_host_to_member_name(name, host): name for name in (*views.floating, *views.floating_agents)}


def _find_on_host(views: LatestClusterViews, *, host: str, at: float) -> Findings:
    for each in _find_in_tree(views, host=host, at=at):
        yield each if isinstance(each, str) else replace(each, host=host)


def _find_in_tree(views: LatestClusterViews, *, host: str, at: float) -> Findings:
    floating = views.floating_agents
    members = [
        views.ejected_members.get(name, one) if one.state == MemberState.SERVING else one
        for name, one in views.members.items()
    ]
    problems = {each.subject: each for each in find_problems(members, views.agents.values(), views.actors.values())}
    gave_up = {name for name, agent in views.agents.items() if agent.phase == AgentPhase.GAVE_UP}
    unwell: dict[str, list[MemberView]] = {}
    for one in members:
        subject = _format_subject(one.member, host, is_floating=one.agent in floating)
        problem = problems.pop(one.member, None)
        if problem is not None and problem.is_harmless:
            continue
        if one.agent in gave_up and problem is not None:
            # One message covers all members of an agent.
            found: list[AlertCondition | str] = [subject]
        else:
            found = list(_find_of_member(one, problem, views, subject=subject, at=at))
        yield from found
        if found:
            unwell.setdefault(one.agent, []).append(one)
    for name, those in unwell.items():
        # An agent or a cluster that was given up has not recovered just because it was started again.
        subject = _format_subject(name, host, is_floating=name in floating)
        yield _build_given_up(views.agents[name], those, subject, at=at) if name in gave_up else subject
        if any(one.job is None for one in those):
            yield WHOLE_CLUSTER_SUBJECT
    for problem in problems.values():
        yield _build_condition(problem, append_host_to_member_name(problem.subject, host), at=at)
    for actor in views.actors.values():
        if not actor.name.startswith("agent/"):
            yield from _find_of_actor(actor, views.crashes.get(actor.name), host=host, at=at)


def list_unreported(views: LatestClusterViews, subjects: Iterable[str]) -> set[str]:
    """Return those subjects of incidents about which no supervisor has reported since the root's start."""
    silent = {name for name, agent in views.agents.items() if agent.phase == AgentPhase.WAITING}
    silent.difference_update(one.agent for one in views.members.values() if silent)
    return {
        each
        for each in (subjects if silent else ())
        if each == WHOLE_CLUSTER_SUBJECT or (MemberName.parse(each).agent or each.partition("@")[0]) in silent
    }


def _build_condition(problem: Problem, subject: str, *, at: float) -> AlertCondition:
    one, kind, reason = problem.member, _INCIDENT_KINDS.get(problem.kind, IncidentKind.UNHEALTHY), problem.reason
    if one is not None and problem.kind is ProblemKind.EJECTED:
        rate = "" if one.error_rate is None else f" with an error rate of {describe_error_rate(one.error_rate)}"
        reason = f"ejected{rate}: {reason}"
    if problem.kind is ProblemKind.WITHHELD:
        reason = f"withheld by the balancer: {reason}"
    return AlertCondition(
        subject=subject,
        kind=kind,
        since=at if problem.since is None else problem.since,
        reason=reason,
        agent=problem.agent,
        has_grace_period=kind is IncidentKind.UNHEALTHY,
        is_wait=problem.kind in {ProblemKind.BLOCKED, ProblemKind.LATE},
        member="" if one is None else one.member,
        number=one.job.verdict.number if one and one.job and one.job.verdict else None,
    )


def _build_given_up(agent: AgentView, members: Iterable[MemberView], subject: str, *, at: float) -> AlertCondition:
    last = find_last_failed_member(members)
    return AlertCondition(
        subject=subject,
        kind=IncidentKind.GIVEN_UP,
        since=at if last is None else last.since,
        reason=agent.reason,
        agent=agent.agent,
        member="" if last is None else last.member,
    )


def _build_loop(series: CrashSeries, last_failure: str, subject: str, agent: str) -> AlertCondition:
    return AlertCondition(
        subject=subject,
        kind=IncidentKind.UNHEALTHY,
        since=series.since,
        reason=describe_loop(series, last_failure),
        agent=agent,
        has_grace_period=True,
        stage=CRASH_LOOP_STAGE,
    )


def list_observed(views: LatestClusterViews, *, host: str) -> frozenset[str]:
    """Return the subjects of which one report tells whether they have recovered: jobs that ran, and stopped members.

    A member that serves may yet be ejected again by a balancer that has only just started.
    """
    floating = views.floating_agents
    return frozenset(
        _format_subject(name, host, is_floating=one.agent in floating)
        for name, one in views.members.items()
        if (one.state == MemberState.STOPPED if one.job is None else one.job.verdict is not None)
    )


def _find_of_member(
    one: MemberView, problem: Problem | None, views: LatestClusterViews, *, subject: str, at: float
) -> Findings:
    """Yield a member's conditions, or its subject until it has served for a while, completed, or been stopped."""
    if one.job is None and (series := views.crashes.get(one.member)) is not None and series.is_loop:
        yield replace(_build_loop(series, one.last_failure, subject, one.agent), member=one.member)
        # The loop covers the earlier failures. Only an outage since the last crash is another condition.
        problem = problem and replace(problem, since=max(problem.since or 0.0, one.crashed_at or 0.0))
    is_unread = one.job is not None and one.job.awaits_record
    if problem is not None and problem.kind is not ProblemKind.RECOVERED and not is_unread:
        yield _build_condition(problem, subject, at=at)
    elif is_unread or (one.job is None and not _has_recovered(one, views, at=at)):
        yield subject


def _has_recovered(one: MemberView, views: LatestClusterViews, *, at: float) -> bool:
    if one.state != MemberState.SERVING or one.is_step:
        return one.state in {MemberState.STOPPED, MemberState.DRAINED}
    return not one.failures and at >= one.since + RECOVERY_PERIOD_S and one.member not in views.last_ejected_at


def _find_of_actor(actor: ActorView, series: CrashSeries | None, *, host: str, at: float) -> Findings:
    """Yield an actor's crash loop, and its subject until it has run for a while."""
    name = actor.name.removeprefix("actor/")
    subject = append_host_to_member_name(name, host)
    if series is not None and series.is_loop:
        yield _build_loop(series, actor.last_failure, subject, name)
    is_back = actor.state == ActorState.RUNNING and at >= actor.since + RECOVERY_PERIOD_S
    if not is_back and actor.state not in {ActorState.STOPPED, ActorState.DONE}:
        yield subject


def find_cluster_conditions(
    registry: RegistryView | None,
    configuration: ConfigurationView | None,
    refusal: tuple[str, float] | None,
    *,
    at: float,
) -> Findings:
    """Several hosts may find these at the same time. `refusal` is why the files are refused, and since when."""
    match registry:
        case RegistryView(state=StoreConnectionState.DEGRADED | StoreConnectionState.FALLBACK):
            reason = f"{registry.store}: {registry.reason}"
            yield AlertCondition(
                subject=_ETCD,
                kind=IncidentKind.ETCD_AWAY,
                since=registry.since,
                reason=reason,
                has_grace_period=True,
            )
        case RegistryView(state=StoreConnectionState.FOLLOWING) if at >= registry.since + RECOVERY_PERIOD_S:
            pass
        case _:
            yield _ETCD
    yield from _find_of_database(registry, at=at)
    failed = configuration is not None and configuration.result in _FAILED_OUTCOMES
    if refusal is not None:
        reason, since = refusal
        # Someone who is editing the files probably corrects them soon.
        yield _build_bad_deploy(reason, since, stage=reason, is_delayed=True)
    elif configuration is not None and failed:
        reason = configuration.differs or configuration.reason
        condition = _build_bad_deploy(reason, configuration.at, stage=str(configuration.number), is_delayed=False)
        yield replace(condition, number=configuration.number)
    elif configuration is not None and configuration.result in {
        ConfigurationOutcome.TRIAL,
        ConfigurationOutcome.CANARY,
    }:
        yield _CONFIGURATION


def _find_of_database(registry: RegistryView | None, *, at: float) -> Findings:
    if registry is None or registry.size_bytes is None:
        yield _DATABASE
    elif registry.space_warning:
        # A compaction may free enough space.
        yield AlertCondition(
            subject=_DATABASE,
            kind=IncidentKind.ETCD_SPACE,
            since=at,
            reason=registry.space_warning,
            stage="full" if registry.has_alarm else "",
            has_grace_period=True,
        )


def _build_bad_deploy(reason: str, since: float, *, stage: str, is_delayed: bool) -> AlertCondition:
    return AlertCondition(
        subject=_CONFIGURATION,
        kind=IncidentKind.DEPLOY_FAILED,
        since=since,
        reason=reason,
        stage=stage,
        has_grace_period=is_delayed,
        is_per_host=True,
    )


def drop_duplicates(
    conditions: Iterable[AlertCondition | str], views: LatestClusterViews, *, own: str, at: float
) -> Findings:
    """Suppress the cluster-wide alert conditions that another host already reports.

    For a suppressed condition, only the name of its subject is yielded, which marks its state as uncertain. It is not
    counted as reported, because it may outlast that of the other host.
    """
    for each in conditions:
        if isinstance(each, str):
            yield each
        elif each.kind is IncidentKind.DEPLOY_FAILED:
            yield each.subject if each.number is not None and _failed_elsewhere(views, own) else each
        else:
            yield each.subject if _is_seen_earlier(each, views, own=own, at=at) else each


def _is_seen_earlier(condition: AlertCondition, views: LatestClusterViews, *, own: str, at: float) -> bool:
    return any(
        isinstance(other, AlertCondition)
        and other.subject == condition.subject
        and abs(other.since - condition.since) < SAME_INCIDENT_WINDOW_S
        for host in _list_earlier(own, views.hosts)
        if host.is_current and host.tree is not None
        for other in find_cluster_conditions(host.tree.registry, None, None, at=at)
    )


def _failed_elsewhere(views: LatestClusterViews, own: str) -> bool:
    """Return whether the files of this host's latest configuration have failed on a host that got them before."""
    mine = views.configuration
    if mine is None or not mine.digest:
        return False
    return any(
        other.digest == mine.digest
        and other.result in _FAILED_OUTCOMES
        and mine.at - SAME_INCIDENT_WINDOW_S < other.at
        and (other.at, name) < (mine.at, own)
        for name, host in views.joined_hosts.items()
        if host.tree is not None and (other := host.tree.change) is not None
    )


def find_lost_hosts(hosts: Mapping[str, HostView], known: frozenset[str], *, own: str, at: float) -> Findings:
    """The first host that is up reports a lost one, and the others stand by.

    `hosts` are in the order of the configuration. `known` are those that were up when this host last saw them.
    """
    reporters = _list_earlier(own, hosts)
    for name, host in hosts.items():
        if name in known and host.state in {HostConnectionState.LOST, HostConnectionState.AWAITED}:
            condition = AlertCondition(
                subject=format_host_subject(name),
                kind=IncidentKind.HOST_LOST,
                since=host.since,
                reason=f"{own} no longer gets an answer from it",
                host=name,
                has_grace_period=True,
            )
            yield _assign_reporters(condition, reporters)
        elif host.state == HostConnectionState.JOINED and at < host.since + RECOVERY_PERIOD_S:
            yield format_host_subject(name)


def find_faults(faults: Mapping[str, str], *, own: str, at: float) -> Iterator[AlertCondition]:
    for part in filter(faults.get, faults):
        yield AlertCondition(
            subject=HOST_PART_PREFIX + part,
            kind=IncidentKind.UNHEALTHY,
            since=at,
            reason=faults[part],
            host=own,
            has_grace_period=True,
            is_per_host=True,
        )


def find_other_releases(hosts: Mapping[str, HostView], *, own: str, at: float) -> Findings:
    """The first host that knows releases reports each host with another one."""
    trees = collect_current_trees(hosts.values())
    reporters = [host for host in _list_earlier(own, hosts) if host.tree is not None and host.tree.release]
    reasons = find_release_differences(trees)
    for name in hosts:
        subject = f"the check of the release on {name}"
        if name in reasons:
            condition = AlertCondition(
                subject=subject,
                kind=IncidentKind.DEPLOY_FAILED,
                since=at,
                reason=reasons[name],
                host=name,
                has_grace_period=True,
            )
            yield _assign_reporters(condition, reporters)
        elif name not in trees or is_on_trial(trees[name]):
            yield subject


def format_host_subject(name: str) -> str:
    return f"host {name}"


def update_expected(hosts: Mapping[str, HostView], before: frozenset[str]) -> frozenset[str]:
    """Return the hosts that should be up, because they have joined and have not left gracefully."""
    joined = {name for name, host in hosts.items() if host.state == HostConnectionState.JOINED}
    left = {
        name
        for name, host in hosts.items()
        if host.state == HostConnectionState.LOST and host.reason == HOST_LEFT_REASON
    }
    return frozenset(((before | joined) - left) & hosts.keys())
