"""Settings that come without a trial, as in a rollback, and whose program is missing."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

from support.simple_tree import SimpleTree, agent

from quaestor_actors.core.spec import Condition, RecyclingSpec

Start = Callable[..., SimpleTree]

MISSING = "there is no program /mnt/service"


def test__changed_program_that_is_missing__what_runs_goes_on__and_says_why(start: Start) -> None:
    spec = agent(recycling=RecyclingSpec(max_unavailable=2))
    tree = start(spec, agent("Web", first_port=7001, depends_on=(("Worker", Condition.SERVING),)))
    pids = tree.pids
    tree.world.lacking["Worker"] = MISSING
    changed = replace(spec, executable="/mnt/service", host_name="b")
    tree.reload(replace(tree.spec, agents=(changed, tree.spec.agents[1])))
    tree.pass_time(600.0)
    assert tree.pids == pids
    assert sorted(tree.discoverable) == [5001, 5002, 7001, 7002]
    shown = tree.shown("Worker/1")
    assert shown.reason == f"cluster start; not replaced yet, because {MISSING}"
    assert shown.host == "localhost"
    assert tree.status().agents[0].to_replace == ("Worker/1", "Worker/2")
    tree.processes.crash(tree.member("Web/1"))
    tree.settle()
    assert tree.shown("Web/1").state == "serving", "what it depends on still serves"
    tree.world.lacking.clear()
    tree.pass_time(2.0)
    assert not set(tree.pids.values()) & {pids["Worker/1"], pids["Worker/2"]}
    assert tree.shown("Worker/1").host == "b"
