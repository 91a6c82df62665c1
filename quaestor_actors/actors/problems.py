"""Judges what is wrong with a cluster. `status`, `doctor`, the page and the alerts all ask here."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from enum import Enum, auto

from quaestor_actors.actors.messages.view import ActorView, AgentView, CoordinationView, MemberView, TreeView
from quaestor_actors.actors.services import ServiceView
from quaestor_actors.core.balancing.service_health import Cause
from quaestor_actors.core.changes.request import ChangeOrigin
from quaestor_actors.core.states import CONFIG_OUTCOMES_DURING_TRIAL, ActorState, AgentPhase, DisplayState, MemberState
from quaestor_actors.util.data_classes import dataclass


class ProblemKind(Enum):
    UNKNOWN = auto()
    """Its supervisor or the prober does not answer."""
    BLOCKED = auto()
    """It waits for a dependency, or for something that the machine lacks."""
    LATE = auto()
    """It is on its way without having failed, and no member of its agent serves meanwhile."""
    DEGRADED = auto()
    EJECTED = auto()
    WITHHELD = auto()
    """It serves, but a balancer gives it no calls."""
    SERVICE = auto()
    """A service fails its callers."""
    FAILING = auto()
    """It has failed, and is tried again."""
    GIVEN_UP = auto()
    """It has failed, and is not tried again."""
    JOB_FAILED = auto()
    RECOVERED = auto()
    """It serves after several failures, but not for long enough yet."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Problem:
    """What is wrong with one member, agent, actor or service."""

    subject: str
    agent: str
    kind: ProblemKind
    since: float | None
    """In seconds since the epoch, if it is known."""
    reason: str
    member: MemberView | None = None
    cause: Cause | None = None
    """Only of a service."""

    @property
    def is_harmless(self) -> bool:
        """Whether it is worth knowing, but needs nobody: a one-off step that holds nobody back."""
        return self.member is not None and self.member.is_excused

    @property
    def is_mild(self) -> bool:
        """Whether it is a warning, and not an error."""
        is_passing = self.kind in {ProblemKind.LATE, ProblemKind.RECOVERED}
        return self.is_harmless or is_passing or self.cause is Cause.BAD_INPUT


def find_problems(
    members: Collection[MemberView], agents: Iterable[AgentView], actors: Iterable[ActorView] = ()
) -> Iterator[Problem]:
    """Yield the problems of one host. What a person has stopped or drained has none."""
    by_name = {each.agent: each for each in agents}
    serving = {each.agent for each in members if each.state == MemberState.SERVING}
    for one in members:
        agent = one.agent
        if found := _judge_member(one, by_name.get(agent), is_agent_serving=agent in serving):
            yield Problem(subject=one.member, agent=agent, kind=found[0], since=found[1], reason=found[2], member=one)
    silent = [name for name, each in by_name.items() if each.phase == AgentPhase.WAITING and not each.waits_for]
    reported = {each.agent for each in members} if silent else set()
    for name in silent:
        if name not in reported and not by_name[name].reason:
            reason = "its supervisor has not reported yet"
            yield Problem(subject=f"agent/{name}", agent=name, kind=ProblemKind.UNKNOWN, since=None, reason=reason)
    for actor in actors:
        # The members of a supervisor keep running, and the next one reports them.
        if actor.state in _KINDS_BY_ACTOR_STATE and not actor.name.startswith("agent/"):
            name, kind = actor.name.removeprefix("actor/"), _KINDS_BY_ACTOR_STATE[actor.state]
            yield Problem(subject=name, agent=name, kind=kind, since=actor.since, reason=actor.reason)


def find_service_problems(services: Iterable[ServiceView]) -> Iterator[Problem]:
    """Yield what the balancers have found by `core.balancing.service_health`."""
    for each in services:
        if each.trouble is not None:
            (cause, since, reason), agent = each.trouble, next(iter(each.agents), "")
            yield Problem(
                subject=each.service, agent=agent, kind=ProblemKind.SERVICE, since=since, reason=reason, cause=cause
            )


