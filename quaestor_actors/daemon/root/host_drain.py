"""Keeps whether this host is drained, and answers the command that drains it."""

from __future__ import annotations

from collections.abc import Mapping

from thespian.actors import ActorAddress

from quaestor_actors.actors.base import TreeActor
from quaestor_actors.actors.children import ChildActors
from quaestor_actors.actors.messages.host_drain import (
    AgentDrainSettings,
    DrainReply,
    DrainRequest,
    RunningCallsReply,
    RunningCallsRequest,
)
from quaestor_actors.actors.messages.launcher import StartRoot
from quaestor_actors.actors.messages.prober import CountRunningCalls, WatchIdleness, build_probe_plan
from quaestor_actors.actors.messages.view import MemberView
from quaestor_actors.adapters.records.drain_file import DRAIN_FILE_NAME, DrainRecord, read_drain_file, write_drain_file
from quaestor_actors.core.probe import ProbeKind
from quaestor_actors.core.spec import AgentSpec
from quaestor_actors.daemon.root.child_plans import PROBER_ACTOR_NAME, ChildActorPlanner, format_supervisor_name
from quaestor_actors.daemon.root.events import RootEventRecorder
from quaestor_actors.daemon.root.floating_agents import FloatingAgentManager

DRAIN_FILES_WAKE_KEY = "drain files"
FILE_CHECK_INTERVAL_S = 1.0
ANNOUNCEMENT_LIFETIME_S = 20.0
"""The seconds for which other drains wait for a command that was killed during its checks."""


class HostDrainKeeper:
    """Stores the host's drain, and passes it to the supervisors, the coordinator and the peers daemons."""

    def __init__(
        self,
        owner: TreeActor,
        start: StartRoot,
        plans: ChildActorPlanner,
        children: ChildActors,
        members: Mapping[str, MemberView],
        floating_agents: FloatingAgentManager,
        events: RootEventRecorder,
    ) -> None:
        """Read the stored drain. This comes before the first child starts, so that no member is ever registered."""
        self._root_actor = owner
        self._log_directory, self._runtime_directory = start.log_directory, start.state_directory.parent
        self._plans = plans
        self._children = children
        self._members = members
        self._floating_agents = floating_agents
        self._events = events
        self._is_loaded = False
        self._last_error = ""
        self._announced_until = 0.0
        self.sync_files()

    def sync_files(self) -> None:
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
            floating = tuple(each.agent for each in self._plans.placeable_agents)
            wanted = None if self._plans.drain is None else DrainRecord(self._plans.drain, floating)
            if copy != wanted:
                write_drain_file(self._runtime_directory, wanted)
        except OSError as failure:
            error = str(failure)
        if error and not self._last_error:
            self._root_actor.log.error("cannot use %s, and tries again: %s", DRAIN_FILE_NAME, error)
        self._last_error = error
        if error or self._plans.drain is not None:
            self._root_actor.wake_at(DRAIN_FILES_WAKE_KEY, self._root_actor.env.clock() + FILE_CHECK_INTERVAL_S)

    def handle_request(self, request: DrainRequest) -> DrainReply:
        """Drain or undrain this host, and begin the requested moves."""
        now = self._root_actor.env.clock()
        if request.is_announced is not None:
            self._announced_until = now + ANNOUNCEMENT_LIFETIME_S if request.is_announced else 0.0
        if request.is_drained is not None:
            by = f"by {request.by or 'hand'}"
            reason = (self._plans.drain or f"drained {by}") if request.is_drained else None
            try:
                write_drain_file(self._log_directory, None if reason is None else DrainRecord(reason))
            except OSError as error:
                refusal = f"cannot write {self._log_directory / DRAIN_FILE_NAME}: {error.strerror or error}"
                return DrainReply(request_id=request.request_id, refusal=refusal)
            if reason != self._plans.drain:
                self._events.record_drain(self._plans.spec.host, is_drained=request.is_drained, reason=by)
            self._is_loaded = True
            self._apply(reason)
            self.sync_files()
        for member, host in request.moves:
            self._floating_agents.begin_move(member, host)
        return DrainReply(
            request_id=request.request_id,
            agents=tuple(map(_describe_agent, self._plans.agents.values())),
            is_announced=now < self._announced_until,
        )

    def _apply(self, reason: str | None) -> None:
        if reason == self._plans.drain:
            return
        self._plans.drain = reason
        self._floating_agents.on_drain_changed()
        self._floating_agents.send_agent_plans(agent.agent_type for agent in self._plans.agents.values())

    def count_running_calls(self, request: RunningCallsRequest, sender: ActorAddress) -> None:
        """Have the prober answer with the running calls of those members that speak gRPC."""
        targets = []
        for member in filter(None, map(self._members.get, request.members)):
            agent = self._plans.agents.get(name := format_supervisor_name(member.agent))
            if agent is not None and agent.probe.kind is ProbeKind.GRPC and agent.service_names and member.port:
                plan = build_probe_plan(self._plans.build_agent_plan(name))
                targets.append(
                    WatchIdleness(member_id=member.member, incarnation=member.incarnation, port=member.port, plan=plan)
                )
        if targets:
            count = CountRunningCalls(request_id=request.request_id, reply_to=sender, members=tuple(targets))
            self._children.send(PROBER_ACTOR_NAME, count)
        else:
            self._root_actor.send(sender, RunningCallsReply(request_id=request.request_id))


def _describe_agent(agent: AgentSpec) -> AgentDrainSettings:
    return AgentDrainSettings(
        agent=agent.agent_type,
        services=() if agent.exclude_from_registry else agent.service_names,
        drain_s=agent.stop.drain_s,
        spread=agent.floating is None or agent.floating.spread,
        prefer=() if agent.floating is None else agent.floating.prefer,
    )
