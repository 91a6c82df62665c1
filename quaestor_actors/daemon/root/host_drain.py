"""Keeps whether this host is drained, and answers the command that drains it."""

from __future__ import annotations

from thespian.actors import ActorAddress

from quaestor_actors.actors.messages.maintenance import (
    AgentDrainSettings,
    DrainReply,
    DrainRequest,
    RunningCallsReply,
    RunningCallsRequest,
)
from quaestor_actors.actors.messages.prober import CountRunningCalls, WatchIdleness, build_probe_plan
from quaestor_actors.adapters.records.drain_file import DRAIN_FILE_NAME, DrainRecord, read_drain_file, write_drain_file
from quaestor_actors.core.probe import ProbeKind
from quaestor_actors.core.spec import AgentSpec, StopSpec
from quaestor_actors.daemon.root.child_plans import PROBER, format_supervisor_name
from quaestor_actors.daemon.root.context import RootContext

FILE_CHECK_INTERVAL_S = 1.0
ANNOUNCEMENT_LIFETIME_S = 20.0
"""The seconds for which other drains wait for a command that was killed during its checks."""


class HostDrain:
    """Stores the host's drain, and passes it to the supervisors, the coordinator and the peers daemons."""

    def __init__(self, root: RootContext) -> None:
        """Read the stored drain. This comes before the first child starts, so that no member is ever registered."""
        self._root = root
        self._log_directory, self._runtime_directory = root.start.log_directory, root.start.state_directory.parent
        self._is_loaded = False
        self._last_error = ""
        self._announced_until = 0.0
        self._sync_files()

    def _sync_files(self) -> None:
        """Read the stored drain until that succeeds, and keep its copy in the runtime directory up to date."""
        error = ""
        try:
            copy = read_drain_file(self._runtime_directory)
            if not self._is_loaded:
                # A log directory that hangs must not undo the drain at a restart of the tree.
                self._apply(None if copy is None else copy.reason)
                stored = read_drain_file(self._log_directory)
                self._apply(None if stored is None else stored.reason)
                self._is_loaded = True
            floating = tuple(each.agent for each in self._root.plans.placeable_agents)
            wanted = None if self._root.plans.drain is None else DrainRecord(self._root.plans.drain, floating)
            if copy != wanted:
                write_drain_file(self._runtime_directory, wanted)
        except OSError as failure:
            error = str(failure)
        if error and not self._last_error:
            self._root.log.error("cannot use %s, and tries again: %s", DRAIN_FILE_NAME, error)
        self._last_error = error
        if error or self._root.plans.drain is not None:
            self._root.call_in(self._sync_files, FILE_CHECK_INTERVAL_S)

    def handle(self, request: DrainRequest) -> DrainReply:
        now = self._root.env.clock()
        if request.is_announced is not None:
            self._announced_until = now + ANNOUNCEMENT_LIFETIME_S if request.is_announced else 0.0
        if request.is_drained is not None:
            by = f"by {request.by or 'hand'}"
            reason = (self._root.plans.drain or f"drained {by}") if request.is_drained else None
            try:
                write_drain_file(self._log_directory, None if reason is None else DrainRecord(reason))
            except OSError as error:
                refusal = f"cannot write {self._log_directory / DRAIN_FILE_NAME}: {error.strerror or error}"
                return DrainReply(request_id=request.request_id, refusal=refusal)
            if reason != self._root.plans.drain:
                self._root.events.record_drain(self._root.plans.spec.host, is_drained=request.is_drained, reason=by)
            self._is_loaded = True
            self._apply(reason)
            self._sync_files()
        if self._root.floating:
            for member, host in request.moves:
                self._root.floating.begin_move(member, host)
        agents = tuple(map(_describe_agent, self._root.plans.agents.values()))
        return DrainReply(request_id=request.request_id, agents=agents, is_announced=now < self._announced_until)

    def _apply(self, reason: str | None) -> None:
        if reason == self._root.plans.drain:
            return
        self._root.plans.drain = reason
        if self._root.floating:
            self._root.floating.on_drain_changed()
        self._root.send_plans(agent.agent_type for agent in self._root.plans.agents.values())

    def count_running_calls(self, request: RunningCallsRequest, sender: ActorAddress) -> None:
        """Have the prober answer with the running calls of those members that speak gRPC."""
        targets = []
        for member in filter(None, map(self._root.members.get, request.members)):
            agent = self._root.plans.agents.get(format_supervisor_name(member.agent))
            if agent is not None and agent.probe.kind is ProbeKind.GRPC and agent.service_names and member.port:
                plan = build_probe_plan(self._root.plans.build_agent_plan(agent))
                targets.append(
                    WatchIdleness(member_id=member.member, incarnation=member.incarnation, port=member.port, plan=plan)
                )
        if targets:
            count = CountRunningCalls(request_id=request.request_id, reply_to=sender, members=tuple(targets))
            self._root.children.send(PROBER, count)
        else:
            self._root.send(sender, RunningCallsReply(request_id=request.request_id))


def _describe_agent(agent: AgentSpec) -> AgentDrainSettings:
    # The command waits out this time for calls that it cannot see. Those that `max_call_s` limits, it sees.
    is_extended = agent.max_call_s is not None and not agent.stop.waits_without_load_report
    return AgentDrainSettings(
        agent=agent.agent_type,
        services=() if agent.exclude_from_registry else agent.service_names,
        drain_s=StopSpec().drain_s if is_extended else agent.stop.drain_s,
        spread=agent.floating is None or agent.floating.spread,
        prefer=() if agent.floating is None else agent.floating.prefer,
    )
