"""The state of an agent, and the events that change it. `supervision.py` decides with them."""

from __future__ import annotations

from collections.abc import Container, Iterator, Mapping
from dataclasses import field
from itertools import chain
from typing import Annotated

from quaestor_actors.core.agent.failing_calls import CallMonitor, CallPoll
from quaestor_actors.core.agent.member_map import MemberMap, MemberPredicate, index_members
from quaestor_actors.core.agent.trial import Trial, TrialStage
from quaestor_actors.core.member.state import (
    HEALTHY_STATES,
    TERMINAL_STATES,
    Member,
    MemberEvent,
    RetryRequested,
    to_member_id,
)
from quaestor_actors.core.pool_question import PoolAnswer
from quaestor_actors.core.states import AgentPhase, MemberState
from quaestor_actors.util.data_classes import dataclass
from quaestor_actors.util.drafts import draftable
from quaestor_actors.util.records import INLINE, NOT_STORED, Key

ACTIVE_PHASES = frozenset({AgentPhase.WAITING, AgentPhase.RUNNING})
MANUAL_RESTART_REASON = "restarted by hand, one after the other"
_HAS_SERVED_STATES = HEALTHY_STATES | {MemberState.DEGRADED, MemberState.DRAINING}


@dataclass(frozen=True, slots=True, kw_only=True)
class Dependencies:
    """What the root knows about the agents that one agent needs, and that need it. A change of it is an event."""

    are_met: bool = True
    """The conditions of `dependsOn` have been met once, so the members may start."""
    away: Annotated[tuple[str, ...], Key("dependencies_away")] = ()
    """The dependencies that do not serve now, and for each dependency the nearest such agent that it needs itself."""
    is_awaited: bool = False
    """Another agent cannot start until this one has completed."""
    is_suspected: bool = False
    """An agent that needs this one, directly or not, is failing."""
    unmet: tuple[str, ...] = ()
    """Of a job: the conditions that do not hold now, such as `Db (serving)`."""


@dataclass(frozen=True, slots=True)
class Objection:
    """The balancers withhold a new process."""

    incarnation: int
    since: float
    reason: str
    """Empty until that has lasted long enough to show it to users."""


@draftable
class Rollout:
    """An agent's current or last rolling restart. `replacing.py` chooses whose turn it is. The methods change a draft.

    If a new process fails before it serves, the restart is aborted: the other members would fail in the same way.
    """

    reason: str = MANUAL_RESTART_REASON
    left: tuple[str, ...] = ()
    under_way: Mapping[str, int] = field(default_factory=dict)
    """Each with its incarnation before the restart."""
    abort_reason: Annotated[str, Key("aborted")] = ""
    number: int = 0
    """Counts the agent's rolling restarts."""

    @property
    def is_active(self) -> bool:
        return bool(self.left or self.under_way)

    def begin(self, names: list[str], reason: str) -> None:
        self.left, self.under_way = tuple(names), {}
        self.reason, self.abort_reason = reason, ""
        self.number += 1

    def skip(self, names: Container[str]) -> None:
        self.left = tuple(name for name in self.left if name not in names)

    def take(self, names: list[str], members: Mapping[str, Member]) -> None:
        if names:
            self.skip(names)
            self.under_way = {**self.under_way, **{name: members[name].incarnation for name in names}}

    def put_back(self, name: str) -> None:
        self.left = (name, *self.left)
        self.under_way = {other: before for other, before in self.under_way.items() if other != name}

    def drop_finished(self, members: Mapping[str, Member], unoffered: Container[str]) -> None:
        """A member is finished when its new process is offered, or it has completed, was stopped or was removed."""
        if not self.is_active:
            return
        self.left = tuple(name for name in self.left if name in members and members[name].configured)
        under_way = {}
        for name, before in self.under_way.items():
            member = members.get(name)
            if member is None or (member.incarnation == before and not member.should_run):
                continue
            awaits_offer = member.state in HEALTHY_STATES and name in unoffered
            if member.incarnation == before or member.state is MemberState.STARTING or awaits_offer:
                under_way[name] = before
            elif member.state not in _HAS_SERVED_STATES and not member.completed:
                self.abort(f"{name} did not serve after its restart: {member.reason}")
                return
        self.under_way = under_way

    def abort(self, reason: str) -> None:
        spared = f"{', '.join(self.left)} not restarted" if self.left else "it was the last one"
        self.left, self.under_way = (), {}
        self.reason, self.abort_reason = MANUAL_RESTART_REASON, f"{reason}; {spared}"


