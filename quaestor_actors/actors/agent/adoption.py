"""Adopts the processes that an agent's previous supervisor has left running, as `core.agent.adoption` decides."""

from __future__ import annotations

from quaestor_actors.actors.agent.parts import AgentParts
from quaestor_actors.core.agent.adoption import plan_adoption, upgrade_etcd_fingerprint
from quaestor_actors.core.agent.group import AgentStateAndEffects, resume_agent_state
from quaestor_actors.core.agent.state import AgentSpecChanged


def adopt_members(agent: AgentParts, reconfiguration: AgentSpecChanged) -> AgentStateAndEffects:
    """Adopt the members that the agent's previous supervisor left running, and kill their duplicates.

    Return the agent's state to continue with, and the effects that the previous supervisor may not have performed.
    """
    processes, recorded_group = agent.processes, agent.recorder.load()
    plan = plan_adoption(
        upgrade_etcd_fingerprint(recorded_group, agent.plan.previous_spec or agent.plan.spec),
        reconfiguration.configured_fingerprints,
        alive_members=[member.member_id for member in recorded_group.all_processes if processes.adopt(member)],
        found_processes=processes.find_tagged_processes(),
        now=agent.env.clock(),
        rules=agent.plan.member_rules,
        change=reconfiguration.trial,
    )
    for duplicate in plan.duplicate_processes:
        processes.kill_duplicate_process(duplicate)
    alive = [member.member_id for member in plan.agent_state.all_processes if processes.adopt(member)]
    if agent.plan.previous_spec is not None:
        agent.specs.remember_spec_of_running_members(plan.agent_state.members, agent.plan.previous_spec)
    agent.log.info("adopted %d members", len(alive))
    for member in plan.agent_state.all_processes:
        main = None if member.has_foreign_process else member.process
        if main and not processes.find(member.member_id, main) and agent.stopper.resume(member, main, plan.agent_state):
            alive.append(member.member_id)
    return resume_agent_state(
        plan.agent_state, alive, agent.env.clock(), agent.plan.member_rules, agent.env.random_fraction()
    )
