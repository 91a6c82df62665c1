"""The present troubles of a cluster, from the views that its root sends: pure functions, and the last views."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field

from quaestor_actors.actors.messages.launcher import Changed
from quaestor_actors.actors.messages.loads import LoadsReply
from quaestor_actors.actors.messages.view import (
    UNKNOWN,
    ActorView,
    AgentView,
    ConfigurationView,
    HostView,
    MemberView,
    RegistryView,
    TreeView,
    add_errors,
    describe_error_rate,
)
from quaestor_actors.core.alerts.incidents import Trouble
from quaestor_actors.core.changes.history import Result
from quaestor_actors.core.hosts.membership import LEFT, HostState
from quaestor_actors.core.hosts.selector import on_host
from quaestor_actors.core.spec import IncidentKind

STEADY_S = 30.0
"""Something is well after so much time without trouble."""
TOGETHER_S = 600.0
"""Two hosts that report the same within this time report one incident."""
CONFIGURATION = "the changed configuration"
ETCD = "etcd"
DATABASE = "etcd's database"

Found = Iterator[Trouble | str]
"""Troubles, and subjects whose state is not known at the moment."""


@dataclass(slots=True, kw_only=True)
class LastViews:
    """The last views of one host's tree, and of the other hosts."""

    members: dict[str, MemberView] = field(default_factory=dict)
    agents: dict[str, AgentView] = field(default_factory=dict)
    actors: dict[str, ActorView] = field(default_factory=dict)
    registry: RegistryView | None = None
    configuration: ConfigurationView | None = None
    hosts: dict[str, HostView] = field(default_factory=dict)
    """In the order of the configuration; none: the cluster has one host."""
    ejected: dict[str, MemberView] = field(default_factory=dict)
    """The members that were ejected in the last answer of the balancers, with their errors."""
    last_ejected: dict[str, float] = field(default_factory=dict)
    """When those were last seen ejected that are not known to be well again, in seconds since the epoch."""

    def replace(self, tree: TreeView) -> None:
        """Take in a whole tree."""
        self.members = {each.member: each for each in tree.members}
        self.agents = {each.agent: each for each in tree.agents}
        self.actors = {each.name: each for each in tree.actors}
        self.registry, self.configuration = tree.registry, tree.change

    def apply(self, change: Changed) -> None:
        """Take in a change."""
        self.members.update({each.member: each for each in change.members})
        for name in change.gone:
            self.members.pop(name, None)
        self.agents.update({each.agent: each for each in change.agents})
        self.actors.update({each.name: each for each in change.actors})
        self.registry = change.registry or self.registry
        self.configuration = change.configuration or self.configuration
        # The first news of the hosts may come before the list of all.
        self.hosts.update({each.name: each for each in change.hosts if each.name in self.hosts})

    def take_loads(self, reply: LoadsReply, *, at: float) -> None:
        """Take in an answer of the balancers. A restarted one needs some calls before it ejects a member again."""
        members = add_errors(self.members.values(), reply.loads)
        self.ejected = {each.member: each for each in members if each.ejected_at is not None}
        earlier = self.last_ejected if reply.is_complete else dict.fromkeys(self.last_ejected, at)
        recent = {name: seen_at for name, seen_at in earlier.items() if at < seen_at + STEADY_S}
        self.last_ejected = recent | dict.fromkeys(self.ejected, at)


def of_tree(views: LastViews, *, host: str, at: float) -> Found:
    """Yield what is wrong with the members, agents and actors of a host.

    Args:
        views: the last ones.
        host: its name, if the cluster has several.
        at: the present time, in seconds since the epoch.
    """
    given_up = {name for name, agent in views.agents.items() if agent.phase == "gave_up"}
    for name in given_up:
        last = last_failed(one for one in views.members.values() if _agent_of(one) == name)
        yield Trouble(
            subject=on_host(name, host),
            kind=IncidentKind.GIVEN_UP,
            since=at if last is None else last.since,
            reason=views.agents[name].reason,
            agent=name,
            member="" if last is None else last.member,
        )
    for one in views.members.values():
        name = _agent_of(one)
        # One message tells it for all members of an agent.
        if name in given_up or (one.job is not None and one.job.awaits_record):
            yield on_host(one.member, host)
        elif one.job is not None and one.state != UNKNOWN:
            yield from _of_job(one, subject=on_host(one.member, host))
        elif one.state == "serving" and one.member in views.last_ejected:
            yield _of_ejection(views.ejected.get(one.member), subject=on_host(one.member, host))
        else:
            yield from _of_member(one, views.agents.get(name), subject=on_host(one.member, host), at=at)
    for actor in views.actors.values():
        yield from _of_actor(actor, host=host, at=at)


