"""Tells floating agents which members the coordinator assigns to this host, and reports those that run."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from typing import assert_never

from thespian.actors import ActorAddress

from quaestor_actors.actors.base import TreeActor
from quaestor_actors.actors.children import ChildActors
from quaestor_actors.actors.messages.agent import AgentChanged
from quaestor_actors.actors.messages.coordinator import ConfigureCoordinator, CoordinationReported
from quaestor_actors.actors.messages.view import UNKNOWN_MEMBER_STATE, CoordinationView, MemberView
from quaestor_actors.adapters.records.term_file import LeaseTermFile
from quaestor_actors.core.agent.state import MovedMemberState
from quaestor_actors.core.hosts.floating import (
    find_grant_applied_by_all_agents,
    limit_spec_to_granted_members,
    parse_floating_member_names,
)
from quaestor_actors.core.hosts.grants import (
    FinishedDeploy,
    FloatingMemberGrant,
    HostLeaving,
    HostOneOffSteps,
    JobHistoriesReadFromEtcd,
    MemberMove,
    OneOffRunAnswer,
    OneOffRunAnswersReceived,
    OneOffRunPermission,
    OneOffRunRequest,
    OneOffRunResult,
    RunningMembersChanged,
    StoredFloatingJobHistory,
)
from quaestor_actors.core.member.state import TERMINAL_STATES
from quaestor_actors.core.spec import ClusterSpec, Slot
from quaestor_actors.core.states import ActorState, MemberState
from quaestor_actors.daemon.root.child_plans import (
    COORDINATOR,
    ChildActorPlanner,
    format_supervisor_name,
    parse_supervisor_name,
)
from quaestor_actors.daemon.root.events import RootEventRecorder
from quaestor_actors.daemon.root.member_views import MemberViews

_INACTIVE_STATES = frozenset(state.value for state in TERMINAL_STATES)
_UNDECIDED_STATES = frozenset({MemberState.DRAINING.value, MemberState.STOPPING.value, UNKNOWN_MEMBER_STATE})
"""The states that do not show whether a member will run again."""


class FloatingAgentManager:
    """Relays between the coordinator and the supervisors of the floating agents on this host."""

    def __init__(
        self,
        root: TreeActor,
        plans: ChildActorPlanner,
        children: ChildActors,
        events: RootEventRecorder,
        members: MemberViews,
        send_agent_plans: Callable[[Iterable[str]], None],
    ) -> None:
        """Restore from a file which floating members this host may run.

        If that saved permission is missing or has expired, no floating member runs until the coordinator assigns one.
        """
        self._root, self._plans, self._children = root, plans, children
        self._events, self._members, self._send_agent_plans = events, members, send_agent_plans
        self._coordinator: ActorAddress | None = None
        remembered = LeaseTermFile(plans.start.state_directory).load() if self._list_floating_agents() else None
        is_valid = remembered is not None and root.env.boot_clock() < remembered.floating_members_must_stop_at
        slots = remembered.fencing_tokens_by_slot if remembered is not None and is_valid else {}
        self._grant = FloatingMemberGrant(number=0, token_by_member=slots)
        self._last_applied_grant_by_agent: dict[str, int] = {}
        """The number of the last assignment of floating members that each agent has carried out."""
        self._current_and_past_floating_agents: set[str] = set()
        """The names of the agents that float now or floated earlier."""
        self._job_histories_in_etcd: Mapping[Slot, StoredFloatingJobHistory] = {}
        """The histories of the floating jobs as they are stored in etcd."""
        self._job_histories_to_store: dict[Slot, StoredFloatingJobHistory] = {}
        """The histories of the floating jobs that their supervisors want stored in etcd."""
        self._answers_to_one_off_run_requests: Mapping[Slot, OneOffRunAnswer] = {}
        self._one_off_step_run_requests: dict[Slot, OneOffRunRequest | None] = {}
        self._one_off_step_results: dict[Slot, OneOffRunResult] = {}
        """The results of the floating one-off steps that ran on this host.

        A result is kept even after its agent is removed or its supervisor ends, because it must still be written to
        etcd.
        """
        self._update_one_off_step_permissions()
        self._last_report: RunningMembersChanged | None = None
        self._is_leaving = False
        self.view: CoordinationView | None = None
        """The last report of the coordinator, or None before the first one."""

    def apply_grant(self, spec: ClusterSpec) -> ClusterSpec:
        """Return the specification with only the floating members that are assigned to this host."""
        return limit_spec_to_granted_members(spec, self._grant.token_by_member)

    def find_unplaced_agents(self) -> set[str]:
        """Return the floating agents with a member that has no host yet, or that this host has not accepted yet.

        The result is empty unless this host is the coordinator and can reach etcd. A coordinator on another host is not
        waited for: it may run quaestor 0.2, which places an agent only after its own host has got the change.
        """
        view, host = self.view, self._plans.spec.host
        if view is None or view.trouble or view.coordinator != host:
            return set()
        places = {each.member: each.host for each in view.places} | dict.fromkeys(view.withheld, "")
        return {
            slot.agent
            for agent in self._plans.placeable_agents
            for slot in agent.slots
            if places.get(slot.member_name, host) == host
            and (
                slot not in self._grant.token_by_member
                or self._last_applied_grant_by_agent.get(slot.agent) != self._grant.number
            )
        }

    def handle_coordinator_message(
        self, message: FloatingMemberGrant | JobHistoriesReadFromEtcd | OneOffRunAnswersReceived | CoordinationReported
    ) -> None:
        """Handle a message of the coordinator."""
        match message:
            case FloatingMemberGrant():
                self._handle_grant(message)
            case JobHistoriesReadFromEtcd():
                before, self._job_histories_in_etcd = self._job_histories_in_etcd, message.records
                for slot, record in message.records.items():
                    if before.get(slot) != record:
                        self.send_job_history(slot.agent)
            case OneOffRunAnswersReceived():
                self._answers_to_one_off_run_requests = message.answers
                self._send_agent_plans(self._update_one_off_step_permissions())
            case CoordinationReported():
                self._events.record_coordination_change(self.view, message.view)
                self.view = message.view
                self._set_moves(self._plans.moves)
            case _:
                assert_never(message)

    def _handle_grant(self, grant: FloatingMemberGrant) -> None:
        if grant.number <= self._grant.number:
            # The last message of a dead coordinator may come late.
            return
        self._grant = grant
        self._plans.grant_number = grant.number
        self._plans.moved_states = grant.moved_states
        self._plans.spec = self.apply_grant(self._plans.spec)
        self._update_one_off_step_permissions()
        self._send_agent_plans(self._list_floating_agents())
        self._set_moves(self._plans.moves)

    def begin_move(self, member: str, host: str) -> None:
        """Move a floating member to another host, if it is still here. A job first finishes its run."""
        new = {
            slot: MemberMove(host=host, token=token)
            for slot, token in self._grant.token_by_member.items()
            if slot.member_name == member
        }
        self._set_moves({**self._plans.moves, **new})

    def record_deploy(self, deploy: FinishedDeploy) -> None:
        """Have the coordinator write a command's result as soon as it can, unless this host changes before that."""
        self._plans.release = replace(self._plans.release, deploy=deploy)
        self._configure_coordinator(self._children.find_address(COORDINATOR))

    def on_drain_changed(self) -> None:
        """Notify the coordinator that the host was drained or undrained, and cancel the moves that still wait."""
        self._set_moves({})
        self._configure_coordinator(self._children.find_address(COORDINATOR))

    def _set_moves(self, moves: Mapping[Slot, MemberMove]) -> None:
        """Keep those moves whose member is still here and whose target is online, and hold their jobs."""
        plans, online = self._plans, () if self.view is None else self.view.hosts
        before = plans.moves
        plans.moves = {
            slot: move
            for slot, move in moves.items()
            if self._grant.token_by_member.get(slot) == move.token and move.host in online
        }
        self._send_agent_plans(
            {slot.agent for slot in before.keys() ^ plans.moves.keys()} & self._list_floating_agents()
        )

    def _list_ready_moves(self, members: Mapping[str, MemberView]) -> dict[Slot, MemberMove]:
        ready = {}
        for slot, move in self._plans.moves.items():
            if (member := members.get(slot.member_name)) is None:
                # Otherwise its supervisor has yet to report it.
                if not any(slot in each.slots for each in self._plans.placeable_agents):
                    ready[slot] = move
            elif member.state not in _UNDECIDED_STATES and (member.job is None or member.job.is_held_and_idle):
                ready[slot] = replace(move, state=_extract_moved_state(member))
        return ready

    def _configure_coordinator(self, coordinator: ActorAddress | None) -> None:
        spec = self._plans.spec
        if coordinator is not None and spec.stores and spec.hosts:
            settings = ConfigureCoordinator(
                hosts=tuple(host.name for host in spec.hosts),
                floating_agents=self._plans.placeable_agents,
                etcd_endpoints=spec.stores[0].endpoints,
                is_drained=self._plans.drain is not None,
                release=self._plans.release,
            )
            self._root.send(coordinator, settings)

    def _update_one_off_step_permissions(self) -> set[str]:
        """Update whether each floating one-off step may run here, and return the agents for which it changed.

        The permissions are stored in the `ChildActorPlanner`, which includes them in the plans for the agents'
        supervisors.
        """
        before, permits = self._plans.one_off_step_permissions, {}
        for slot in self._list_one_off_step_slots():
            token, result = self._grant.token_by_member.get(slot), self._one_off_step_results.get(slot)
            token = None if result is not None and result.token == token else token
            digest = "" if token is None else self._grant.one_off_digest_by_fencing_token.get(token, "")
            permits[slot.agent] = OneOffRunPermission(
                token=token,
                claimed_spec_digest=digest,
                run_request_answer=self._answers_to_one_off_run_requests.get(slot),
            )
        self._plans.one_off_step_permissions = permits
        return {name for name, permit in permits.items() if permit != before.get(name)}

    def forget_supervisor(self, name: str) -> None:
        """Forget the reports of a supervisor that was removed."""
        agent = parse_supervisor_name(name)
        self._last_applied_grant_by_agent.pop(agent, None)
        self._one_off_step_run_requests.pop(Slot(agent, 1), None)
        self._current_and_past_floating_agents.discard(agent)

    def send_job_history(self, agent: str) -> None:
        """Send a floating job's supervisor the job's history from etcd.

        Call this each time after sending the supervisor a plan. The plan may bring a new fencing token, and the
        supervisor ignores a history whose token differs from its own.
        """
        record = self._job_histories_in_etcd.get(Slot(agent, 1))
        spec = self._plans.agents.get(format_supervisor_name(agent))
        if record is not None and spec is not None and spec.job:
            self._children.send(format_supervisor_name(agent), record)

    def on_agent_report(self, message: AgentChanged) -> None:
        """Record from a supervisor's report which grant it has applied, its job history and its one-off step.

        The coordinator learns of these at the next call of `notify_coordinator`.
        """
        agent = parse_supervisor_name(message.agent)
        self._last_applied_grant_by_agent[agent] = message.grant_number
        if message.job_history_for_etcd is not None:
            self._job_histories_to_store[Slot(agent, 1)] = message.job_history_for_etcd
        if message.one_off_step_run_request is not None or Slot(agent, 1) in self._one_off_step_run_requests:
            self._one_off_step_run_requests[Slot(agent, 1)] = message.one_off_step_run_request
        if message.one_off_step_result is not None:
            self._one_off_step_results[Slot(agent, 1)] = message.one_off_step_result
            self._update_one_off_step_permissions()

    def notify_coordinator(self) -> None:
        """Report to the coordinator which floating members run here, if that has changed."""
        if self._coordinator is None:
            return
        members, names = self._members, self._list_floating_agents()
        self._current_and_past_floating_agents |= names
        # Members of an agent that is still configured, but no longer floats, need no grant.
        configured = self._plans.agents
        agents = names | {
            agent for agent in self._current_and_past_floating_agents if format_supervisor_name(agent) not in configured
        }
        steps = self._list_one_off_step_slots()
        # The member of a one-off step needs no claim while it waits.
        idle = {name for slot in steps if (name := f"{slot.agent}/1") in members and members[name].pid is None}
        floating = (each for agent in agents for each in members.get_agent_members(agent).items())
        up = (name for name, member in floating if member.state not in _INACTIVE_STATES and name not in idle)
        # A supervisor that has stopped starts no member, so it need not confirm the grant.
        confirming = (
            name for name in names if self._get_child_state(format_supervisor_name(name)) is not ActorState.STOPPED
        )
        confirmed = find_grant_applied_by_all_agents(self._grant.number, confirming, self._last_applied_grant_by_agent)
        self._job_histories_to_store = {
            slot: record for slot, record in self._job_histories_to_store.items() if slot.agent in names
        }
        requests = {
            slot: request for slot in steps if (request := self._one_off_step_run_requests.get(slot)) is not None
        }
        needs = HostOneOffSteps(
            configured_step_members=steps,
            pending_run_requests=requests,
            results_to_store=dict(self._one_off_step_results),
        )
        report = RunningMembersChanged(
            running_members=parse_floating_member_names(up, agents),
            applied_grant=confirmed,
            job_records=dict(self._job_histories_to_store),
            steps=needs,
            moves=self._list_ready_moves(members),
        )
        # A stopping coordinator needs the report, too: it waits until no floating member runs here.
        is_there = self._get_child_state(COORDINATOR) in {ActorState.RUNNING, ActorState.STOPPING}
        if not is_there or report == self._last_report:
            return
        self._last_report = report
        self._root.send(self._coordinator, report)

    def on_coordinator_ready(self, coordinator: ActorAddress) -> None:
        """Send a newly started coordinator the floating agents and the running members."""
        self._coordinator, self._last_report = coordinator, None
        if self._is_leaving:
            self._root.send(coordinator, HostLeaving())
        self._configure_coordinator(coordinator)
        self.notify_coordinator()

    def leave_cluster(self) -> None:
        """Ask the coordinator to stop this host's floating members, so that other hosts can run them."""
        self._is_leaving = True
        self._children.send(COORDINATOR, HostLeaving())

    def on_spec_changed(self, before: ClusterSpec) -> None:
        """Update the coordinator after a configuration change.

        It is restarted only if etcd's settings have changed in more than the endpoints.
        """
        spec, coordinator = self._plans.spec, self._children.find_address(COORDINATOR)
        if coordinator is None:
            return
        old, new = ([replace(store, endpoints=()) for store in each.stores[:1]] for each in (before, spec))
        if old != new:
            self._children.replace_child(COORDINATOR, "its configuration changed")
        else:
            self._configure_coordinator(coordinator)

    def _list_floating_agents(self) -> set[str]:
        return {agent.agent_type for agent in self._plans.floating_agents}

    def _list_one_off_step_slots(self) -> frozenset[Slot]:
        return frozenset(Slot(agent.agent_type, 1) for agent in self._plans.floating_agents if agent.step_digest)

    def _get_child_state(self, name: str) -> ActorState | None:
        child = self._children.state.children.get(name)
        return None if child is None else child.state


def _extract_moved_state(member: MemberView) -> MovedMemberState | None:
    """Return what a member keeps on its next host, if anything. A job's record has all of that."""
    stopped = member.reason or "stopped" if member.state == MemberState.STOPPED else ""
    if member.job is not None or not (stopped or member.drained):
        return None
    return MovedMemberState(stopped=stopped, completed=member.completed, drained=member.drained or "")
