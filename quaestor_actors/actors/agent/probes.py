"""Tells the prober which members of an agent to check, and turns its reports into events."""

from __future__ import annotations

from collections.abc import Iterator
from math import inf

from quaestor_actors.actors.agent.context import AgentContext
from quaestor_actors.actors.agent.notifications import Notifications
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
from quaestor_actors.core.agent.state import ToMember
from quaestor_actors.core.member.state import (
    CHECKED_STATES,
    Health,
    HealthChecksMissed,
    HealthReported,
    Member,
    ProcessBecameIdle,
    Slots,
    to_member_id,
)
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.core.probe import ProbeKind
from quaestor_actors.core.states import MemberState

PING_BEFORE_DEADLINE_S = 1.0
PING_TIMEOUT_S = 0.5
XDS_NEWS_S = 0.5
"""Within so long, xDS clients have heard that a member is withheld. Until then, their one retry can go to it, too."""


class Probes:
    def __init__(self, agent: AgentContext, notifications: Notifications) -> None:
        self._agent, self._notifications = agent, notifications
        self._prober: ProberAvailable | None = None
        self._sharing: set[str] = set()
        """The members that share their port with a successor. Their checks make sure which process has answered."""
        self._had_old_check = False
        self._pinged_at, self._unanswered_since = -inf, inf

    def start(self, member_id: str) -> ToMember | None:
        """Return the health at once if the prober has no part in it."""
        state = self._agent.state
        member, own = state.find_process(member_id), state.members.get(to_member_id(member_id))
        if member is None:
            return None
        self._watch(member)
        if own is not None and own is not member and state.shares_port(own):
            # From now on a connection to the port may reach either process.
            self._watch(own)
        kind = self._agent.specs.choose_probe(member, state).probe.kind
        if kind is ProbeKind.NOTIFY and member.process is not None:
            return self._notifications.report_health(member)
        if kind is ProbeKind.NONE:
            return ToMember(member_id, HealthReported(member.incarnation, Health.SERVING, "its process runs"))
        return None

    def stop(self, member_id: str, incarnation: int) -> None:
        self._send(UnwatchMember(member_id=member_id, incarnation=incarnation))

    def watch_idle(self, member_id: str) -> ToMember | None:
        """Return the answer at once if waiting would not tell more."""
        state = self._agent.state
        if (member := state.find_process(member_id)) is None:
            return None
        name, plan = member.member_id, self._agent.specs.choose_probe(member, state)
        if state.shares_port(member):
            # New connections still reach it until it closes the port, which only the signal makes it do.
            return ToMember(name, ProcessBecameIdle(member.incarnation, "its successor has the same port"))
        if plan.probe.kind is not ProbeKind.GRPC or not plan.service_names or member.port is None:
            return ToMember(name, ProcessBecameIdle(member.incarnation, "it reports no load", is_observed=False))
        # Without another process that serves, the delay would only make the outage longer.
        is_delayed = self._agent.plan.has_xds and any(each.state is MemberState.SERVING for each in state.all_processes)
        delay_s = XDS_NEWS_S if is_delayed else 0.0
        self._send(
            WatchIdleness(member_id=name, incarnation=member.incarnation, port=member.port, plan=plan, delay_s=delay_s)
        )
        return None

    def is_current(self, update: HealthUpdate) -> bool:
        """The last message of a dead prober may arrive late."""
        return self._prober is not None and update.prober_incarnation == self._prober.incarnation

    def read_update(self, update: HealthUpdate) -> Iterator[ToMember]:
        # A prober that was late gets the time to catch up.
        yield from self.report_silence(PING_BEFORE_DEADLINE_S)
        self._unanswered_since, mask = inf, self._agent.specs.mask_secrets
        for each in update.changes:
            yield ToMember(each.member_id, HealthReported(each.incarnation, each.health, mask(each.detail)))
        for idle in update.idle_members:
            yield ToMember(idle.member_id, ProcessBecameIdle(idle.incarnation, mask(idle.detail), idle.is_observed))

    def attach(self, prober: ProberAvailable) -> list[ToMember]:
        """Return the events that give a new prober the time to check the starting members."""
        self._prober, self._unanswered_since = prober, inf
        self.sync()
        return self._report_missed()

    def detach(self, *, is_removed: bool) -> None:
        self._send(UnwatchAgent(agent=self._agent.plan.spec.agent_type, is_removed=is_removed))
        self._prober = None

    def sync(self) -> None:
        """Send the prober the complete list."""
        if self._prober is None:
            return
        agent, processes = self._agent, self._agent.state.all_processes
        members = tuple(filter(None, map(self._build_request, processes)))
        self._send(WatchAgent(agent=agent.plan.spec.agent_type, supervisor=agent.identity.name, members=members))
        for member in processes:
            if member.awaits_calls and member.slots is not Slots.TAKEN:
                self.watch_idle(member.member_id)

    def refresh(self) -> None:
        """Follow what no effect tells: a port is no longer shared, or a trial has switched to the new check."""
        state = self._agent.state
        for name in self._sharing - state.successors.keys():
            self._sharing.discard(name)
            if name in state.members:
                self._watch(state.members[name])
        if self._had_old_check and not state.trial.keeps_old_health_check:
            self.sync()
        self._had_old_check = state.trial.keeps_old_health_check
        self._schedule_ping()

    def _watch(self, member: Member) -> None:
        if self._prober is not None and (request := self._build_request(member)) is not None:
            self._send(request)

    def _build_request(self, member: Member) -> WatchMember | None:
        agent, name = self._agent, to_member_id(member.member_id)
        if not agent.rules.has_health_check or member.state not in CHECKED_STATES or member.port is None:
            return None
        if not (plan := agent.specs.choose_probe(member, agent.state)).probe.kind.is_run_by_prober:
            # It notifies its supervisor, or the first health check of the agent is on trial.
            return None
        if shares_port := agent.state.shares_port(member):
            self._sharing.add(name)
        return WatchMember(
            member_id=member.member_id,
            incarnation=member.incarnation,
            port=member.port,
            plan=plan,
            process=member.process if shares_port else None,
            member_value=agent.find_spec(member).find_member_value(MemberName.parse(name).number),
        )

    def _send(self, request: object) -> None:
        if self._prober is not None:
            self._agent.send(self._prober.prober, request)

    # No start may fail only because the prober is silent. So it is pinged shortly before each deadline

    def _schedule_ping(self) -> None:
        times = (get_deadline(member) - PING_BEFORE_DEADLINE_S for member in self._select_unchecked())
        self._agent.call_at(self._ping, min((at for at in times if self._pinged_at < at < inf), default=None))

    def _ping(self) -> None:
        self._pinged_at = self._agent.env.clock()
        self._unanswered_since = min(self._unanswered_since, self._pinged_at)
        self._send(PingProber(supervisor=self._agent.identity.name))
        self._schedule_ping()

    def report_silence(self, limit_s: float = PING_TIMEOUT_S) -> list[ToMember]:
        return self._report_missed() if self._agent.env.clock() - self._unanswered_since >= limit_s else []

    def _report_missed(self) -> list[ToMember]:
        return [ToMember(member.member_id, HealthChecksMissed()) for member in self._select_unchecked()]

    def _select_unchecked(self) -> Iterator[Member]:
        for member in self._agent.state.select_processes(is_starting):
            if member.port is not None and self._agent.find_spec(member).probe.kind.is_run_by_prober:
                yield member
