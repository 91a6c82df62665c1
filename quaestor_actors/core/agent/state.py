"""The state of an agent, and the events that change it; `core.agent.group` decides with them."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import field
from itertools import chain
from types import MappingProxyType
from typing import Annotated

from quaestor_actors.core.agent.failing_calls import CallCountSnapshot, CallMonitorState
from quaestor_actors.core.agent.member_map import MemberMap, MemberPredicate, index_members
from quaestor_actors.core.agent.offers import BalancerOfferAnswer, PendingOffers
from quaestor_actors.core.agent.rolling import MANUAL_RESTART_REASON, Rollout
from quaestor_actors.core.agent.trial import Trial, TrialStage
from quaestor_actors.core.member.state import MemberEvent, RetryRequested, SupervisedMember, strip_successor_suffix
from quaestor_actors.core.states import AgentPhase
from quaestor_actors.util.data_classes import dataclass
from quaestor_actors.util.records import INLINE, NOT_STORED, Key


@dataclass(frozen=True, slots=True, kw_only=True)
class Dependencies:
    """What the root knows about the agents that one agent needs, and that need it. A change of it is an event."""

    are_met: bool = True
    """Whether the conditions of `dependsOn` have been met once, so that the members may start."""
    away: Annotated[tuple[str, ...], Key("dependencies_away")] = ()
    """The dependencies that do not serve now, and for each dependency the nearest such agent that it needs itself."""
    is_awaited: bool = False
    """Whether another agent cannot start until this one has completed."""
    is_suspected: bool = False
    """Whether an agent that needs this one, directly or not, is failing."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AgentState:
    """The state of an agent and of all its members.

    The members are kept by id, in the order of the specification.
    """

    members: Annotated[Mapping[str, SupervisedMember], NOT_STORED] = field(default_factory=MemberMap)
    configured_fingerprints: Annotated[Mapping[str, str], NOT_STORED] = field(
        default_factory=lambda: MappingProxyType({})
    )
    """The configured members, each with the fingerprint of its `LaunchSpec`."""
    phase: AgentPhase = AgentPhase.WAITING
    reason: str = ""
    """A readable explanation of why the agent is in its current phase."""
    can_start_members: Annotated[bool, NOT_STORED] = True
    """Whether members may start: the agent's dependencies have been met since its start."""
    dependencies: Annotated[Dependencies, INLINE] = field(default_factory=Dependencies)
    retired_incarnations: Annotated[Mapping[str, int], Key("retired")] = field(
        default_factory=lambda: MappingProxyType({})
    )
    """The last incarnation of each removed member. A member that comes back continues from that number."""
    restart_times: Annotated[tuple[float, ...], Key("restarts")] = ()
    """The times of recent restarts."""
    held_members: Annotated[frozenset[str], Key("held")] = frozenset()
    """The members that are held back because the restart strategy restarts them together.

    None of them starts again until all of them have ended and the backoff is over.
    """
    rollout: Rollout = field(default_factory=Rollout)
    """The last rolling restart."""
    successors: Annotated[Mapping[str, SupervisedMember], NOT_STORED] = field(
        default_factory=lambda: MappingProxyType({})
    )
    """The second process of each member that is being replaced, by member id.

    It is the successor until that replaces the old process, and then the old process until that ends. Its `member_id`
    comes from `core.member.state.to_successor_id`.
    """
    trial: Trial = field(default_factory=Trial)
    """The trial of the last change to the agent's specification."""
    ports: Annotated[Mapping[str, int], NOT_STORED] = field(default_factory=lambda: MappingProxyType({}))
    """The fixed port of each member in the newest specification."""
    previous_ports: Annotated[Mapping[str, int], NOT_STORED] = field(default_factory=lambda: MappingProxyType({}))
    """The fixed port of each member in the last good specification, during a trial."""
    pending_balancer_offers: Annotated[PendingOffers, INLINE] = field(default_factory=PendingOffers)
    """The new processes that the balancers do not offer yet."""
    error_rate_monitor: Annotated[CallMonitorState, INLINE] = field(default_factory=CallMonitorState)
    """The results of the calls to the old and the new version during the last change."""
    must_stop_old_processes_first: Annotated[bool, NOT_STORED] = False
    """Whether old processes must end before new ones start, because they hold a port that those need."""
    has_completed: bool = False
    """Whether all members of a one-off step have completed once since the cluster's start."""
    successful_runs: Annotated[frozenset[str], NOT_STORED] = frozenset()
    """The runs of a one-off step that have ever succeeded, by `one_off.identify_run`. They outlive a boot."""
    fingerprints_without_secrets: Annotated[Mapping[str, str], NOT_STORED] = field(
        default_factory=lambda: MappingProxyType({})
    )
    """For each fingerprint of a one-off step, what it would be without the values from `envFile`."""
    has_run_blocked_config_change: Annotated[bool, Key("has_time_limit")] = False
    """Whether the current run of a one-off step has blocked a configuration change."""
    settles_at: Annotated[float | None, NOT_STORED] = None
    """The time at which a new process will have served for the settle time, or None if none is awaited."""
    rollout_delay_ends_at: Annotated[float | None, NOT_STORED] = None
    """The next time at which a member will have served for the rollout's delay, or None if all have."""
    is_supervised: Annotated[bool, Key("kept")] = False
    """Whether a supervisor is managing these members.

    A supervisor that stops normally with its cluster clears this flag. So if a state file has it set, the last
    supervisor was killed.
    """

    @property
    def all_processes(self) -> list[SupervisedMember]:
        """The processes of all members, including the second process of those being replaced."""
        return [*self.members.values(), *self.successors.values()]

    def select_processes(self, predicate: MemberPredicate) -> Iterator[SupervisedMember]:
        """Iterate over those of `all_processes` that pass a test, without visiting unchanged members again."""
        return chain(index_members(self.members).select(predicate), filter(predicate, self.successors.values()))

    def is_port_shared_within_member(self, process: SupervisedMember) -> bool:
        """Return whether another process of the same member listens on the port of `process`."""
        name = strip_successor_suffix(process.member_id)
        return process.port is not None and any(
            each is not None and each.process != process.process and each.port == process.port
            for each in (self.members.get(name), self.successors.get(name))
        )

    def find_process(self, member_id: str) -> SupervisedMember | None:
        """Return the member or the successor with this id, or None if there is none."""
        return self.members.get(member_id) or self.successors.get(strip_successor_suffix(member_id))


