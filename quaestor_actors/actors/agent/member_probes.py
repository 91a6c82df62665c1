"""Tells the prober actor which members of an agent to check, and converts its reports to events."""

from __future__ import annotations

from collections.abc import Iterator
from math import inf

from quaestor_actors.actors.agent.context import AgentContext
from quaestor_actors.actors.agent.member_notifications import MemberNotifications
from quaestor_actors.actors.messages.prober import (
    HealthUpdate,
    PingProber,
    ProberAvailable,
    UnwatchAgent,
    UnwatchMember,
    WatchAgent,
    WatchIdleness,
    WatchMember,
)
from quaestor_actors.core.agent.member_map import get_deadline, is_starting
from quaestor_actors.core.agent.state import AgentState, MemberEventReported
from quaestor_actors.core.member.state import (
    HEALTH_CHECKED_STATES,
    Health,
    HealthChecksMissed,
    HealthReported,
    ProcessBecameIdle,
    SupervisedMember,
    strip_successor_suffix,
)
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.core.probe import ProbeKind
from quaestor_actors.core.states import MemberState

PING_BEFORE_DEADLINE_S = 1.0
"""The seconds before a starting member's deadline at which its supervisor pings the prober."""
PING_TIMEOUT_S = 0.5
"""The seconds for which a ping must be unanswered at a member's deadline for the prober to count as silent."""


