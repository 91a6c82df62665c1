"""Faults in supervision: restarts, strategies, agents and actors."""

from __future__ import annotations

from repo.mutants.planting import Fault

_MEMBERS = (
    "tests/unit/core/agent/test_group.py",
    "tests/unit/core/agent/test_strategies.py",
    "tests/unit/core/member/test_limits_of_time.py",
    "tests/unit/core/test_restarts_model.py",
    "tests/unit/core/agent/test_found_by_models.py",
    "tests/unit/core/agent/test_group_model.py",
    "tests/unit/actors/agent/test_agent_machine.py",
)
_TRIAL = (
    "tests/unit/core/agent/test_trial.py",
    "tests/unit/core/agent/test_changes_model.py",
    "tests/unit/core/agent/test_group_model.py",
)
_ROLLING = ("tests/unit/core/agent/test_rolling.py", *_MEMBERS)
_TREE = (
    "tests/unit/core/tree/test_child_actors.py",
    "tests/unit/core/tree/test_leftover_processes.py",
    "tests/unit/core/tree/test_child_restarts_model.py",
    "tests/unit/core/agent/test_found_by_models.py",
    "tests/unit/daemon/root/test_tree_machine.py",
)
_CLUSTER = (
    "tests/unit/core/agent/test_agents_of_a_cluster.py",
    "tests/unit/core/agent/test_agents_model.py",
    "tests/unit/actors/agent/test_agent_machine.py",
)

