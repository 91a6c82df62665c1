"""The state of an agent, and the events that change it; `core.agent.group` decides with them."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from types import MappingProxyType

from quaestor_actors.core.agent.failing_calls import Look, Watch
from quaestor_actors.core.agent.offers import Answer, Offers
from quaestor_actors.core.agent.rolling import BY_HAND, Rollout
from quaestor_actors.core.agent.trial import Stage, Trial
from quaestor_actors.core.member.state import Fact, Member, own_name


class Phase(StrEnum):
    """Where an agent is in its life."""

    WAITING = "waiting"
    """Until its dependencies are met; members that run already go on."""
    RUNNING = "running"
    STOPPING = "stopping"
    GAVE_UP = "gave_up"
    DONE = "done"


@dataclass(frozen=True, slots=True, kw_only=True)
class Group:
    """All members of an agent, by id, in the order of the specification."""

    members: Mapping[str, Member] = field(default_factory=lambda: MappingProxyType({}))
    configured: Mapping[str, str] = field(default_factory=lambda: MappingProxyType({}))
    """The configured members, each with the fingerprint of its `LaunchSpec`."""
    phase: Phase = Phase.WAITING
    reason: str = ""
    """Why the agent is in this phase, for people."""
    gate_open: bool = True
    """Whether members may start: the agent's dependencies have been met since its start."""
    retired: Mapping[str, int] = field(default_factory=lambda: MappingProxyType({}))
    """The last incarnations of forgotten members; a member that comes back counts on from there."""
    restarts: tuple[float, ...] = ()
    """The times of recent restarts."""
    held: frozenset[str] = frozenset()
    """Members that restart together: none of them starts before all have ended and the back-off is over."""
    rollout: Rollout = field(default_factory=Rollout)
    """The last rolling restart."""
    beside: Mapping[str, Member] = field(default_factory=lambda: MappingProxyType({}))
    """The second processes of members, by the member: a successor until it takes over, then the former process until it
    ends. Their `member_id` is that of `core.member.state.beside`."""
    trial: Trial = field(default_factory=Trial)
    """The last change of the specification."""
    ports: Mapping[str, int] = field(default_factory=lambda: MappingProxyType({}))
    """The fixed port of each member in the newest specification."""
    former_ports: Mapping[str, int] = field(default_factory=lambda: MappingProxyType({}))
    """The same in the last good one, during a trial."""
    offers: Offers = field(default_factory=Offers)
    """The new processes that the balancers have still to offer."""
    calls: Watch = field(default_factory=Watch)
    """How the calls of both versions have ended during the last change."""
    ends_first: bool = False
    """Whether members end before their successors start, because a port is not free until then."""
    has_completed: bool = False
    """All members of a one-off step have completed once since the cluster's start."""
    has_time_limit: bool = False
    """The current run of a one-off step has held up a change."""
    settles_at: float | None = None
    """When the trial has to be judged again; None: only events change anything."""
    is_kept: bool = False
    """A supervisor keeps these members. If a state file says so, that supervisor was killed, and did not stop in order
    with its cluster."""

    @property
    def everyone(self) -> list[Member]:
        """Every member, and every second process."""
        return [*self.members.values(), *self.beside.values()]

    def find(self, member_id: str) -> Member | None:
        """Return a member or a second process by its name."""
        return self.members.get(member_id) or self.beside.get(own_name(member_id))


@dataclass(frozen=True, slots=True, kw_only=True)
class StartAll:
    """Start the agent."""

    gate_open: bool = True
    """False: its members wait until `GateOpened`."""
    fresh: bool = True
    """The cluster was launched just now: members that were stopped or given up start again. There is one exception: if
    the last supervisor was killed, members that an operator stopped or drained stay so."""


@dataclass(frozen=True, slots=True)
class GateOpened:
    """The dependencies of the agent are met."""


@dataclass(frozen=True, slots=True, kw_only=True)
class GateClosed:
    """No member can start for now; members that run already go on, and are not replaced."""

    reason: str


@dataclass(frozen=True, slots=True, kw_only=True)
class StopAll:
    """Stop the agent with all its members."""

    reason: str
    force: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class ReplaceAll:
    """Restart the whole agent, because another agent restarts, or because it gave up and gets another try.

    The root sends this to the agent's supervisor.
    """

    reason: str


@dataclass(frozen=True, slots=True, kw_only=True)
class MembersReconfigured:
    """The agent has a new specification."""

    configured: Mapping[str, str]
    """All of its members, each with the fingerprint of its `LaunchSpec`."""
    added: str = "added to the configuration"
    """The reason for new members, for people."""
    gone: str = "no longer configured"
    """The reason for members that stop, for people."""
    change: int = 0
    """The number of the change that brings the specification; 0: members take it on without a trial."""
    former: Mapping[str, str] | None = None
    """The fingerprints of the last good specification, empty for a new agent; None: there is no trial."""
    stage: Stage = Stage.REPLACE
    released: frozenset[str] = frozenset()
    """As in `Trial`."""
    stopped: str = ""
    """Why the change has stopped; empty: it has not."""
    ports: Mapping[str, int] = field(default_factory=lambda: MappingProxyType({}))
    """The fixed port of each member."""
    former_ports: Mapping[str, int] = field(default_factory=lambda: MappingProxyType({}))
    """The same in the last good specification."""
    most: int | None = None
    """How many members may take on the new specification; None: all."""
    has_new_check: bool = False
    """Whether the health of members is checked in another way than before."""

    @property
    def trial(self) -> Trial:
        """The trial of this specification, before any member has taken it on."""
        return Trial(
            number=self.change,
            goal=self.configured,
            former=self.former,
            stage=self.stage,
            released=self.released,
            stopped=self.stopped,
            most=self.most,
            has_new_check=self.has_new_check,
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberFact:
    """A fact about one member."""

    member_id: str
    fact: Fact


@dataclass(frozen=True, slots=True, kw_only=True)
class RestartMember:
    """An operator restarts a member, or starts it if it has no process."""

    member_id: str
    reason: str


@dataclass(frozen=True, slots=True, kw_only=True)
class RestartRolling:
    """An operator restarts members one after the other; this replaces an earlier rolling restart."""

    members: tuple[str, ...]
    reason: str = BY_HAND


@dataclass(frozen=True, slots=True, kw_only=True)
class RunDue:
    """The member of a job has to run. Nothing else starts it."""

    reason: str


@dataclass(frozen=True, slots=True, kw_only=True)
class OffersAnswered:
    """The balancers have answered about processes of `Offers.asked`."""

    answers: tuple[Answer, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class CallsCounted:
    """The balancers have answered how calls have ended."""

    change: int
    """The number of the change for which they were asked."""
    look: Look


@dataclass(frozen=True, slots=True)
class DeadlinesDue:
    """The deadline of any member may have passed."""


Event = (
    StartAll
    | GateOpened
    | GateClosed
    | StopAll
    | ReplaceAll
    | MembersReconfigured
    | MemberFact
    | RestartMember
    | RestartRolling
    | RunDue
    | OffersAnswered
    | CallsCounted
    | DeadlinesDue
)
