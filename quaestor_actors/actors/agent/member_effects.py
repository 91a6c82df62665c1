"""Performs the effects that an agent's state machine returns, such as starting or signalling a member.

Effects are performed in order, each by the part of the supervisor that owns its state.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import assert_never

from quaestor_actors.actors.agent.deferred_starts import ResultsBySpawnEffect
from quaestor_actors.actors.agent.parts import AgentParts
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


def perform_effects(
    agent: AgentParts, effects: Sequence[Effect], spawn_results: ResultsBySpawnEffect
) -> list[MemberEventReported]:
    """Perform the state machine's effects, save the agent's state, and return the resulting events.

    Processes are started before the state is written, because clients wait for them. If the supervisor dies in
    between, the next supervisor finds such a process by its environment tag. All other effects follow after the
    state is written.

    `spawn_results` are the results of starts that were performed already.
    """
    group = agent.state
    starts = [effect for effect in effects if isinstance(effect, SpawnProcess)]
    facts = [spawn_results.get(effect) or agent.starter.start(effect, group) for effect in starts]
    agent.processes.track_new_outputs()
    agent.recorder.save(group)
    return facts + [fact for effect in effects if (fact := _perform_other_effect(agent, effect, group)) is not None]


def _perform_other_effect(agent: AgentParts, effect: Effect, group: AgentState) -> MemberEventReported | None:
    """Perform one effect, unless it is a start, and return its immediate outcome, or None if it has none."""
    match effect:
        case SpawnProcess():
            pass
        case TerminateProcess() | KillProcess():
            _end_process(agent, effect, group)
        case EndOrphans():
            agent.stopper.end_orphans(effect, group)
        case PromoteSuccessor():
            _switch_to_successor(agent, effect.member_id, group)
        case StartProbe():
            return agent.probes.start_probe(effect.member_id, group)
        case StopProbe():
            _stop_probe(agent, effect, group)
        case WatchForIdleProcess():
            member = group.find_process(effect.member_id)
            return None if member is None else agent.probes.watch_idleness(member, group)
        case RegisterMember():
            agent.registrations.register(effect, group)
        case DeregisterMember():
            agent.registrations.deregister(effect.member_id)
        case _:
            assert_never(effect)
    return None


def _end_process(agent: AgentParts, effect: TerminateProcess | KillProcess, group: AgentState) -> None:
    # The registry is told first: clients must not find a member that ends.
    agent.flush_messages()
    if isinstance(effect, KillProcess):
        agent.stopper.kill(effect, group)
    else:
        agent.stopper.ask_to_exit(effect, group)


def _switch_to_successor(agent: AgentParts, name: str, group: AgentState) -> None:
    new, previous = group.members[name], group.successors.get(name)
    agent.processes.switch_to_successor(name, (new.incarnation, 0 if previous is None else previous.incarnation))
    agent.registrations.switch_to_successor(name)
    # The member itself is watched anew under its own name.
    agent.probes.unwatch(to_successor_id(name), new.incarnation)


def _stop_probe(agent: AgentParts, effect: StopProbe, group: AgentState) -> None:
    member = group.find_process(effect.member_id)
    if member is not None and member.state not in LIVE_STATES and member.incarnation == effect.incarnation:
        # A foreign process keeps running, and is no longer this member's. A live member's process may have just
        # been started.
        agent.processes.unwatch_process(effect.member_id)
    agent.probes.unwatch(effect.member_id, effect.incarnation)