FAULTS_OF_SUPERVISION = (
    Fault(
        name="a pause before the first restart",
        file="core/restart.py",
        old="    if failures <= 1:",
        new="    if failures <= 0:",
        tests=_MEMBERS,
    ),
    Fault(
        name="pauses without a cap",
        file="core/restart.py",
        old="max_s=self.cap_s, ",
        new="",
        tests=_MEMBERS,
    ),
    Fault(
        name="intensity off by one",
        file="core/agent/group.py",
        old="if len(recent) > intensity.limit:",
        new="if len(recent) >= intensity.limit:",
        tests=_MEMBERS,
    ),
    Fault(
        name="restarts never leave the window",
        file="core/restart.py",
        old="return tuple(at for at in restarts if at > now - self.period_s)",
        new="return restarts",
        tests=_MEMBERS,
    ),
    Fault(
        name="rest_for_one restarts the members before",
        file="core/agent/group.py",
        old=(
            "others = (\n"
            "            order if self._supervision_settings.strategy is Strategy.ONE_FOR_ALL else orde"
            "r[order.index(name) + 1 :]\n"
            "        )"
        ),
        new=(
            "others = order if self._supervision_settings.strategy is Strategy.ONE_FOR_ALL else order[:"
            " order.index(name)]"
        ),
        tests=_MEMBERS,
    ),
    Fault(
        name="one_for_all starts before all have ended",
        file="core/agent/group.py",
        old="if held and not any(member.state in busy for member in held):",
        new="if held:",
        tests=_MEMBERS,
    ),
    Fault(
        name="startConcurrency off by one",
        file="core/agent/group.py",
        old="            if limit is not None and starting >= limit:",
        new="            if limit is not None and starting > limit:",
        tests=_MEMBERS,
    ),
    Fault(
        name="the gate is open from the start",
        file="core/agent/group.py",
        old=(
            'self._enter_phase(AgentPhase.RUNNING if self._agent_state.can_start_members else AgentPhase.WAITING, "")'
        ),
        new='self._enter_phase(AgentPhase.RUNNING, "")',
        tests=_MEMBERS,
    ),
    Fault(
        name="incarnations start over when a member comes back",
        file="core/agent/group.py",
        old="last = self._agent_state.retired_incarnations.get(name, 0)",
        new="last = 0",
        tests=_MEMBERS,
    ),
    Fault(
        name="one more than maxUnavailable away",
        file="core/agent/rolling.py",
        old="        if slots + (name in recent_members) <= 0:",
        new="        if slots + (name in recent_members) < 0:",
        tests=_ROLLING,
    ),
    Fault(
        name="a change: two successors begin before the first has proven anything",
        file="core/agent/trial.py",
        old="1 - len(under_way)",
        new="2 - len(under_way)",
        tests=_TRIAL,
    ),
    Fault(
        name="a change: the first successor takes over without a settling time",
        file="core/agent/trial.py",
        old="second.since + settle_s",
        new="second.since",
        tests=_TRIAL,
    ),
    Fault(
        name="a change: a member that ends meanwhile starts with the new specification",
        file="core/agent/trial.py",
        old=(
            "now = kept | {\n"
            "            name: self.new_fingerprints[name] for name in self.switch_time_by_member if na"
            "me in self.new_fingerprints\n"
            "        }"
        ),
        new="now = kept | {name: self.new_fingerprints[name] for name in self.new_fingerprints}",
        tests=_TRIAL,
    ),
    Fault(
        name="a change: all members follow a canary",
        file="core/agent/trial.py",
        old=(
            "return (\n"
            "        left\n"
            "        if trial.max_members is None\n"
            "        else max(\n"
            "            0, min(left, trial.max_members - sum(map(trial.is_member_new_or_changed, trial"
            ".switch_time_by_member)))\n"
            "        )\n"
            "    )"
        ),
        new="return left if trial.max_members is None else max(0, left)",
        tests=_TRIAL,
    ),
    Fault(
        name="a change: the number of a failed successor is given again",
        file="core/agent/group.py",
        old="return max(*own, self._agent_state.retired_incarnations.get(name, 0), 0)",
        new="return max(*own, 0)",
        tests=_TRIAL,
    ),
    Fault(
        name="recycled while busy",
        file="core/agent/rolling.py",
        old="if reason is None and member.due is not None and name in idle:",
        new="if reason is None and member.due is not None:",
        tests=_ROLLING,
    ),
    Fault(
        name="actors: events of an older incarnation count",
        file="core/tree/child_actors.py",
        old="return child if child is not None and child.incarnation == incarnation else None",
        new="return child",
        tests=_TREE,
    ),
    Fault(
        name="actors: no deadline for the start",
        file="core/tree/child_actors.py",
        old="            deadline=now + READY_DEADLINE_S + _compute_margin_s(state, child),\n",
        new="            deadline=None,\n",
        tests=_TREE,
    ),
    Fault(
        name="actors: all stop at once",
        file="core/tree/child_actors.py",
        old=" if child.spec.stop_rank == rank]\n    state = ",
        new="]\n    state = ",
        tests=_TREE,
    ),
    Fault(
        name="actors: the supervisor gives up one restart too late",
        file="core/tree/child_actors.py",
        old="    if len(recent) > state.intensity.limit:",
        new="    if len(recent) > state.intensity.limit + 1:",
        tests=_TREE,
    ),
    Fault(
        name="agents: a gate opens early",
        file="core/tree/cluster_agents.py",
        old="if agent is not None and condition not in agent.report.met_conditions:",
        new="if agent is not None and not agent.report.met_conditions:",
        tests=_CLUSTER,
    ),
    Fault(
        name="agents: an essential agent gives up and the cluster goes on",
        file="core/tree/cluster_agents.py",
        old="if agent.is_essential:",
        new="if agent.is_essential and cluster.restart_times:",
        tests=_CLUSTER,
    ),
    Fault(
        name="agents: stop in the order of their start",
        file="core/tree/cluster_agents.py",
        old="{name: deepest - depth for name",
        new="{name: depth for name",
        tests=_CLUSTER,
    ),
    Fault(
        name="off by one in intensity: one too many (group)",
        file="core/agent/group.py",
        old="            if len(recent) > intensity.limit:",
        new="            if len(recent) > intensity.limit + 1:",
        tests=_MEMBERS,
    ),
    Fault(
        name="off by one in intensity (cluster)",
        file="core/tree/cluster_agents.py",
        old="    if len(recent) > cluster.intensity.limit:",
        new="    if len(recent) >= cluster.intensity.limit:",
        tests=_CLUSTER,
    ),
    Fault(
        name="window ends one instant late",
        file="core/restart.py",
        old="if at > now - self.period_s)",
        new="if at >= now - self.period_s)",
        tests=_MEMBERS,
    ),
    Fault(
        name="back-off off by one",
        file="core/restart.py",
        old="steps=failures - 2",
        new="steps=failures - 1",
        tests=_MEMBERS,
    ),
    Fault(
        name="members that restart together are forgotten",
        file="core/agent/group.py",
        old=(
            "self._agent_state = replace(\n"
            "            self._agent_state, held_members=self._agent_state.held_members | {name} | froz"
            "enset(companions)\n"
            "        )"
        ),
        new="self._agent_state = replace(self._agent_state, held_members=self._agent_state.held_members)",
        tests=_MEMBERS,
    ),
    Fault(
        name="restarts of a group count once for each member",
        file="core/agent/group.py",
        old="if notice.member_id in self._agent_state.held_members:",
        new=("if notice.member_id in self._agent_state.held_members and self._supervision_settings.intensity is None:"),
        tests=_MEMBERS,
    ),
    Fault(
        name="members that restart together start while one of them backs off",
        file="core/agent/group.py",
        old="        busy = {MemberState.DRAINING, MemberState.STOPPING, MemberState.BACKING_OFF}",
        new="        busy = {MemberState.DRAINING, MemberState.STOPPING}",
        tests=_MEMBERS,
    ),
    Fault(
        name="companions end in order, not in reverse",
        file="core/agent/group.py",
        old="self._send_event_to_member_state_machines(reversed(companions), ReplaceRequested(reason=reason))",
        new="self._send_event_to_member_state_machines(companions, ReplaceRequested(reason=reason))",
        tests=_MEMBERS,
    ),
    Fault(
        name="rest_for_one restarts all members",
        file="core/agent/group.py",
        old=(
            "others = (\n"
            "            order if self._supervision_settings.strategy is Strategy.ONE_FOR_ALL else orde"
            "r[order.index(name) + 1 :]\n"
            "        )"
        ),
        new="others = order",
        tests=_MEMBERS,
    ),
    Fault(
        name="members of an agent that gave up are not stopped",
        file="core/agent/group.py",
        old='others, StopRequested(reason=f"{reason}; agent given up", state_after_stop=MemberState.FAILED)',
        new='others[:0], StopRequested(reason=f"{reason}; agent given up", state_after_stop=MemberState.FAILED)',
        tests=_MEMBERS,
    ),
    Fault(
        name="drained members become discoverable again",
        file="core/member/lifecycle.py",
        old="    if serving.drained is not None:",
        new="    if serving.drained == rules:",
        tests=("tests/unit/core/member/test_drained.py", *_MEMBERS),
    ),
    Fault(
        name="a rolling restart goes on after a replacement that does not serve",
        file="core/agent/rolling.py",
        old="elif member.state not in SUCCESSFULLY_STARTED_STATES and not member.completed:",
        new="elif member.state is MemberState.FAILED:",
        tests=("tests/unit/core/agent/test_rollout.py",),
    ),
    Fault(
        name="more members than ports",
        file="core/changes/scaling.py",
        old="    if agent.ports and count > len(agent.ports):",
        new="    if agent.ports and count > 1 + len(agent.ports):",
        tests=("tests/unit/core/changes/test_scaling.py",),
    ),
    Fault(
        name="too many replaced at once",
        file="core/agent/rolling.py",
        old=(
            "slots = max_unavailable - sum(\n"
            "        member.state in UNAVAILABLE_STATES for name, member in members.items() if name in "
            "configured_members"
        ),
        new=(
            "slots = (\n"
            "        1\n"
            "        + max_unavailable\n"
            "        - sum(member.state in UNAVAILABLE_STATES for name, member in members.items() if na"
            "me in configured_members)"
        ),
        tests=_ROLLING,
    ),
    Fault(
        name="order of stop is not reversed",
        file="core/tree/cluster_agents.py",
        old="    return {name: deepest - depth for name, depth in depths.items()}",
        new="    return depths",
        tests=_CLUSTER,
    ),
    Fault(
        name="actors: hanging actor is not killed again",
        file="core/tree/child_actors.py",
        old="is_killed=True, deadline=now + EXIT_DEADLINE_S))",
        new="is_killed=True, deadline=None))",
        tests=_TREE,
    ),
    Fault(
        name="actors: leftover processes are not stopped",
        file="core/tree/child_actors.py",
        old="if was_asked and 0 < child.unconfirmed_stop_count < child.spec.max_stop_attempts:",
        new="if False:",
        tests=_TREE,
    ),
    Fault(
        name="trial: a crash from before a change fails it",
        file="core/agent/trial.py",
        old=" and member.failed_at >= since:",
        new=":",
        tests=("tests/unit/core/agent/test_trial.py",),
    ),
)