@draftable
class AgentState:
    members: Annotated[Mapping[str, Member], NOT_STORED] = field(default_factory=MemberMap)
    """In the order of the configuration. The state file has a line for each, and for each successor."""
    configured: Annotated[Mapping[str, str], NOT_STORED] = field(default_factory=dict)
    """The members that have to run now, each with the fingerprint of its `LaunchSpec`."""
    phase: AgentPhase = AgentPhase.WAITING
    reason: str = ""
    can_start_members: Annotated[bool, NOT_STORED] = True
    dependencies: Annotated[Dependencies, INLINE] = field(default_factory=Dependencies)
    retired: Mapping[str, int] = field(default_factory=dict)
    """The last incarnation of each removed member or successor. The next process continues from that number."""
    restart_times: Annotated[tuple[float, ...], Key("restarts")] = ()
    """Those that count towards the intensity."""
    held: frozenset[str] = frozenset()
    """The members that restart together. None starts until all have ended, and the backoff is over."""

    # Replacements
    rollout: Rollout = field(default_factory=Rollout)
    successors: Annotated[Mapping[str, Member], NOT_STORED] = field(default_factory=dict)
    """A member's second process: the successor until that takes over, and then the old process until it ends.

    The key is `Worker/2`, and the `member_id` is `Worker/2+`.
    """
    trial: Trial = field(default_factory=Trial)
    ports: Annotated[Mapping[str, int], NOT_STORED] = field(default_factory=dict)
    """Only the fixed ones."""
    previous_ports: Annotated[Mapping[str, int], NOT_STORED] = field(default_factory=dict)
    """Those of the last good configuration, during a trial."""
    unoffered: Annotated[frozenset[str], Key("unconfirmed")] = frozenset()
    """The replaced members whose new process the balancers have not confirmed yet."""
    offer_questions: Annotated[tuple[str, ...], NOT_STORED] = ()
    """The processes about which the supervisor must ask the balancers now."""
    objections: Annotated[Mapping[str, Objection], NOT_STORED] = field(default_factory=dict)
    calls: Annotated[CallMonitor, INLINE] = field(default_factory=CallMonitor)
    trial_remarks: Annotated[tuple[int, tuple[str, ...]], NOT_STORED] = 0, ()
    """The number of the last change with a trial, and what its calls have shown. They outlast the commit."""
    must_stop_first: Annotated[bool, NOT_STORED] = False
    """Members get no successors, because one has needed the port, the socket or the memory of the old process."""
    settles_at: Annotated[float | None, NOT_STORED] = None
    """When a new process will have served for the settle time, or a one-off step has run or waited for too long."""
    delay_ends_at: Annotated[float | None, NOT_STORED] = None
    """When the next member will have served for the rollout's delay."""

    # A one-off step
    has_completed: bool = False
    """All members have completed once since the cluster's start."""
    successful_runs: Annotated[frozenset[str], NOT_STORED] = frozenset()
    """By `one_off.identify_run`. They outlive a boot."""
    without_secrets: Annotated[Mapping[str, str], NOT_STORED] = field(default_factory=dict)
    """What each fingerprint would be without the values from `envFile`."""
    has_time_limit: bool = False
    """The current run has held up a change."""

    is_supervised: Annotated[bool, Key("kept")] = False
    """A supervisor that stops with its cluster clears this. So if a state file has it, the last one was killed."""

    @property
    def all_processes(self) -> list[Member]:
        return [*self.members.values(), *self.successors.values()]

    def select_processes(self, predicate: MemberPredicate) -> Iterator[Member]:
        """Filter `all_processes`, without visiting unchanged members again."""
        return chain(index_members(self.members).select(predicate), [*filter(predicate, self.successors.values())])

    def find_process(self, member_id: str) -> Member | None:
        return self.members.get(member_id) or self.successors.get(to_member_id(member_id))

    def shares_port(self, process: Member) -> bool:
        """Return whether the other process of the same member listens on its port."""
        name = to_member_id(process.member_id)
        both = filter(None, (self.members.get(name), self.successors.get(name)))
        return process.port is not None and process.port in {x.port for x in both if x.process != process.process}

    @property
    def next_deadline(self) -> float | None:
        times = [self.settles_at, self.delay_ends_at, index_members(self.members).find_next_deadline()]
        times += [each.deadline for each in self.successors.values()]
        return min((at for at in times if at is not None), default=None)

    @property
    def is_at_rest(self) -> bool:
        """No member has a process, or backs off."""
        return not any(self.select_processes(_is_active))


def _is_active(member: Member) -> bool:
    return member.state not in TERMINAL_STATES and member.state is not MemberState.PENDING


