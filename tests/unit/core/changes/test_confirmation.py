"""Whether the digest of an earlier plan confirms the present one."""

from __future__ import annotations

from dataclasses import replace

import pytest

from quaestor_actors.core.changes.confirmation import compute_plan_digest, explain_digest_mismatch
from quaestor_actors.core.changes.plan import ChangePlan, PlanAction
from quaestor_actors.core.changes.planning import plan_change
from quaestor_actors.core.spec import AgentSpec, ClusterSpec


def spec(password: str, count: int = 2) -> ClusterSpec:
    agent = AgentSpec(
        agent_type="Web", executable="/bin/web", process_count=count, environment=(("PASSWORD", password),)
    )
    return ClusterSpec(name="demo", agents=(agent,))


def plan(present: ClusterSpec, new: ClusterSpec) -> ChangePlan:
    return plan_change(present, None, new, {}).plan


SHOWN = plan(spec("rose"), spec("tulip"))


@pytest.mark.parametrize(
    ("present", "cause"),
    [
        (SHOWN, ""),
        (plan(spec("tulip"), spec("tulip")), ""),
        (plan(spec("rose"), spec("lily")), "other files, other secrets or another release"),
        (plan(spec("lily"), spec("lily")), "other files, other secrets or another release"),
        (plan(spec("rose", 3), spec("tulip")), "the configuration in force or the members"),
    ],
)
def test__digest__confirms_its_plan__and_the_same_change_once_it_has_begun(present: ChangePlan, cause: str) -> None:
    found = explain_digest_mismatch(present, SHOWN.digest)
    assert (bool(found), cause in found) == (bool(cause), True)


def test__host_of_an_earlier_version__its_actions_are_compared() -> None:
    shown = ChangePlan(actions=(PlanAction(subject="Web/1", verb="replace", detail="v1 -> v2"),))
    other = ChangePlan(actions=(replace(shown.actions[0], verb="stop"),))
    assert [
        bool(explain_digest_mismatch(each, compute_plan_digest(shown))) for each in (shown, ChangePlan(), other)
    ] == [False, False, True]