def last_failed(members: Iterable[MemberView]) -> MemberView | None:
    """Return the member whose process was the last one to fail; None: none has failed."""
    return max((one for one in members if one.failed_at), key=lambda one: one.failed_at or 0.0, default=None)


def _agent_of(one: MemberView) -> str:
    return one.member.rpartition("/")[0]


def _of_job(one: MemberView, *, subject: str) -> Found:
    """Yield the failure of a job, which lasts until a run succeeds."""
    if one.failed_at is not None:
        yield Trouble(
            subject=subject,
            kind=IncidentKind.JOB_FAILED,
            since=one.failed_at,
            reason=one.last_failure,
            agent=_agent_of(one),
            member=one.member,
        )


def _of_ejection(one: MemberView | None, *, subject: str) -> Trouble | str:
    """Return the trouble of an ejected member; None stands for one that was ejected a moment ago."""
    if one is None:
        return subject
    rate = "" if one.error_rate is None else f" with an error rate of {describe_error_rate(one.error_rate)}"
    return Trouble(
        subject=subject,
        kind=IncidentKind.UNHEALTHY,
        since=one.shown_since,
        reason=f"ejected{rate}: {one.ejection}",
        agent=_agent_of(one),
        is_delayed=True,
        member=one.member,
    )


def _of_member(one: MemberView, agent: AgentView | None, *, subject: str, at: float) -> Found:
    def trouble(kind: IncidentKind, since: float, reason: str) -> Trouble:
        is_delayed = kind is IncidentKind.UNHEALTHY
        return Trouble(
            subject=subject,
            kind=kind,
            since=since,
            reason=reason,
            agent=_agent_of(one),
            is_delayed=is_delayed,
            member=one.member,
        )

    match one.state:
        case "failed":
            yield trouble(IncidentKind.GIVEN_UP, one.since, one.reason)
        case "stopped" if one.last_failure and one.reason.startswith(one.last_failure):
            # Its rule is `restart: temporary`.
            yield trouble(IncidentKind.GIVEN_UP, one.since, one.reason)
        case "stopped" | "drained":
            return
        case "serving":
            if one.failures or at < one.since + STEADY_S:
                yield subject
        case "degraded" | "unknown":
            yield trouble(IncidentKind.UNHEALTHY, one.failing_since or one.since, one.reason)
        case "pending" if agent is not None and agent.phase == "waiting" and agent.reason and not agent.waits_for:
            # This machine lacks something that its start needs.
            yield trouble(IncidentKind.UNHEALTHY, one.failing_since or one.since, agent.reason)
        case _ if one.failures:
            yield trouble(IncidentKind.UNHEALTHY, one.failing_since or one.since, one.last_failure or one.reason)
        case _:
            yield subject


def _of_actor(actor: ActorView, *, host: str, at: float) -> Found:
    if actor.name.startswith("agent/"):
        # Its members go on, and their next supervisor reports them.
        return
    name = actor.name.removeprefix("actor/")
    subject = on_host(name, host)
    match actor.state:
        case "failed" | "crashed" | "backing_off":
            is_delayed = actor.state != "failed"
            yield Trouble(
                subject=subject,
                kind=IncidentKind.UNHEALTHY if is_delayed else IncidentKind.GIVEN_UP,
                since=actor.since,
                reason=actor.reason,
                agent=name,
                is_delayed=is_delayed,
            )
        case "running" if at >= actor.since + STEADY_S:
            return
        case "stopped" | "done":
            return
        case _:
            yield subject


