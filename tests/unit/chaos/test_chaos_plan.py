"""The plan of a chaos run depends only on its seed."""

from __future__ import annotations

import os
import subprocess
import sys
from itertools import islice

from quaestor_actors.chaos.plan import ConfigVariant, FaultKind, FaultTargetRole, plan_chaos_step, plan_steps

PLANNED = 300


def test__plan__same_seed_in_another_process__same_plan() -> None:
    code = (
        f"from quaestor_actors.chaos.plan import plan_chaos_step\nfor n in range(1, {PLANNED}): "
        "print(plan_chaos_step(7, n))"
    )
    environment = {**os.environ, "PYTHONHASHSEED": "12345"}
    done = subprocess.run([sys.executable, "-c", code], env=environment, capture_output=True, text=True, check=True)
    assert done.stdout.splitlines() == [str(plan_chaos_step(7, number)) for number in range(1, PLANNED)]


def test__plan__other_seed__other_plan() -> None:
    assert list(islice(plan_steps(1), PLANNED)) != list(islice(plan_steps(2), PLANNED))


def test__plan__from_a_later_step__has_the_same_steps() -> None:
    assert list(islice(plan_steps(3, first=11), 10)) == list(islice(plan_steps(3), 20))[10:]


def test__plan__long_enough__has_every_fault_for_every_target() -> None:
    actions = [action for each in islice(plan_steps(1), PLANNED) for action in each.planned_faults]
    assert {action.fault for action in actions} == set(FaultKind)
    assert {action.target_role for action in actions if action.fault is FaultKind.KILL} == set(FaultTargetRole)
    assert {action.config_variant for action in actions if action.fault is FaultKind.CONFIG} == set(ConfigVariant)
    assert any(len(each.planned_faults) > 1 for each in islice(plan_steps(1), PLANNED))


def test__plan__with_chosen_faults__has_no_others() -> None:
    chosen = (FaultKind.HANG, FaultKind.GARBAGE)
    actions = [action for each in islice(plan_steps(1, chosen), PLANNED) for action in each.planned_faults]
    assert {action.fault for action in actions} == set(chosen)