@dataclass(frozen=True, slots=True, kw_only=True)
class AgentStartRequested:
    """The event that tells an agent to start all its members."""

    can_start_members: bool = True
    """Whether members may start at once; if not, they wait for `MemberStartsAllowed`."""
    is_fresh_launch: bool = True
    """Whether the cluster was just launched, so that members that were stopped or given up start again.

    There is one exception: if the last supervisor was killed, members that an operator stopped or drained stay so.
    """


@dataclass(frozen=True, slots=True)
class MemberStartsAllowed:
    """The event that an agent's dependencies are met, so its members may start."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberStartsBlocked:
    """The event that no member of an agent may start for now.

    Members that already run keep running, and are not replaced.
    """

    reason: str


@dataclass(frozen=True, slots=True, kw_only=True)
class AgentStopRequested:
    """The event that tells an agent to stop, with all its members."""

    reason: str
    force: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class AgentRestartRequested:
    """Restart the whole agent, because another agent restarts, or because it gave up and gets another try.

    The root sends this to the agent's supervisor.
    """

    reason: str


@dataclass(frozen=True, slots=True, kw_only=True)
class MovedMemberState:
    """What a floating member keeps when a command moves it to another host."""

    stopped: str = ""
    """The reason why it is stopped, or "" if it is to run."""
    completed: bool = False
    drained: str = ""
    """The reason why an operator has drained it, or "" if none has."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AgentSpecChanged:
    """The event that an agent has a new specification, which may add, replace or remove members."""

    configured_fingerprints: Mapping[str, str]
    """The fingerprint of each member's `LaunchSpec`, for all members of the agent."""
    reason_for_added_members: str = "added to the configuration"
    """The reason that is reported for new members."""
    reason_for_first_members: str = "cluster start"
    """The reason that is reported instead if the agent has no members yet, and no change has added the new ones."""
    reason_for_removed_members: str = "no longer configured"
    """The reason that is reported for members that stop."""
    change_number: int = 0
    """The number of the change that brings the specification, or 0 if it applies without a trial."""
    last_good_fingerprints: Mapping[str, str] | None = None
    """The fingerprint of each member in the last good configuration, or None if there is no trial.

    The mapping is empty for a new agent.
    """
    stage: TrialStage = TrialStage.REPLACE
    members_stopped_for_conflict: frozenset[str] = frozenset()
    """The members that had to stop early, because other members need their ports or their data."""
    change_stop_reason: str = ""
    """The reason why the configuration change has stopped, or "" if it has not."""
    ports: Mapping[str, int] = field(default_factory=lambda: MappingProxyType({}))
    """The fixed port of each member."""
    previous_ports: Mapping[str, int] = field(default_factory=lambda: MappingProxyType({}))
    """The fixed port of each member in the last good specification."""
    max_members: int | None = None
    """The maximum number of members that get the new specification, or None for all members."""
    has_new_health_check: bool = False
    """Whether the new specification changes the members' health check."""
    is_rollback: bool = False
    fingerprints_without_secrets: Mapping[str, str] = field(default_factory=lambda: MappingProxyType({}))
    moved_states: Mapping[str, MovedMemberState] = field(default_factory=lambda: MappingProxyType({}))
    """The states in which floating members come from other hosts."""

    @property
    def trial(self) -> Trial:
        """A new `Trial` built from this event's fields, in which no member has been changed yet."""
        return Trial(
            change_number=self.change_number,
            new_fingerprints=self.configured_fingerprints,
            last_good_fingerprints=self.last_good_fingerprints,
            stage=self.stage,
            members_stopped_for_conflict=self.members_stopped_for_conflict,
            change_stop_reason=self.change_stop_reason,
            max_members=self.max_members,
            has_new_health_check=self.has_new_health_check,
            is_rollback=self.is_rollback,
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberEventReported:
    """The event that something was observed about one member's process."""

    member_id: str
    fact: MemberEvent


@dataclass(frozen=True, slots=True, kw_only=True)
class RestartMember:
    """An operator restarts a member, or starts it if it has no process."""

    member_id: str
    reason: str


@dataclass(frozen=True, slots=True, kw_only=True)
class RollingRestartRequested:
    """An operator's request to restart members one after the other.

    It replaces an earlier rolling restart.
    """

    members: tuple[str, ...]
    reason: str = MANUAL_RESTART_REASON


@dataclass(frozen=True, slots=True, kw_only=True)
class JobRunDue:
    """The event that a job's next run is due.

    Nothing else starts the member of a job.
    """

    reason: str


@dataclass(frozen=True, slots=True, kw_only=True)
class OfferAnswersReceived:
    """The event that the balancers have reported whether they offer an agent's new processes.

    The processes are those of `PendingOffers.process_ids_for_balancer_query`.
    """

    answers: tuple[BalancerOfferAnswer, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class CallCountsReceived:
    """The event that the balancers have reported their counts of call results."""

    change_number: int
    """The number of the change for which the call counts were requested."""
    call_counts: CallCountSnapshot


@dataclass(frozen=True, slots=True)
class DeadlineCheckDue:
    """The event that it is time to check the members for expired deadlines."""


Event = (
    AgentStartRequested
    | MemberStartsAllowed
    | MemberStartsBlocked
    | Dependencies
    | RetryRequested
    | AgentStopRequested
    | AgentRestartRequested
    | AgentSpecChanged
    | MemberEventReported
    | RestartMember
    | RollingRestartRequested
    | JobRunDue
    | OfferAnswersReceived
    | CallCountsReceived
    | DeadlineCheckDue
)