_KINDS_BY_ACTOR_STATE: dict[str, ProblemKind] = {
    ActorState.FAILED: ProblemKind.GIVEN_UP,
    ActorState.CRASHED: ProblemKind.FAILING,
    ActorState.BACKING_OFF: ProblemKind.FAILING,
}


def find_absent_members(
    floating: Iterable[str], present: Collection[str], hosts: Collection[str], coordination: CoordinationView | None
) -> dict[str, str]:
    """Return the floating members that run nowhere, each with the reason.

    `hosts` are those that answer, with this one, and `present` are their members.
    """
    reason, excepted = "no host that answers runs it", set() if coordination is None else set(coordination.withheld)
    if coordination is not None and coordination.trouble:
        reason += f"; {coordination.host} cannot use etcd: {coordination.trouble}"
    elif coordination is not None:
        # A host that this one does not hear runs its members for as long as it reaches etcd.
        excepted |= {each.member for each in coordination.places if each.claimed_by and each.claimed_by not in hosts}
    return {name: reason for name in floating if name not in present and name not in excepted}


def find_obstacle(one: MemberView, agent: AgentView | None) -> str:
    """Return the dependencies or the missing thing that a pending member waits for, or "" if it waits for its turn."""
    if one.state != MemberState.PENDING or agent is None:
        return ""
    if agent.waits_for:
        return f"waits for {', '.join(agent.waits_for)}"
    return agent.reason if one.reason.startswith(agent.reason) else ""


def is_withheld(one: MemberView, agent: AgentView | None) -> bool:
    """Return whether a member serves, and a balancer keeps from it the calls that it should get."""
    expects_calls = one.takes_grpc_calls or (agent is not None and agent.is_probed_by_grpc)
    return one.state == MemberState.SERVING and one.withheld_at is not None and expects_calls


def _judge_member(  # noqa: C901, PLR0911, PLR0912 - a table
    one: MemberView, agent: AgentView | None, *, is_agent_serving: bool
) -> tuple[ProblemKind, float, str] | None:
    since, cause = one.failing_since or one.since, one.last_failure or one.reason
    # Jobs and one-off steps are not meant to serve. Those who wait for a step have the problem.
    should_serve = one.job is None and not one.is_step
    match one.state:
        case DisplayState.UNKNOWN:
            return ProblemKind.UNKNOWN, since, one.reason
        case _ if one.job is not None and one.failed_at is not None:
            return ProblemKind.JOB_FAILED, one.failed_at, one.last_failure
        case _ if one.job is not None and one.job.waits_for:
            return ProblemKind.BLOCKED, since, f"waits for {', '.join(one.job.waits_for)}"
        case MemberState.STARTING | MemberState.SERVING if one.is_excused and not one.failures:
            return ProblemKind.LATE, since, f"has not completed yet: {one.check or one.reason}"
        case MemberState.PENDING if agent and (obstacle := find_obstacle(one, agent)):
            return (ProblemKind.BLOCKED, since, obstacle) if should_serve or not agent.waits_for else None
        case MemberState.DEGRADED:
            return ProblemKind.DEGRADED, since, one.reason
        case MemberState.FAILED:
            return ProblemKind.GIVEN_UP, one.since, one.reason
        case MemberState.STOPPED if one.last_failure and one.reason.startswith(one.last_failure):
            # Its rule is `restart: temporary`.
            return ProblemKind.GIVEN_UP, one.since, one.reason
        case MemberState.STOPPED | MemberState.DRAINED:
            return None
        case MemberState.SERVING if one.ejected_at is not None:
            return ProblemKind.EJECTED, one.ejected_at, one.ejection
        case MemberState.SERVING if is_withheld(one, agent):
            return ProblemKind.WITHHELD, one.withheld_at or since, one.withholding
        case MemberState.SERVING if not one.is_step:
            # If one restart has helped, the `!` after its state is enough.
            return (ProblemKind.RECOVERED, one.since, cause) if one.failures > 1 else None
        case _ if one.failures or one.state == MemberState.BACKING_OFF:
            return ProblemKind.FAILING, since, cause
    is_wanted = one.will_restart or one.state in {MemberState.PENDING, MemberState.STARTING}
    is_late = is_wanted and should_serve and not is_agent_serving and not one.is_spare
    return (ProblemKind.LATE, since, f"{one.state}: {one.check or one.reason}") if is_late else None


