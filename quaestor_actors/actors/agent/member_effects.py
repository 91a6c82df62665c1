"""Performs the effects that an agent's state machine returns, such as starting or signalling a member.

Effects are performed in order, each by the part of the supervisor that owns its state.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import assert_never

from quaestor_actors.actors.agent.deferred_starts import MemberStarter, ResultsBySpawnEffect
from quaestor_actors.actors.agent.member_probes import MemberProbes
from quaestor_actors.actors.agent.member_processes import MemberProcesses
from quaestor_actors.actors.agent.member_stops import MemberStopper
from quaestor_actors.actors.agent.registrations import AgentRegistrations
from quaestor_actors.actors.agent.state_recorder import AgentStateAndEventWriter
from quaestor_actors.actors.base import TreeActor
from quaestor_actors.core.agent.state import AgentState, MemberEventReported
from quaestor_actors.core.member.state import (
    LIVE_STATES,
    DeregisterMember,
    Effect,
    EndOrphans,
    KillProcess,
    PromoteSuccessor,
    RegisterMember,
    SpawnProcess,
    StartProbe,
    StopProbe,
    TerminateProcess,
    WatchForIdleProcess,
    to_successor_id,
)


class MemberEffectDispatcher:
    """Passes each effect of an agent's state machine to the supervisor component that performs it.

    It has no state of its own.
    """

    def __init__(
        self,
        owner: TreeActor,
        starts: MemberStarter,
        processes: MemberProcesses,
        recorder: AgentStateAndEventWriter,
        probes: MemberProbes,
        registrations: AgentRegistrations,
        stopper: MemberStopper,
    ) -> None:
        self._supervisor = owner
        self._member_starter = starts
        self._processes = processes
        self._state_recorder = recorder
        self._probes = probes
        self._registrations = registrations
        self._member_stopper = stopper

    def perform_effects(
        self, effects: Sequence[Effect], group: AgentState, spawn_results: ResultsBySpawnEffect
    ) -> list[MemberEventReported]:
        """Perform the state machine's effects, save the agent's state, and return the resulting events.

        Processes are started before the state is written, because clients wait for them. If the supervisor dies in
        between, the next supervisor finds such a process by its environment tag. All other effects follow after the
        state is written.

        Args:
            effects: the effects of the decision.
            group: the state after the decision.
            spawn_results: the results of starts that were performed already.
        """
        starts = [effect for effect in effects if isinstance(effect, SpawnProcess)]
        facts = [spawn_results.get(effect) or self._member_starter.start(effect, group) for effect in starts]
        self._processes.track_new_outputs()
        self._state_recorder.save(group)
        others = [effect for effect in effects if not isinstance(effect, SpawnProcess)]
        return facts + [fact for effect in others if (fact := self._perform_effect(effect, group)) is not None]

    def _perform_effect(self, effect: Effect, group: AgentState) -> MemberEventReported | None:
        """Perform one effect, and return its immediate outcome, or None if it has none."""
        match effect:
            case SpawnProcess():
                return self._member_starter.start(effect, group)
            case TerminateProcess() | KillProcess():
                self._end_process(effect, group)
            case EndOrphans():
                self._member_stopper.end_orphans(effect, group)
            case PromoteSuccessor():
                self._switch_to_successor(effect.member_id, group)
            case StartProbe():
                return self._probes.start_probe(effect.member_id, group)
            case StopProbe():
                self._stop_probe(effect, group)
            case WatchForIdleProcess():
                member = group.find_process(effect.member_id)
                return None if member is None else self._probes.watch_idleness(member, group)
            case RegisterMember():
                self._registrations.register(effect, group)
            case DeregisterMember():
                self._registrations.deregister(effect.member_id)
            case _:
                assert_never(effect)
        return None

    def _end_process(self, effect: TerminateProcess | KillProcess, group: AgentState) -> None:
        # The registry is told first: clients must not find a member that ends.
        self._supervisor.flush_messages()
        if isinstance(effect, KillProcess):
            self._member_stopper.kill(effect, group)
        else:
            self._member_stopper.ask_to_exit(effect, group)

    def _switch_to_successor(self, name: str, group: AgentState) -> None:
        """Promote a member's successor process to be the member."""
        new, previous = group.members[name], group.successors.get(name)
        self._processes.switch_to_successor(name, (new.incarnation, 0 if previous is None else previous.incarnation))
        self._registrations.switch_to_successor(name)
        # The member itself is watched anew under its own name.
        self._probes.unwatch(to_successor_id(name), new.incarnation)

    def _stop_probe(self, effect: StopProbe, group: AgentState) -> None:
        member = group.find_process(effect.member_id)
        if member is not None and member.state not in LIVE_STATES and member.incarnation == effect.incarnation:
            # A foreign process keeps running, and is no longer this member's. A live member's process may have just
            # been started.
            self._processes.unwatch_process(effect.member_id)
        self._probes.unwatch(effect.member_id, effect.incarnation)