class MemberProbes:
    """Asks the prober actor to watch the health and idleness of one agent's members."""

    def __init__(self, agent: AgentContext, notifications: MemberNotifications) -> None:
        self._agent, self._notifications = agent, notifications
        self._prober: ProberAvailable | None = None
        self._members_sharing_port_with_successor: set[str] = set()
        """The members that share their port with their successor.

        Their health checks must make sure that the right process has answered.
        """
        self._uses_pre_trial_health_check = False
        """Whether members still used the health check from before the trial when this was last checked."""
        self._pinged_at = -inf
        self._unanswered_since = inf
        """The time of the oldest ping that the prober has not answered, or infinity."""

    def attach_prober(self, prober: ProberAvailable, group: AgentState) -> list[MemberEventReported]:
        """Tell a new prober all members to watch, and return the events that give it time to check starting ones."""
        self._unanswered_since = inf
        self._prober = prober
        self.sync_watches(group)
        return self._report_missed_checks(group)

    def schedule_ping(self, group: AgentState) -> None:
        """Schedule a ping of the prober shortly before the next start would fail for lack of a good health check."""
        times = (get_deadline(member) - PING_BEFORE_DEADLINE_S for member in self._select_awaiting_check(group))
        self._agent.call_at(self._ping_prober, min((at for at in times if self._pinged_at < at < inf), default=None))

    def _ping_prober(self) -> None:
        self._pinged_at = self._agent.env.clock()
        self._unanswered_since = min(self._unanswered_since, self._pinged_at)
        self._send_to_prober(PingProber(supervisor=self._agent.identity.name))
        self.schedule_ping(self._agent.state)

    def report_prober_silence(self, group: AgentState) -> list[MemberEventReported]:
        """Return the events that extend the deadlines of starting members if the prober has not answered a ping."""
        is_silent = self._agent.env.clock() - self._unanswered_since >= PING_TIMEOUT_S
        return self._report_missed_checks(group) if is_silent else []

    def record_answer(self, group: AgentState) -> list[MemberEventReported]:
        """Record that the prober works. If it was late, return the events that give it time to catch up."""
        is_late = self._agent.env.clock() - self._unanswered_since >= PING_BEFORE_DEADLINE_S
        self._unanswered_since = inf
        return self._report_missed_checks(group) if is_late else []

    def _report_missed_checks(self, group: AgentState) -> list[MemberEventReported]:
        return [
            MemberEventReported(member_id=member.member_id, fact=HealthChecksMissed())
            for member in self._select_awaiting_check(group)
        ]

    def _select_awaiting_check(self, group: AgentState) -> Iterator[SupervisedMember]:
        """Iterate over the starting members that serve only when the prober says so."""
        return (
            member
            for member in group.select_processes(is_starting)
            if member.port is not None
            and self._agent.specs.select_running_member_spec(member, group).probe.kind.is_run_by_prober
        )

    def is_from_current_prober(self, update: HealthUpdate) -> bool:
        """Return whether a health update comes from the prober's current incarnation.

        The last message of a dead prober may arrive late.
        """
        return self._prober is not None and update.prober_incarnation == self._prober.incarnation

    def convert_health_update_to_events(self, update: HealthUpdate) -> list[MemberEventReported]:
        """Convert a health update from the prober to events for the agent's state machine, with secrets masked."""
        mask = self._agent.specs.mask_secrets
        health = [
            MemberEventReported(
                member_id=each.member_id,
                fact=HealthReported(incarnation=each.incarnation, health=each.health, detail=mask(each.detail)),
            )
            for each in update.changes
        ]
        idle = [
            _build_member_idle_event(each.member_id, each.incarnation, mask(each.detail), is_observed=each.is_observed)
            for each in update.idle_members
        ]
        return [*health, *idle]

    def sync_watches(self, group: AgentState) -> None:
        """Send the prober the complete list of the members whose health it must check."""
        if self._prober is None:
            return
        requests = (self._build_watch_request(member, group) for member in group.all_processes)
        agent, members = self._agent.plan.spec.agent_type, tuple(each for each in requests if each is not None)
        self._send_to_prober(WatchAgent(agent=agent, supervisor=self._agent.identity.name, members=members))
        for member in group.all_processes:
            if member.state is MemberState.DRAINING or member.idle_watched:
                self.watch_idleness(member, group)

    def refresh_outdated_watches(self, group: AgentState) -> None:
        """Send the prober new health check settings for the members whose settings are outdated.

        That happens when a member stops sharing its port with a successor, or when a trial switches to the new health
        check.
        """
        for name in self._members_sharing_port_with_successor - group.successors.keys():
            self._members_sharing_port_with_successor.discard(name)
            if (member := group.members.get(name)) is not None:
                self._watch_health(member, group)
        if self._uses_pre_trial_health_check and not group.trial.keeps_old_health_check:
            self.sync_watches(group)
        self._uses_pre_trial_health_check = group.trial.keeps_old_health_check

    def start_probe(self, member_id: str, group: AgentState) -> MemberEventReported | None:
        """Ask the prober to check a member's health.

        If the member has no health check, or notifies its supervisor, return an event with its health. Otherwise return
        None.
        """
        member, own = group.find_process(member_id), group.members.get(strip_successor_suffix(member_id))
        if member is None:
            return None
        self._watch_health(member, group)
        if own is not None and own is not member and group.is_port_shared_within_member(own):
            # From now on a connection to the port may reach either process.
            self._watch_health(own, group)
        kind = self._agent.specs.select_probe_plan(member, group).probe.kind
        if kind is ProbeKind.NOTIFY and member.process is not None:
            return self._notifications.report_health(member, group)
        if kind is not ProbeKind.NONE:
            return None
        health = HealthReported(incarnation=member.incarnation, health=Health.SERVING, detail="its process runs")
        return MemberEventReported(member_id=member_id, fact=health)

    def watch_idleness(self, member: SupervisedMember, group: AgentState) -> MemberEventReported | None:
        """Ask the prober to report when a member is idle.

        If the member reports no load, return an event that reports it as idle at once.
        """
        plan = self._agent.specs.select_probe_plan(member, group)
        if group.is_port_shared_within_member(member):
            # New connections still reach it until it closes the port, which only the signal makes it do.
            return _build_member_idle_event(member.member_id, member.incarnation, "its successor has the same port")
        if plan.probe.kind is not ProbeKind.GRPC or not plan.service_names or member.port is None:
            return _build_member_idle_event(
                member.member_id, member.incarnation, "it reports no load", is_observed=False
            )
        self._send_to_prober(
            WatchIdleness(member_id=member.member_id, incarnation=member.incarnation, port=member.port, plan=plan)
        )
        return None

    def unwatch(self, member_id: str, incarnation: int) -> None:
        """Tell the prober to stop watching one process of a member."""
        self._send_to_prober(UnwatchMember(member_id=member_id, incarnation=incarnation))

    def detach_prober(self, *, is_removed_for_good: bool) -> None:
        """Tell the prober to forget the agent, and send it nothing more."""
        agent = self._agent.plan.spec.agent_type
        self._send_to_prober(UnwatchAgent(agent=agent, is_removed_for_good=is_removed_for_good))
        self._prober = None

    def _watch_health(self, member: SupervisedMember, group: AgentState) -> None:
        if self._prober is not None and (request := self._build_watch_request(member, group)) is not None:
            self._send_to_prober(request)

    def _build_watch_request(self, member: SupervisedMember, group: AgentState) -> WatchMember | None:
        """Build the request for the prober to watch a member, or return None if it needs no health check now."""
        if (
            not self._agent.plan.member_rules.has_health_check
            or member.state not in HEALTH_CHECKED_STATES
            or member.port is None
        ):
            return None
        if not (plan := self._agent.specs.select_probe_plan(member, group)).probe.kind.is_run_by_prober:
            # It notifies its supervisor, or the first health check of the agent is on trial.
            return None
        shares_port = group.is_port_shared_within_member(member)
        if shares_port:
            self._members_sharing_port_with_successor.add(strip_successor_suffix(member.member_id))
        number = MemberName.parse(strip_successor_suffix(member.member_id)).number
        return WatchMember(
            member_id=member.member_id,
            incarnation=member.incarnation,
            port=member.port,
            plan=plan,
            process=member.process if shares_port else None,
            member_value=self._agent.specs.select_running_member_spec(member, group).find_member_value(number),
        )

    def _send_to_prober(self, request: object) -> None:
        if self._prober is not None:
            self._agent.send(self._prober.prober, request)


def _build_member_idle_event(
    member_id: str, incarnation: int, detail: str, *, is_observed: bool = True
) -> MemberEventReported:
    fact = ProcessBecameIdle(incarnation=incarnation, detail=detail, is_observed=is_observed)
    return MemberEventReported(member_id=member_id, fact=fact)