def find_last_failed_member(members: Iterable[MemberView]) -> MemberView | None:
    return max((one for one in members if one.failed_at), key=lambda one: one.failed_at or 0.0, default=None)


# Hosts that run another release than the cluster


def find_release_record(trees: Iterable[TreeView]) -> CoordinationView | None:
    """Return the latest report of a host that reads the releases from etcd now, if there is one."""
    views = (view for tree in trees if (view := tree.coordination) and view.release_number is not None)
    return max((view for view in views if not view.trouble), key=lambda view: view.release_number or 0, default=None)


def is_on_trial(tree: TreeView) -> bool:
    """Return whether a change or a canary is under way on a host."""
    change = tree.change
    return bool(change and change.former and change.result in CONFIG_OUTCOMES_DURING_TRIAL)


def find_release_differences(trees: Mapping[str, TreeView]) -> dict[str, str]:
    """Say for each host with another release, outside a deploy, what to do. Without etcd, most hosts are right."""
    record = find_release_record(trees.values())
    recorded = record.releases[-1:] if record else ()
    releases = {host: tree.release for host, tree in trees.items()}
    tried = {releases[host] for host, tree in trees.items() if is_on_trial(tree)}
    settled = {host: each for host, each in releases.items() if trees[host].configuration and each not in tried}
    wanted = max(recorded or settled.values(), key=list(settled.values()).count, default="")
    right = {host: trees[host] for host, each in settled.items() if each == wanted}
    whose = "the cluster" if recorded else ", ".join(right)
    others = {host: trees[host] for host in settled if host not in right}
    if record and record.deploy:
        remedy = f"wait for {record.deploy}"
    elif ahead := {host: tree for host, tree in others.items() if _is_ahead(tree, right.values(), record)}:
        latest = max(ahead, key=lambda host: change.at if (change := ahead[host].change) else 0)
        ahead = {host: tree for host, tree in ahead.items() if settled[host] == settled[latest]}
        remedy = f"{_advise(ahead)} to give its release to all"
        if not any(map(_has_rolled_back, ahead.values())):
            remedy += ", or `quaestor rollback --hosts all` to take it back"
    else:
        remedy = _advise(right)
    lacks = {host: tree.change.lack for host, tree in trees.items() if tree.change and tree.change.lack}
    return {
        host: f"{host} runs another release than {whose}: {each}, not {wanted}; {lacks.get(host, remedy)}"
        for host, each in settled.items()
        if each != wanted
    }


def _is_ahead(tree: TreeView, others: Iterable[TreeView], record: CoordinationView | None) -> bool:
    """Return whether a person has changed a host after the others, so that the others' release would undo that.

    It might also run an old migration on newer data.
    """
    is_behind = record and tree.coordination and tree.coordination.host in record.behind
    if (change := tree.change) is None or change.number == 1 or is_behind:
        return False
    if record and record.releases and not _has_rolled_back(tree):
        return bool(tree.release) and tree.release not in record.releases
    return all(each.change is None or each.change.at < change.at for each in others)


def _has_rolled_back(tree: TreeView) -> bool:
    return tree.change is not None and tree.change.how.startswith(ChangeOrigin.ROLLBACK)


def _advise(sources: Mapping[str, TreeView]) -> str:
    """Return how all hosts get the release of these. One to which they have gone back must run no migration."""
    host = max(sources, key=lambda name: bool(sources[name].release), default="")
    change = sources[host].change if host else None
    if change and change.former and (change.differs or _has_rolled_back(sources[host])):
        return f"run `quaestor rollback {change.former} --hosts all` on {host}"
    return f"run `quaestor apply --hosts all --carry` on {host or 'a host with the right one'}"
