"""Each kind of fault of `quaestor chaos`, with a short plan of its own; tests/e2e/clusters has the kills."""

from __future__ import annotations

import re
from pathlib import Path

import pytest
from e2e.failure.chaos_run import carry_out, chaos

from quaestor_actors.chaos.plan import ConfigVariant, FaultKind, FaultTargetRole, PlannedFault, plan_chaos_step


@pytest.mark.long
def test__full_disk__member_and_supervisor_killed__no_member_has_two_processes(tmp_path: Path) -> None:
    plan = [plan_chaos_step(145, number, [FaultKind.FULL_DISK]) for number in (1, 2)]
    assert [action.target_role for each in plan for action in each.planned_faults] == [
        FaultTargetRole.MEMBER,
        FaultTargetRole.AGENT,
    ]
    ended = chaos(tmp_path, "--seed", "145", "--faults", "full-disk", "--steps", "2")
    if any("may not mount" in why for each in ended.verdict["steps"] for why in each["skipped"]):
        pytest.skip("root may not mount a small disk here")
    assert ended.code == 0, ended.out + ended.err
    assert [each["faults"] for each in ended.verdict["steps"]] == [["full-disk"], ["full-disk"]]


@pytest.mark.long
def test__faults_of_ports_descriptors_and_processes__one_cluster_recovers_from_each(tmp_path: Path) -> None:
    # After a kill the actors must open files and connections.
    kill = PlannedFault(fault=FaultKind.KILL, target_role=FaultTargetRole.MEMBER)
    hang = PlannedFault(fault=FaultKind.HANG, target_role=FaultTargetRole.LAUNCHER, duration_s=0.5)
    steps = [
        [PlannedFault(fault=FaultKind.STOLEN_PORT, target_role=FaultTargetRole.MEMBER, target_or_variant_index=1)],
        [PlannedFault(fault=FaultKind.NO_DESCRIPTORS, target_role=FaultTargetRole.BALANCER, duration_s=0.5), kill],
        [PlannedFault(fault=FaultKind.NO_DESCRIPTORS, target_role=FaultTargetRole.AGENT, duration_s=0.5), kill],
        [hang, PlannedFault(fault=FaultKind.KILL, target_role=FaultTargetRole.ACTOR_SYSTEM)],
    ]
    outcome = carry_out(tmp_path, *steps)
    assert outcome.failed_checks == ()
    assert "take its port" in outcome.steps[0].done[0]
    assert [len(each.done) for each in outcome.steps[1:]] == [2, 2, 2]


@pytest.mark.long
def test__garbage_and_slow_peers_on_every_port__clients_still_get_answers(tmp_path: Path) -> None:
    steps = ([PlannedFault(fault=kind, duration_s=2.5, seed=1)] for kind in (FaultKind.GARBAGE, FaultKind.SLOW_PEERS))
    outcome = carry_out(tmp_path, *steps)
    assert outcome.failed_checks == ()
    assert outcome.answer_count >= outcome.request_count - 1 > 0


@pytest.mark.long
def test__stolen_port__of_a_member_without_a_fixed_port__is_skipped(tmp_path: Path) -> None:
    steal = [PlannedFault(fault=FaultKind.STOLEN_PORT, target_role=FaultTargetRole.MEMBER, target_or_variant_index=1)]
    outcome = carry_out(tmp_path, steal, edit=lambda text: re.sub(r"ports: .*", "", text, count=1))
    assert outcome.failed_checks == ()
    assert "another free port" in outcome.steps[0].skipped[0]


@pytest.mark.long
@pytest.mark.before_release
def test__configuration_replaced_while_read__only_valid_changes_apply(tmp_path: Path) -> None:
    variants = range(len(ConfigVariant))
    steps = [
        [PlannedFault(fault=FaultKind.CONFIG, target_or_variant_index=index, duration_s=1.0, seed=1)]
        for index in variants
    ]
    outcome = carry_out(tmp_path, *steps)
    assert outcome.failed_checks == ()
    assert [each.faults for each in outcome.steps] == [("config",)] * len(steps)


@pytest.mark.long
@pytest.mark.before_release
def test__clock_is_set__members_restart_and_commands_work(tmp_path: Path) -> None:
    # One seed sets the clock back, the other one forward.
    steps = [
        [PlannedFault(fault=FaultKind.CLOCK, target_role=FaultTargetRole.MEMBER, duration_s=2.0, seed=seed)]
        for seed in (1, 5)
    ]
    outcome = carry_out(tmp_path, *steps)
    assert outcome.failed_checks == ()
    assert [word in each.done[0] for each, word in zip(outcome.steps, ("behind", "ahead"), strict=True)] == [True, True]