@dataclass(frozen=True, slots=True)
class ToMember:
    """An event for the state machine of one member, or of its successor."""

    member_id: str
    event: MemberEvent


@dataclass(frozen=True, slots=True, kw_only=True)
class AgentStartRequested:
    can_start_members: bool = True
    """If not, they wait for `MemberStartsAllowed`."""
    is_fresh_launch: bool = True
    """The cluster was just launched, so members that were stopped or given up start again.

    But if the last supervisor was killed, those that an operator has stopped or drained stay so.
    """


@dataclass(frozen=True, slots=True)
class MemberStartsAllowed:
    """The agent's dependencies and prerequisites are met."""


@dataclass(frozen=True, slots=True)
class MemberStartsBlocked:
    """Members that run keep running, and are not replaced."""

    reason: str


@dataclass(frozen=True, slots=True, kw_only=True)
class AgentStopRequested:
    reason: str
    force: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class AgentRestartRequested:
    """From the root: another agent restarts, or this one has given up and gets another try."""

    reason: str


@dataclass(frozen=True, slots=True, kw_only=True)
class MovedMemberState:
    """What a floating member keeps when a command moves it to another host. The texts are reasons, or empty."""

    stopped: str = ""
    completed: bool = False
    drained: str = ""


@dataclass(frozen=True, slots=True)
class AgentSpecChanged:
    """New settings may add, replace or remove members. `Trial` and `AgentState` explain the fields that they share."""

    configured: Mapping[str, str]
    added_reason: str = "added to the configuration"
    first_reason: str = "cluster start"
    """Stands for `added_reason` if the agent has no members yet, and no change has added the new ones."""
    removed_reason: str = "no longer configured"
    change_number: int = 0
    last_good: Mapping[str, str] | None = None
    stage: TrialStage = TrialStage.REPLACE
    released: frozenset[str] = frozenset()
    stop_reason: str = ""
    ports: Mapping[str, int] = field(default_factory=dict)
    previous_ports: Mapping[str, int] = field(default_factory=dict)
    max_members: int | None = None
    has_new_health_check: bool = False
    is_rollback: bool = False
    must_rest: bool = False
    without_secrets: Mapping[str, str] = field(default_factory=dict)
    moved_states: Mapping[str, MovedMemberState] = field(default_factory=dict)

    @property
    def trial(self) -> Trial:
        """Before any member has changed."""
        return Trial(
            change_number=self.change_number,
            new=self.configured,
            last_good=self.last_good,
            stage=self.stage,
            released=self.released,
            stop_reason=self.stop_reason,
            max_members=self.max_members,
            has_new_health_check=self.has_new_health_check,
            is_rollback=self.is_rollback,
            must_rest=self.must_rest,
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class RestartMember:
    """An operator restarts a member, or starts it if it has no process."""

    member_id: str
    reason: str


@dataclass(frozen=True, slots=True, kw_only=True)
class RollingRestartRequested:
    """Replaces an earlier rolling restart."""

    members: tuple[str, ...]
    reason: str = MANUAL_RESTART_REASON


@dataclass(frozen=True, slots=True, kw_only=True)
class JobRunDue:
    """Nothing else starts the member of a job."""

    reason: str


@dataclass(frozen=True, slots=True)
class OffersAnswered:
    objections: Mapping[tuple[str, int], str]
    """By id and incarnation. Empty for a process that clients find wherever they find those that it replaces."""


@dataclass(frozen=True, slots=True)
class CallsCounted:
    change_number: int
    poll: CallPoll


@dataclass(frozen=True, slots=True)
class PoolsAnswered:
    addresses: Mapping[tuple[str, int], str]
    """Of the processes in the question, by id and incarnation."""
    draining: frozenset[tuple[str, int]]
    """Those that waited for the end of their calls then."""
    answers: tuple[PoolAnswer, ...]
    """One for each balancer and service."""
    crashed: Mapping[tuple[str, float], str] = field(default_factory=dict)
    """The addresses of the processes that had just died, by id and the time of their end."""


@dataclass(frozen=True, slots=True)
class DeadlineCheckDue:
    """`AgentState.next_deadline` may have come."""


_AgentRequest = AgentStartRequested | AgentStopRequested | AgentRestartRequested | RetryRequested | AgentSpecChanged
_Permission = MemberStartsAllowed | MemberStartsBlocked | Dependencies | JobRunDue
_Observation = OffersAnswered | CallsCounted | PoolsAnswered | DeadlineCheckDue
Event = ToMember | RestartMember | RollingRestartRequested | _AgentRequest | _Permission | _Observation
