"""Relays between the coordinator and the supervisors: the floating members that may run here, and those that do."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace

from thespian.actors import ActorAddress

from quaestor_actors.actors.base import TreeActor
from quaestor_actors.actors.children import ChildActors
from quaestor_actors.actors.messages.agent import AgentChanged
from quaestor_actors.actors.messages.optional_actors import ConfigureCoordinator
from quaestor_actors.actors.messages.view import UNKNOWN_MEMBER_STATE, CoordinationView, MemberView
from quaestor_actors.adapters.records.term_file import LeaseTermFile
from quaestor_actors.core.agent.state import MovedMemberState
from quaestor_actors.core.hosts.floating import (
    find_applied_grant,
    limit_to_grant,
    parse_floating_member_names,
)
from quaestor_actors.core.hosts.grants import (
    FloatingMemberGrant,
    HostLeaving,
    HostOneOffSteps,
    HostRelease,
    MemberMove,
    OneOffRunAnswer,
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
    ChildPlans,
    format_supervisor_name,
    parse_supervisor_name,
)
from quaestor_actors.daemon.root.events import RootEvents
from quaestor_actors.daemon.root.views import MemberViews

_INACTIVE_STATES = frozenset(state.value for state in TERMINAL_STATES)
_UNDECIDED_STATES = frozenset({MemberState.DRAINING.value, MemberState.STOPPING.value, UNKNOWN_MEMBER_STATE})
"""The states that do not show whether a member will run again."""


class FloatingAgents:
    def __init__(
        self,
        root: TreeActor,
        plans: ChildPlans,
        children: ChildActors,
        events: RootEvents,
        members: MemberViews,
        send_plans: Callable[[Iterable[str]], None],
    ) -> None:
        """Restore the last grant. If it is missing or has expired, no floating member runs until the next one."""
        self._root, self._plans, self._children = root, plans, children
        self._events, self._members, self._send_plans = events, members, send_plans
        self._coordinator: ActorAddress | None = None
        self.view: CoordinationView | None = None
        self._last_report: RunningMembersChanged | None = None
        self._is_leaving = False

        term = LeaseTermFile(plans.start.state_directory).load() if plans.floating_agents else None
        is_valid = term is not None and root.env.boot_clock() < term.stop_at
        tokens = term.fencing_tokens_by_slot if term is not None and is_valid else {}
        self._grant = FloatingMemberGrant(number=0, token_by_member=tokens)
        self._applied: dict[str, int] = {}
        """The number of the last grant that each agent has carried out."""
        self._ever_floating: set[str] = set()

        self._stored_histories: Mapping[Slot, StoredFloatingJobHistory] = {}
        self._histories: dict[Slot, StoredFloatingJobHistory] = {}
        """What the jobs' supervisors want stored in etcd."""
        self._step_requests: dict[Slot, OneOffRunRequest | None] = {}
        self._step_answers: Mapping[Slot, OneOffRunAnswer] = {}
        self._step_results: dict[Slot, OneOffRunResult] = {}
        """A result outlasts its agent and its supervisor, because it must still be written to etcd."""
        self._update_step_permissions()

    def apply_grant(self, spec: ClusterSpec) -> ClusterSpec:
        return limit_to_grant(spec, self._grant.token_by_member)

    def find_unplaced(self) -> set[str]:
        """Return the agents with a member that has no host yet, or that this host has not accepted yet.

        There are none unless this host is the coordinator and can reach etcd. A coordinator on another host is not
        waited for: it may run quaestor 0.2, which places an agent only after its own host has got the change.
        """
        view, host, grant = self.view, self._plans.spec.host, self._grant
        if view is None or view.trouble or view.coordinator != host:
            return set()
        places = {each.member: each.host for each in view.places} | dict.fromkeys(view.withheld, "")
        return {
            slot.agent
            for agent in self._plans.placeable_agents
            for slot in agent.slots
            if places.get(slot.member_name, host) == host
            and (slot not in grant.token_by_member or self._applied.get(slot.agent) != grant.number)
        }

    # From the coordinator to the supervisors

    def on_grant(self, grant: FloatingMemberGrant) -> None:
        if grant.number <= self._grant.number:
            # The last message of a dead coordinator may come late.
            return
        self._grant = grant
        self._plans.grant_number, self._plans.moved_states = grant.number, grant.moved_states
        self._plans.set_spec(self.apply_grant(self._plans.spec))
        self._update_step_permissions()
        self._send_plans(self._list_agents())
        self._set_moves(self._plans.moves)

    def on_coordination(self, view: CoordinationView) -> None:
        self._events.record_coordination(self.view, view)
        self.view = view
        self._set_moves(self._plans.moves)

    def on_job_histories(self, histories: Mapping[Slot, StoredFloatingJobHistory]) -> None:
        before, self._stored_histories = self._stored_histories, histories
        for slot, history in histories.items():
            if before.get(slot) != history:
                self.send_job_history(slot.agent)

    def send_job_history(self, agent: str) -> None:
        """Call this after each plan. That may bring a new fencing token, and a history with another is ignored."""
        history = self._stored_histories.get(Slot(agent, 1))
        spec = self._plans.agents.get(supervisor := format_supervisor_name(agent))
        if history is not None and spec is not None and spec.job:
            self._children.send(supervisor, history)

    def on_step_answers(self, answers: Mapping[Slot, OneOffRunAnswer]) -> None:
        self._step_answers = answers
        self._send_plans(self._update_step_permissions())

    def _update_step_permissions(self) -> set[str]:
        """Return the agents whose permission has changed."""
        before, after = self._plans.step_permissions, {}
        for slot in self._list_steps():
            token, result = self._grant.token_by_member.get(slot), self._step_results.get(slot)
            token = None if result is not None and result.token == token else token
            digest = "" if token is None else self._grant.one_off_digest_by_fencing_token.get(token, "")
            answer = self._step_answers.get(slot)
            after[slot.agent] = OneOffRunPermission(token=token, claimed_spec_digest=digest, run_request_answer=answer)
        self._plans.step_permissions = after
        return {agent for agent, permission in after.items() if permission != before.get(agent)}

    # From the supervisors to the coordinator

    def on_agent(self, message: AgentChanged) -> None:
        """Keep a report for the next `notify_coordinator`."""
        slot = Slot(parse_supervisor_name(message.agent), 1)
        self._applied[slot.agent] = message.grant_number
        if message.job_history is not None:
            self._histories[slot] = message.job_history
        if message.step_request is not None or slot in self._step_requests:
            self._step_requests[slot] = message.step_request
        if message.step_result is not None:
            self._step_results[slot] = message.step_result
            self._update_step_permissions()

    def forget(self, agent: str) -> None:
        self._applied.pop(agent, None)
        self._step_requests.pop(Slot(agent, 1), None)
        self._ever_floating.discard(agent)

    def notify_coordinator(self) -> None:
        """Report which floating members run here, if that has changed."""
        if self._coordinator is None:
            return
        agents, steps = self._list_agents(), self._list_steps()
        self._ever_floating |= agents
        self._histories = {slot: history for slot, history in self._histories.items() if slot.agent in agents}
        # A supervisor that has stopped starts no member, so it need not confirm the grant.
        active = (each for each in agents if self._get_state(format_supervisor_name(each)) is not ActorState.STOPPED)
        requests = {slot: request for slot in steps if (request := self._step_requests.get(slot)) is not None}
        report = RunningMembersChanged(
            running_members=self._list_running(agents, steps),
            applied_grant=find_applied_grant(self._grant.number, active, self._applied),
            job_records=dict(self._histories),
            steps=HostOneOffSteps(
                configured_step_members=steps, pending_run_requests=requests, results_to_store=dict(self._step_results)
            ),
            moves=self._list_ready_moves(),
        )
        # A stopping coordinator needs the report, too: it waits until no floating member runs here.
        if self._get_state(COORDINATOR) in {ActorState.RUNNING, ActorState.STOPPING} and report != self._last_report:
            self._last_report = report
            self._root.send(self._coordinator, report)

    def _list_running(self, floating: set[str], steps: Iterable[Slot]) -> frozenset[Slot]:
        members, configured = self._members, self._plans.agents
        # Members of an agent that is still configured, but no longer floats, need no grant.
        agents = floating | {each for each in self._ever_floating if format_supervisor_name(each) not in configured}
        # The member of a one-off step needs no claim while it waits.
        idle = {name for slot in steps if (name := f"{slot.agent}/1") in members and members[name].pid is None}
        known = (each for agent in agents for each in members.of_agent(agent).items())
        running = (name for name, member in known if member.state not in _INACTIVE_STATES and name not in idle)
        return parse_floating_member_names(running, agents)

    # The coordinator's settings

    def on_coordinator_ready(self, coordinator: ActorAddress) -> None:
        self._coordinator, self._last_report = coordinator, None
        if self._is_leaving:
            self._root.send(coordinator, HostLeaving())
        self._configure_coordinator()
        self.notify_coordinator()

    def on_spec_changed(self, before: ClusterSpec) -> None:
        """Replace the coordinator only if etcd's settings have changed in more than the endpoints."""
        if self._children.find_address(COORDINATOR) is None:
            return
        old, new = ([replace(store, endpoints=()) for store in each.stores[:1]] for each in (before, self._plans.spec))
        if old != new:
            self._children.replace(COORDINATOR, "its configuration changed")
        else:
            self._configure_coordinator()

    def on_drain_changed(self) -> None:
        self._set_moves({})
        self._configure_coordinator()

    def set_release(self, release: HostRelease) -> None:
        """Have the coordinator write a command's claim or result as soon as it can."""
        self._plans.release = release
        self._configure_coordinator()

    def leave(self) -> None:
        """Have the coordinator stop this host's floating members, so that other hosts can run them."""
        self._is_leaving = True
        self._children.send(COORDINATOR, HostLeaving())

    def _configure_coordinator(self) -> None:
        spec = self._plans.spec
        if spec.stores and spec.hosts:
            settings = ConfigureCoordinator(
                hosts=tuple(host.name for host in spec.hosts),
                floating_agents=self._plans.placeable_agents,
                etcd_endpoints=spec.stores[0].endpoints,
                is_drained=self._plans.drain is not None,
                release=self._plans.release,
            )
            self._children.send(COORDINATOR, settings)

    # Moves to other hosts

    def begin_move(self, member: str, host: str) -> None:
        """Move a member if it is still here. A job first finishes its run."""
        granted = self._grant.token_by_member.items()
        new = {slot: MemberMove(host=host, token=token) for slot, token in granted if slot.member_name == member}
        self._set_moves({**self._plans.moves, **new})

    def _set_moves(self, moves: Mapping[Slot, MemberMove]) -> None:
        """Keep those moves whose member is still here and whose target is online, and hold their jobs."""
        tokens, online = self._grant.token_by_member, () if self.view is None else self.view.hosts
        kept = {slot: move for slot, move in moves.items() if tokens.get(slot) == move.token and move.host in online}
        before, self._plans.moves = self._plans.moves, kept
        self._send_plans({slot.agent for slot in before.keys() ^ kept.keys()} & self._list_agents())

    def _list_ready_moves(self) -> dict[Slot, MemberMove]:
        ready = {}
        for slot, move in self._plans.moves.items():
            if (member := self._members.get(slot.member_name)) is None:
                # If it is still configured, its supervisor has yet to report it.
                if not any(slot in each.slots for each in self._plans.placeable_agents):
                    ready[slot] = move
            elif member.state not in _UNDECIDED_STATES and (member.job is None or member.job.is_held_and_idle):
                ready[slot] = replace(move, state=_extract_moved_state(member))
        return ready

    def _list_agents(self) -> set[str]:
        return {agent.agent_type for agent in self._plans.floating_agents}

    def _list_steps(self) -> frozenset[Slot]:
        return frozenset(Slot(agent.agent_type, 1) for agent in self._plans.floating_agents if agent.step_digest)

    def _get_state(self, name: str) -> ActorState | None:
        child = self._children.get(name)
        return None if child is None else child.state


def _extract_moved_state(member: MemberView) -> MovedMemberState | None:
    """Return what a member keeps on its next host, if anything. A job's record has all of that."""
    stopped = member.reason or "stopped" if member.state == MemberState.STOPPED else ""
    if member.job is not None or not (stopped or member.drained):
        return None
    return MovedMemberState(stopped=stopped, completed=member.completed, drained=member.drained or "")