def of_cluster(
    registry: RegistryView | None,
    configuration: ConfigurationView | None,
    refusal: tuple[str, float] | None,
    *,
    at: float,
) -> Found:
    """Yield what several hosts may report at the same time.

    Args:
        registry: the connection to the store.
        configuration: the last one.
        refusal: why the files are refused, and since when; None: they are not.
        at: the present time, in seconds since the epoch.
    """
    match registry:
        case RegistryView(state="degraded" | "fallback"):
            reason = f"{registry.store}: {registry.reason}"
            yield Trouble(
                subject=ETCD, kind=IncidentKind.ETCD_AWAY, since=registry.since, reason=reason, is_delayed=True
            )
        case RegistryView(state="following") if at >= registry.since + STEADY_S:
            pass
        case _:
            yield ETCD
    yield from _of_space(registry, at=at)
    failed = configuration is not None and configuration.result in {Result.ROLLED_BACK, Result.PAUSED}
    if refusal is not None:
        reason, since = refusal
        # A person who is writing corrects it soon.
        yield _of_configuration(reason, since, stage=reason, is_delayed=True)
    elif configuration is not None and failed:
        reason = configuration.differs or configuration.reason
        yield _of_configuration(reason, configuration.at, stage=str(configuration.number), is_delayed=False)
    elif configuration is not None and configuration.result in {Result.TRIAL, Result.CANARY}:
        yield CONFIGURATION


def _of_space(registry: RegistryView | None, *, at: float) -> Found:
    if registry is None or registry.size_bytes is None:
        yield DATABASE
    elif registry.space_warning:
        # A compaction may end it.
        yield Trouble(
            subject=DATABASE,
            kind=IncidentKind.ETCD_SPACE,
            since=at,
            reason=registry.space_warning,
            stage="full" if registry.has_alarm else "",
            is_delayed=True,
        )


def _of_configuration(reason: str, since: float, *, stage: str, is_delayed: bool) -> Trouble:
    return Trouble(
        subject=CONFIGURATION,
        kind=IncidentKind.DEPLOY_FAILED,
        since=since,
        reason=reason,
        stage=stage,
        is_delayed=is_delayed,
    )


def without_repeated(found: Iterable[Trouble | str], views: LastViews, *, own: str, at: float) -> Found:
    """Yield what is wrong with the cluster, without what a host reports that comes first in the configuration."""
    elsewhere = [
        trouble
        for tree in _trees_before(own, views.hosts)
        for trouble in of_cluster(tree.registry, tree.change, None, at=at)
        if isinstance(trouble, Trouble)
    ]
    for each in found:
        is_repeated = isinstance(each, Trouble) and any(
            each.subject == other.subject and abs(each.since - other.since) < TOGETHER_S for other in elsewhere
        )
        yield each.subject if isinstance(each, Trouble) and is_repeated else each


def _trees_before(own: str, hosts: Mapping[str, HostView]) -> Iterator[TreeView]:
    """Yield the trees of the hosts that are there, and come first in the configuration."""
    for name, host in hosts.items():
        if name == own:
            return
        if host.state == HostState.JOINED and host.is_current and host.tree is not None:
            yield host.tree


def of_hosts(hosts: Mapping[str, HostView], known: frozenset[str], *, own: str, at: float) -> Found:
    """Yield which hosts are lost, if this host is the one that reports it: the first one that is there.

    Args:
        hosts: in the order of the configuration.
        known: those that were there when this host last saw them.
        own: the name of this host.
        at: the present time, in seconds since the epoch.
    """
    there = (name for name, host in hosts.items() if host.state in {HostState.HERE, HostState.JOINED})
    is_first = next(there, own) == own
    for name, host in hosts.items():
        is_lost = name in known and host.state in {HostState.LOST, HostState.AWAITED}
        if is_lost and is_first:
            yield Trouble(
                subject=f"host {name}",
                kind=IncidentKind.HOST_LOST,
                since=host.since,
                reason=f"{own} does not hear it any more",
                is_delayed=True,
            )
        elif is_lost or (host.state == HostState.JOINED and at < host.since + STEADY_S):
            yield f"host {name}"


def known_hosts(hosts: Mapping[str, HostView], before: frozenset[str]) -> frozenset[str]:
    """Return the hosts that should be there: all that were, and have not left in order."""
    joined = {name for name, host in hosts.items() if host.state == HostState.JOINED}
    left = {name for name, host in hosts.items() if host.state == HostState.LOST and host.reason == LEFT}
    return frozenset(((before | joined) - left) & hosts.keys())
